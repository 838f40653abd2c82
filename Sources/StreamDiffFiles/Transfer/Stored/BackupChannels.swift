package import StreamDiffCore
import Synchronization

/// One keyspace of a snapshot, an export or a repository, whose tagged versions can be pushed.
package protocol ChannelBackup: Sendable {
  var keyspace: KeyspaceName { get }
  /// Names the backup in messages, such as "snapshot 12".
  var name: String { get }
  /// When the backup was made, in Unix seconds.
  var time: UInt64 { get }
  /// `nil` if the keyspace had no versions.
  var history: TaggedHistory? { get }
  /// Names what the backup lacks of this keyspace.
  var warnings: [String] { get }

  /// The content of some versions of `history`, whose roots it has checked.
  func sources(of versions: [VersionRecord], observer: any TransferObserver) async throws
    -> [any BackupContent]
}

/// How many keyspaces or channels a message lists.
private let listedNames: Int = 20

extension ChannelBackup {
  package func channel(_ wanted: VersionTag) throws(ClientFailure) -> TaggedHistory.Channel {
    let all: [TaggedHistory.Channel] = history?.channels ?? []
    if let channel = all.first(where: { $0.name == wanted }) { return channel }
    let others: [String] = all.prefix(listedNames).map { "\($0.name) (\($0.version.number))" }
    let problem: String = warnings.first ?? "\(name) has no channel \(wanted) of \(keyspace)"
    throw ClientFailure(
      .failed, "\(problem); it has \(others.isEmpty ? "none" : others.joined(separator: ", "))")
  }

  /// The history, if its versions are whole.
  /// - Parameter alternative: says what else reads this keyspace.
  package func wholeHistory(orElse alternative: String) throws(ClientFailure) -> TaggedHistory {
    guard let history else { throw refusal(ofNoChannel: alternative) }
    guard !history.isFiltered else {
      throw ClientFailure(
        .refused, "a filter has left parts of the versions of \(keyspace) out of \(name): \(alternative)")
    }
    return history
  }

  package func refusal(ofNoChannel alternative: String) -> ClientFailure {
    let problem: String = warnings.first ?? "\(name) holds no channel of keyspace \(keyspace)"
    return ClientFailure(.refused, "\(problem): \(alternative)")
  }
}

extension SnapshotManifest {
  /// - Parameter gap: why a damaged server has left the keyspace out.
  func listing(of keyspace: KeyspaceName, named name: String, gap: String? = nil) throws(ClientFailure)
    -> Keyspace
  {
    if let listed = self[keyspace] { return listed }
    let others: [String] = listedKeyspaces.prefix(listedNames).map(\.name.description)
    let problem: String = gap ?? "\(name) has no keyspace \(keyspace)"
    throw ClientFailure(
      .failed, "\(problem); it has \(others.isEmpty ? "none" : others.joined(separator: ", "))")
  }
}

