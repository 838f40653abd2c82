package import StreamDiffCore
import Synchronization

/// The channels that a snapshot, an export or a repository holds of one keyspace.
package struct BackupChannels: Sendable {
  package struct Channel: Sendable {
    package let name: VersionTag
    package let version: VersionRecord
  }

  package let keyspace: KeyspaceName
  /// Names the backup in messages, such as "snapshot 12".
  package let name: String
  /// Those of the oldest version first. It has no marks.
  package let all: [Channel]
  private let backup: any VersionBackup
  private let history: TaggedHistory
  private let kind: KeyspaceKind

  private static let listedKeyspaces: Int = 20

  /// - Parameter alternative: says what reads a keyspace without channels.
  package init(
    of keyspace: KeyspaceName, in backup: any VersionBackup, named name: String, alternative: String
  )
    throws(ClientFailure)
  {
    let gap = backup.gaps.warnings(about: name, in: keyspace).first
    guard let kind = backup.manifest[keyspace]?.kind else {
      let others = backup.manifest.listedKeyspaces.prefix(Self.listedKeyspaces).map(\.name.description)
      let problem = gap ?? "\(name) has no keyspace \(keyspace)"
      throw ClientFailure(
        .failed, "\(problem); it has \(others.isEmpty ? "none" : others.joined(separator: ", "))")
    }
    let history = backup.histories[keyspace]
    let channels = (history?.versions ?? []).flatMap { version in
      version.tags.filter { ChannelMark($0.description) == nil }.map { Channel(name: $0, version: version) }
    }
    guard let history, !channels.isEmpty else {
      throw ClientFailure(
        .refused, "\(gap ?? "\(name) holds no channel of keyspace \(keyspace)"): \(alternative)")
    }
    guard !history.isFiltered else {
      throw ClientFailure(
        .refused, "a filter has left parts of the versions of \(keyspace) out of \(name): \(alternative)")
    }
    (self.keyspace, self.name, self.backup, self.history, self.kind) = (keyspace, name, backup, history, kind)
    all = channels
  }

  /// When the backup was made, in Unix seconds.
  package var time: UInt64 { backup.manifest.created }
  /// Names what the backup lacks of this keyspace.
  package var warnings: [String] { backup.gaps.warnings(about: name, in: keyspace) }

  package func channel(_ wanted: VersionTag) throws(ClientFailure) -> Channel {
    if let channel = all.first(where: { $0.name == wanted }) { return channel }
    let others = all.prefix(Self.listedKeyspaces).map { "\($0.name) (\($0.version.number))" }.joined(
      separator: ", ")
    throw ClientFailure(
      .failed, "\(warnings.first ?? "\(name) has no channel \(wanted) of \(keyspace)"); it has \(others)")
  }

  /// Rebuilds the versions of these channels, and checks their roots. What differs from the newest version goes to `TMPDIR`.
  package func versions(of channels: [Channel], observer: any TransferObserver) async throws
    -> [BackupVersion]
  {
    let meter = ScanMeter()
    return try await observer.show(.scan(meter)) {
      let newest = try await backup.content(of: keyspace, meter: meter)
      let wanted = Set(channels.map(\.version.number))
      var content = LayeredSource(newest)
      var built = [history.head.number: content]
      for (offset, version) in history.older.enumerated().reversed()
      where version.number >= wanted.min() ?? version.number {
        content = try await applying(changesAt: offset, to: content)
        guard content.tree.position == version.position else {
          throw ClientFailure(
            .verification, "\(version.number) of keyspace \(keyspace) in \(name) does not match its root")
        }
        if wanted.contains(version.number) { built[version.number] = content }
      }
      return try await FileThreads.run { [built] () throws in
        try channels.map { channel in
          guard let content = built[channel.version.number] else {
            preconditionFailure("\(channel.name) is of another backup")
          }
          return try BackupVersion(channel.version, of: keyspace, kind: kind, content, over: newest)
        }
      }
    }
  }

  private func applying(changesAt offset: Int, to content: LayeredSource) async throws -> LayeredSource {
    let writer = Mutex(ChangeLayerWriter(over: content.layer))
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
    return try await FileThreads.run { () throws in try writer.withLock { try content.adding(&$0) } }
  }
}
