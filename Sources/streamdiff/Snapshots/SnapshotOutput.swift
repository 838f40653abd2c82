import StreamDiffCore
import StreamDiffService

extension SnapshotManifest {
  var json: [(String, JSON)] {
    let list: [JSON] = listedKeyspaces.map {
      .object(
        [
          ("name", .string($0.name.description)), ("kind", .string($0.kind.name)),
          ("root", .string($0.root.description)),
          ("entries", .number($0.entries)), ("bytes", .number($0.bytes)),
          ("files", .optional($0.files)),
          ("unfinished_push", .bool($0.hasUnfinishedPush)),
        ] + ($0.deadlines?.deadlinesJSON ?? []))
    }
    return [
      ("index", .number(index.rawValue)), ("created", .string(timestamp)), ("keyspaces", .array(list)),
      ("unfinished_push", .bool(hasUnfinishedPush)),
    ]
  }

  func warnOfUnfinishedPushes(in name: String) {
    for keyspace in keyspaces where keyspace.hasUnfinishedPush {
      Output.complain(
        "\(name) holds an unfinished push of keyspace \(keyspace.name), whose files may be from two versions")
    }
  }

  func text(_ headline: String) -> String {
    let lines = listedKeyspaces.map {
      "keyspace \($0.name)   \($0.kind.name), \(EntryCount($0.kind, entries: $0.entries, files: $0.files)), "
        + ($0.deadlines.map { "\($0.entries) with a deadline, " } ?? "")
        + "\(readable(bytes: $0.bytes)), root \($0.root)"
    }
    return ([headline] + lines).joined(separator: "\n")
  }

  /// What a restore says about the keys whose deadlines have passed; `nil` if no key has a deadline.
  func text(ofDueKeys due: Int) -> String? {
    guard deadlineCount > 0 else { return nil }
    let effect = due == 0 ? "" : ": those keys expire as soon as the new group has a leader"
    return
      "keys keep their deadlines, and \(due) of \(deadlineCount) \(due == 1 ? "has" : "have") passed\(effect)"
  }

  func json(ofDueKeys due: Int) -> [(String, JSON)] { deadlineCount > 0 ? [("due_keys", .number(due))] : [] }

  fileprivate var contents: String {
    EntryCount.total(of: listedKeyspaces.map { EntryCount($0.kind, entries: $0.entries, files: $0.files) })
  }

  fileprivate var listedBytes: Int { listedKeyspaces.reduce(0) { $0 &+ $1.bytes } }
  fileprivate var timestamp: String { readable(timestamp: created) }
}

extension BackupGaps {
  func warn(about backup: String) { for line in warnings(about: backup) { Output.complain(line) } }

  /// No members for a complete backup.
  var json: [(String, JSON)] {
    let list: [JSON] = listed.map { gap in
      let loss: [(String, JSON)] =
        switch gap.loss {
        case .keyspace: [("missing", .string("keyspace"))]
        case .versions(let numbers):
          [("missing", .string("versions")), ("versions", .array(numbers.map { .number($0.rawValue) }))]
        case .newest(let number):
          [
            ("missing", .string("versions")), ("versions", .array([.number(number.rawValue)])),
            ("newest", .bool(true)),
          ]
        case .changes(let version): [("missing", .string("changes")), ("since_version", .number(version))]
        }
      return .object([("keyspace", .string(gap.keyspace.description))] + loss)
    }
    return isEmpty ? [] : [("incomplete", .array(list))]
  }
}

extension KeyspacePosition {
  /// The members that describe the deadlines of a keyspace in a backup.
  var deadlinesJSON: [(String, JSON)] {
    [("deadlines", .number(entries)), ("deadlines_root", .string(root.description))]
  }
}

extension SnapshotInfo {
  static let columns = ["INDEX", "KIND", "CREATED", "KEYSPACES", "CONTENTS", "SIZE", "PINNED"]

  var row: [String] {
    let cells: [String] = [
      "\(manifest.index.rawValue)", "\(manifest.kind)", manifest.timestamp,
      "\(manifest.listedKeyspaces.count)",
      manifest.contents, readable(bytes: manifest.listedBytes), readable(bytes: pinnedBytes),
    ]
    return damage.map { cells + [printable($0.utf8)] } ?? cells
  }