/// The channels that an export or a repository holds of one keyspace.
package struct BackupChannels: ChannelBackup {
  package let keyspace: KeyspaceName
  package let name: String
  private let backup: any VersionBackup
  private let kind: KeyspaceKind

  package init(of keyspace: KeyspaceName, in backup: any VersionBackup, named name: String)
    throws(ClientFailure)
  {
    let gap: String? = backup.gaps.warnings(about: name, in: keyspace).first
    kind = try backup.manifest.listing(of: keyspace, named: name, gap: gap).kind
    self.keyspace = keyspace
    self.name = name
    self.backup = backup
  }

  package var time: UInt64 { backup.manifest.created }
  package var history: TaggedHistory? { backup.histories[keyspace] }
  package var warnings: [String] { backup.gaps.warnings(about: name, in: keyspace) }

  /// The version that a reader gets.
  /// - Parameter newest: how this reader asks for the newest version.
  package func version(_ choice: VersionChoice, newest: String = "--at \(VersionChoice.newestName)")
    throws(ClientFailure) -> VersionRecord
  {
    guard let history else { preconditionFailure("\(keyspace) has no versions") }
    switch (choice, history.defaultVersion) {
    case (.newest, _), (.unnamed, .newest): return history.head
    case (.unnamed, .stable): return try channel(.stable).version
    case (.unnamed, .removed):
      let refusal = DefaultVersion.refusal(of: "keyspace \(keyspace) in \(name)", newest: newest)
      throw ClientFailure(.refused, (warnings + [refusal]).joined(separator: "; "))
    case (.named(.tag(let tag)), _): return try channel(tag).version
    case (.named(.number(let number)), _):
      if let version = history.versions.version(.number(number)) { return version }
      throw ClientFailure(
        .failed, "\(name) lacks \(number) of \(keyspace): it has the newest and tagged versions")
    }
  }

  package func sources(of versions: [VersionRecord], observer: any TransferObserver) async throws
    -> [any BackupContent]
  {
    try await contents(of: versions, observer: observer)
  }

  /// Rebuilds some versions of `history`, and checks their roots. What differs from the newest version goes to `TMPDIR`.
  package func contents(of versions: [VersionRecord], observer: any TransferObserver) async throws
    -> [BackupVersion]
  {
    let meter = ScanMeter()
    return try await observer.show(.scan(meter)) { try await contents(of: versions, meter: meter) }
  }

  func contents(of versions: [VersionRecord], meter: ScanMeter) async throws -> [BackupVersion] {
    guard let history else { preconditionFailure("\(keyspace) has no versions") }
    let newest = try await backup.content(of: keyspace, meter: meter)
    let wanted = Set(versions.map(\.number))
    var content = LayeredSource(newest)
    var built = [history.head.number: content]
    for (offset, version) in history.older.enumerated().reversed()
    where version.number >= wanted.min() ?? version.number {
      let layer = try await adding(changesAt: offset, to: content.layer)
      content = try await FileThreads.run { [content] () throws in try content.replacingLayer(by: layer) }
      guard content.tree.position == version.position else {
        throw ClientFailure(
          .verification, "\(version.number) of keyspace \(keyspace) in \(name) does not match its root")
      }
      if wanted.contains(version.number) { built[version.number] = content }
    }
    return try await FileThreads.run { [built] () throws in
      try versions.map { version in
        guard let content = built[version.number] else {
          preconditionFailure("\(version.number) is of another backup")
        }
        var rebuilt = try BackupVersion(version, of: keyspace, kind: kind, content, over: newest)
        rebuilt.backup = backup
        return rebuilt
      }
    }
  }

  /// One version of `history`, for a few reads. Of an export, it reads only what differs from the newest version in advance.
  package func entries(of version: VersionRecord, observer: any TransferObserver) async throws
    -> BackupEntries
  {
    guard let history, let newest = backup.entries(of: keyspace) else {
      return BackupEntries(try await contents(of: [version], observer: observer)[0])
    }
    var layer = ChangeLayer()
    for (offset, older) in history.older.enumerated().reversed() where older.number >= version.number {
      layer = try await adding(changesAt: offset, to: layer)
    }
    return BackupEntries(version, of: keyspace, kind: kind, layer, over: newest)
  }

  private func adding(changesAt offset: Int, to layer: ChangeLayer) async throws -> ChangeLayer {
    let writer = Mutex(ChangeLayerWriter(over: layer))
    try await backup.readChanges(ofVersion: offset, in: keyspace) { changes in
      var hash = SHA256()
      try writer.withLock { writer in
        for change in changes {
          if let value = change.value {
            try writer.put(DigestRecord(key: change.key, value: value, using: &hash), value: value)
          } else {
            try writer.delete(change.key)
          }
        }
      }
    }
    return try await FileThreads.run { () throws in try writer.withLock { try $0.finish() } }
  }
}

extension ExportReader {
  /// The source of a push or a comparison, if that is not the newest version of the keyspace.
  func olderDefault(
    of keyspace: KeyspaceName, excluding exclusions: Exclusions, observer: any TransferObserver
  )
    async throws -> (any BackupContent)?
  {
    guard let history = histories[keyspace] else { return nil }
    let channels = try BackupChannels(of: keyspace, in: self, named: "the export")
    let pull = ["streamdiff", "pull", "DEST", "--backup", path, "--keyspace", "\(keyspace)"]
    let newest = shellCommandLine(pull + ["--at", VersionChoice.newestName])
    let version = try channels.version(.unnamed, newest: "`\(newest)`")
    guard version.root != history.head.root else { return nil }
    let whole = try await channels.contents(of: [version], observer: observer)[0]
    var content = try await FileThreads.run { () throws in try whole.without(exclusions) }
    content.isPartial = manifest.kind == .partialExport
    return content
  }
}
