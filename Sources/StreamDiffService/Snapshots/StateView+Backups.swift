import StreamDiffCore
import StreamDiffStorage

extension StateView {
  /// The keyspaces as a backup lists them: with the positions of their deadlines, which a snapshot's manifest lacks. Blocks.
  func addingDeadlines(to keyspaces: [SnapshotManifest.Keyspace]) throws(StorageError)
    -> [SnapshotManifest.Keyspace]
  {
    try keyspaces.map { keyspace throws(StorageError) in
      keyspace.with(deadlines: try deadlinePosition(of: keyspace.name))
    }
  }

  /// The versions that a backup holds; `nil` if the keyspace has none. Blocks.
  func taggedHistory(of name: KeyspaceName) throws(StorageError) -> TaggedHistory? {
    guard let state = try versionState(of: name), let retained = try versions(of: name) else { return nil }
    var history = TaggedHistory(of: retained, keep: state.keep)
    history?.ledger = try completeLedger(of: name)
    return history
  }

  /// Returns a view in which the keyspace shows a retained version, and checks that version's root. Blocks.
  func verified(at version: VersionNumber, of name: KeyspaceName) throws(StorageError) -> StateView {
    guard let view = try pinned(to: version, of: name), let keyspace = stored.keyspace(named: name) else {
      throw StorageError(.damaged, "keyspace \(name) lacks \(version)")
    }
    _ = try view.tree(of: keyspace)
    return view
  }

  /// For the keyspaces that are versioned, and those that were so before a restore. Blocks.
  func lastVersions(of manifest: SnapshotManifest) throws(StorageError) -> [KeyspaceName: LastVersion] {
    let restored = RestoredVersions(in: controls)
    var versions: [KeyspaceName: LastVersion] = [:]
    for name in manifest.keyspaces.map(\.name) {
      let head: VersionNumber? = try versionState(of: name)?.head
      versions[name] = head.map { LastVersion(number: $0.rawValue, time: manifest.created) } ?? restored[name]
    }
    return versions
  }
}