  var json: JSON {
    let own: [(String, JSON)] = [
      ("kind", .string("\(manifest.kind)")), ("pinned_bytes", .number(pinnedBytes)),
      ("damage", .optional(damage)),
    ]
    return .object(manifest.json + own)
  }
}

extension SnapshotLease {
  static func listing(_ leases: [(server: String, item: SnapshotLease)], isJSON: Bool) -> String {
    guard isJSON else {
      let rows: [[String]] = leases.map { server, lease in
        [lease.id, "\(lease.index.rawValue)", server, lease.holder, "\(Int(lease.remaining.seconds)) s"].map {
          printable($0.utf8)
        }
      }
      let table = TextTable.lines([["LEASE", "SNAPSHOT", "SERVER", "READER", "EXPIRES IN"]] + rows)
      return leases.isEmpty ? "no leases" : table.joined(separator: "\n")
    }
    let list: [JSON] = leases.map { server, lease in
      .object([
        ("id", .string(lease.id)), ("index", .number(lease.index.rawValue)), ("server", .string(server)),
        ("holder", .string(lease.holder)), ("remaining_seconds", .decimal(lease.remaining.seconds)),
      ])
    }
    return JSON.object([("leases", .array(list))]).text
  }
}

extension SnapshotStatus {
  var line: String {
    let kept = count == 0 ? "none kept" : "\(count) kept, newest \(newest.rawValue), \(leases) leased"
    return "snapshots   \(kept); \(printable(waiting.utf8))"
  }
}

extension ExportSummary {
  var versionsOutput: BackupVersionsOutput {
    BackupVersionsOutput(histories: histories, restored: restoredVersions)
  }

  func print(_ action: String, isJSON: Bool, to write: (String) -> Void = Output.print) {
    let isPartial = manifest.kind == .partialExport
    if isPartial { Output.complain("this export is partial: the server's hook has filtered it") }
    manifest.warnOfUnfinishedPushes(in: "this export")
    gaps.warn(about: "this export")
    var own: [(String, JSON)] = [("partial", .bool(isPartial)), ("file_bytes", .number(fileBytes))]
    let versions = versions.filter { $0.key != .reserved }.sorted { $0.key < $1.key }
    if !versions.isEmpty {
      own.append(("versions", .object(versions.map { ($0.key.description, .number($0.value.rawValue)) })))
    }
    own += versionsOutput.json + gaps.json
    if let divertedPath { own.append(("path", .string(divertedPath))) }
    if let history { own += [("group_id", .string("\(history.group)")), ("history", .string("\(history)"))] }
    if let kept {
      own.append(("kept", .object([("path", .string(kept.path)), ("reason", .string(kept.reason))])))
    }
    if let dueKeys { own += manifest.json(ofDueKeys: dueKeys) }
    let headline =
      "\(action): index \(manifest.index.rawValue) of \(manifest.timestamp), \(readable(bytes: fileBytes))"
    guard !isJSON else { return write(JSON.object(manifest.json + own).text) }
    write(manifest.text(headline))
    if let line = dueKeys.flatMap(manifest.text(ofDueKeys:)) { write(line) }
    for (name, version) in versions {
      write(versionsOutput.text(ofRestored: name) ?? text(of: version, in: name))
    }
  }

  private func text(of newest: VersionNumber, in name: KeyspaceName) -> String {
    let tags: TagList? = histories[name].flatMap { TagList($0.versions) }
    let held: String =
      tags.map { "\(newest) of keyspace \(name), and the tags \($0)" } ?? "only \(newest) of keyspace \(name)"
    // Only a restore counts due keys.
    guard histories[name] == nil || dueKeys != nil else { return "the export holds \(held)" }
    return "the export holds \(held): once restored, it is not versioned until the next `push --atomic`"
  }
}

extension ProvenEntry {
  var json: JSON {
    let path: [JSON] = proof.path.map {
      .object([("sibling", .string("\($0.sibling)")), ("left", .bool($0.isLeft))])
    }
    let leaf: [JSON] = proof.leaf.map { .string("\($0)") }
    return .object([("root", .string("\(root)")), ("leaf", .array(leaf)), ("path", .array(path))])
  }
}
