import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// The flag of `snapshot restore`, `repo restore` and `init --restore`.
struct RestoreVersionsOption: ParsableArguments {
  @Flag(
    inversion: .prefixedNo,
    help:
      "Restore the channels and their versions. --no-versions gets past a damaged version: it restores only stable, or else the newest."
  )
  var versions: Bool = true
}

/// What the restore of a server with tokens says.
enum RestoreNotice {
  static let revocations =
    "warning: revocations since this backup may be lost: once the server runs, check `streamdiff invite --list`, "
    + "and repeat them with `streamdiff invite --revoke NAME`"

  static func warnOfRevocations(since backup: SnapshotManifest) {
    if backup[.reserved] != nil { Output.complain(revocations) }
  }
}

/// What the commands for backups say about versions and tags.
struct BackupVersionsOutput {
  /// What the backup holds.
  let histories: [KeyspaceName: TaggedHistory]
  /// The versions that a restore has made.
  var restored: [KeyspaceName: [VersionRecord]] = [:]

  /// The tags of the restored keyspace, or else those in the backup.
  private var tags: [(name: KeyspaceName, list: TagList)] {
    histories.filter { $0.key != .reserved }.sorted { $0.key < $1.key }.compactMap { name, history in
      TagList(restored[name] ?? history.versions).map { (name, $0) }
    }
  }

  var json: [(String, JSON)] {
    let tags: [(String, JSON)] = tags.map { name, list in
      (name.description, .object(list.numbers.sorted { $0.key < $1.key }.map { ($0.key, .number($0.value)) }))
    }
    let versions: [(String, JSON)] = restored.sorted { $0.key < $1.key }.map { name, records in
      (name.description, .array(records.map { .number($0.number.rawValue) }))
    }
    return [("tags", tags), ("restored_versions", versions)].filter { !$0.1.isEmpty }.map {
      ($0.0, .object($0.1))
    }
  }

  /// - Returns: `nil` unless the restore has made the keyspace versioned.
  func text(ofRestored name: KeyspaceName) -> String? {
    guard let history = histories[name], let records = restored[name], let head = records.last else {
      return nil
    }
    let tags: String = TagList(records).map { "the tags \($0)" } ?? "no tags"
    return "keyspace \(name) is versioned, and has \(tags); "
      + (history.isFiltered
        ? "its versions have new numbers, because the export's filter has changed their content"
        : "its newest version is \(head.number), with the content of \(history.head.number)")
  }

  /// Names the tags that a restore has left out, and the version that it has taken instead.
  /// - Parameters:
  ///   - versioned: the keyspaces that were versioned when the backup was made.
  ///   - content: what the restore has written.
  func warnAfterRestore(of versioned: [KeyspaceName], into content: SnapshotManifest, withVersions: Bool) {
    for name in versioned where restored[name] == nil {
      guard let history = histories[name] else { continue }
      let omitted: String? = TagList(history.versions).map { "the tags \($0)" }
      let choice: String? = Self.choice(of: content[name]?.root, in: history)
      guard omitted != nil || choice != nil else { continue }
      Output.complain(
        "--no-versions has left out \(omitted ?? "the versions") of keyspace \(name)\(choice ?? "")")
    }
    for name in versioned where withVersions && restored[name] == nil {
      Output.complain(
        "the backup lacks the versions of keyspace \(name), so only its newest content was restored")
    }
  }

  /// - Returns: `nil` if readers got the newest content before the restore too.
  private static func choice(of root: Digest?, in history: TaggedHistory) -> String? {
    let newest: String = "; readers now get the content of \(history.head.number), which was not on stable"
    guard let stable = history.versions.version(.tag(.stable)) else {
      return history.defaultVersion == .removed ? newest : nil
    }
    if stable.root == history.head.root { return nil }
    guard stable.root == root else { return "\(newest), because \(stable.number) is damaged" }
    return
      "; it has the content of stable (\(stable.number)), and not that of the newer \(history.head.number)"
  }
}
