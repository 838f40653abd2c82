import StreamDiffCore
import StreamDiffStorage

/// Writes the versions of one keyspace of a backup into a new state, which already has the newest content.
///
/// The backup's differences are undo records, so it writes them as they are, and its caller verifies every root. It
/// preserves `keep`, the ledger, and each version's number, tags, message, writer and time, but no moves. If an export
/// filter has changed any version, all versions of the keyspace get new numbers. It adds a head with the first unused
/// number, because apply numbers a version after its predecessor.
final class HistoryRestore: @unchecked Sendable {  // one call at a time
  private let store: StateStore
  private let base: EntryID
  private var builder: HistoryBuilder

  private init(
    _ versions: [VersionRecord], from history: TaggedHistory, of name: KeyspaceName, in store: StateStore,
    at base: EntryID
  ) throws {
    guard let keyspace = store.keyspace(named: name) else { preconditionFailure("\(name) is not restored") }
    var transaction: StateStoreTransaction = try store.transaction()
    builder = try HistoryBuilder(
      versions, keep: history.keep, ledger: history.ledger, of: keyspace, at: base.index, in: &transaction)
    (self.store, self.base) = (store, base)
    try store.commit(transaction, appliedIndex: base.index, term: base.term)
  }

  /// The caller checks the roots, with `StateView.checkVersions`.
  /// - Returns: the versions that the keyspace has now.
  static func run(
    _ history: TaggedHistory, of name: KeyspaceName, from source: some RestoreSource, into store: StateStore,
    at base: EntryID
  ) async throws -> [VersionRecord] {
    let last: LastVersion =
      source.lastVersions[name].flatMap { $0.isKnown ? $0 : nil }
      ?? LastVersion(number: history.head.number.rawValue, time: source.manifest.created)
    let versions: [VersionRecord] = history.restored(
      after: last, at: base.index, now: KeyDeadline.now.unixMilliseconds)
    let restore = try await FileThreads.run { () throws in
      try HistoryRestore(versions, from: history, of: name, in: store, at: base)
    }
    for offset in history.older.indices {
      try await source.readChanges(ofVersion: offset, in: name) { changes in
        try restore.write(changes, to: versions[offset].number)
      }
    }
    return versions
  }

  private func write(_ changes: [VersionChange], to layer: VersionNumber) throws {
    var transaction: StateStoreTransaction = try store.transaction()
    try builder.add(changes, to: layer, in: &transaction)
    try store.commit(transaction, appliedIndex: base.index, term: base.term)
  }
}
