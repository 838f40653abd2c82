import Glibc
package import StreamDiffCore

/// A RocksDB checkpoint of the state at exactly one applied index, taken while commits continue.
///
/// The committing thread only switches the write buffer. Once RocksDB has flushed the old buffer, the table files hold the state
/// at that index and nothing newer, and another thread links them. `FlushGate` holds back the next flush until then.
package final class Checkpoint: Sendable {
  private static let flushTimeout = Duration.seconds(60)

  private let store: StateStore
  private let clone: StateClone
  private let database: Database
  private let refresh: TreeRefresh
  private let ticket: ContinuousClock.Instant

  package var index: LogIndex { refresh.view.index }

  /// Call it on the thread that commits, between two commits.
  /// - Parameter diskFloor: the free disk space to leave if packs have to be copied.
  package init(of store: StateStore, diskFloor: UInt64 = 0) throws(StorageError) {
    if let damage = store.damagedTable { throw damage }
    guard let database = try store.current().0.database else {
      throw StorageError(.unwritable, "a state in memory has no files to link")
    }
    self.store = store
    self.database = database
    var clone = StateClone(of: try store.current().0)
    (clone.flushes, clone.diskFloor) = (false, diskFloor)
    // Damage in one version must not stop the backups of all others.
    (clone.acceptsDamagedPacks, clone.acceptsDamagedTables) = (true, true)
    self.clone = clone
    refresh = try store.beginRefresh()
    ticket = database.gate.close()
    try database.switchBuffer()
    store.renewCopies()
  }

  deinit { database.gate.open(ticket) }

  /// Links the files into a new directory.
  /// - Throws: `.locked` if a flush has passed the gate, so that the files hold a later state.
  func link(into directory: String) throws(StorageError) {
    defer { database.gate.open(ticket) }
    let deadline = ContinuousClock.now + Self.flushTimeout
    while database.property("num-immutable-mem-table") > 0 {
      try store.checkWritable()
      guard .now < deadline else {
        throw StorageError(
          .io, path: database.path, "the flush timed out after \(TimeSpan(Self.flushTimeout))")
      }
      usleep(500)
    }
    try clone.make(in: directory) { database.gate.open(ticket) }
    database.gate.open(ticket)
    let found = try StateStore.readApplied(Database(snapshot: directory).latest).0
    guard found == index else {
      throw StorageError(
        .locked, path: directory, "a concurrent flush moved the files on to entry \(found.rawValue)")
    }
  }

  /// The damage that the snapshot is known to share with the state. Call it after `keyspaces`. Blocks.
  package func sharedDamage() -> String? {
    for keyspace in refresh.view.stored.keyspaces {
      do { try refresh.view.checkRoot(of: keyspace.name) } catch {
        return "a read error may hide a key of keyspace \(keyspace.name): \(error)"
      }
    }
    _ = try? store.recheckDamage()
    let known = store.knownDamage
    guard let first = known.files.first else { return known.packs.first?.description }
    return "it cannot read \(first)" + (known.files.count > 1 ? ", and \(known.files.count - 1) more" : "")
  }

  /// The roots at `index`. They come from a view of the same records, whose cost depends only on recent changes; loading the
  /// trees from the linked files would grow with the state. Readers compare the two.
  func keyspaces() throws(StorageError) -> [SnapshotManifest.Keyspace] {
    if let error = refresh.run().values.first { throw error }
    if refresh.isNeeded { try store.adopt(refresh) }
    return try refresh.view.manifestKeyspaces()
  }
}

extension Database {
  convenience init(snapshot directory: String) throws(StorageError) {
    var configuration = Configuration(writeBufferBytes: 1 << 20, cacheBytes: 8 << 20)
    configuration.isSnapshot = true
    try self.init(opening: directory, configuration, .readOnly)
  }
}

extension StateView {
  package func manifestKeyspaces() throws(StorageError) -> [SnapshotManifest.Keyspace] {
    try keyspaces.map { (record) throws(StorageError) in
      SnapshotManifest.Keyspace(
        name: record.name, kind: record.kind, position: try position(of: record),
        hasUnfinishedPush: pushState(of: record.name).isUnfinished)
    }
  }

  /// Lends entries in key order, each checked against its digest, until `visit` returns false.
  /// - Returns: the key to continue from; `nil` at the end.
  package func visitEntries(
    in keyspace: KeyspaceRecord, from lower: [UInt8],
    _ visit: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
  ) throws(StorageError) -> [UInt8]? {
    var scanner = EntryScanner(try reads(of: keyspace), keyspace)
    try scanner.seek(lower)
    while let key = scanner.key {
      let continues = visit(key, try scanner.value())
      try scanner.next()
      if !continues { break }
    }
    return scanner.key.map { Array($0) }
  }
}
