import CRocksDB
package import StreamDiffCore
import Synchronization

/// The digest records and the Merkle tree of content that is kept elsewhere. The records are on disk, and never synced.
///
/// One task at a time may change the index; any thread may read it. All calls block.
package final class ScratchIndex: Sendable {
  package enum Entry: Hashable, Sendable {
    case value(Digest, bytes: Int)
    /// A key that exists but is not part of the tree.
    case excluded(reason: String)
  }

  /// Separate key ranges of the database, stored like the digests of keyspaces with these ids.
  private enum Table: UInt32 {
    case digests = 1
    case exclusions
    /// The last pass that saw each key.
    case passes

    var prefix: [UInt8] { StoreKey.prefix(.digests, rawValue) }
  }

  private let database: Database
  private let tree = Mutex(MerkleTree())
  private let excluded = Atomic(0)

  /// - Parameter path: a directory that does not exist. The caller removes it.
  package init(creating path: String) throws(StorageError) {
    var configuration = Database.Configuration(
      writeBufferBytes: 16 << 20, cacheBytes: 16 << 20, compresses: false)
    configuration.isSnapshot = true  // few descriptors
    database = try Database(opening: path, configuration)
    try database.startCompaction()
  }

  package var excludedCount: Int { excluded.load(ordering: .relaxed) }
  package var cacheBytes: Int { database.cacheBytes }

  package func entry(of key: [UInt8]) throws(StorageError) -> Entry? {
    if let stored = try read(key, in: .digests)?.withBytes({ StoredDigest($0) }) {
      return .value(stored.digest, bytes: stored.valueBytes)
    }
    guard excludedCount > 0 else { return nil }
    return try read(key, in: .exclusions).map { .excluded(reason: String(decoding: $0, as: UTF8.self)) }
  }

  /// - Parameter changes: distinct keys, each with the entry that the index has and the one that it gets.
  package func update(_ changes: [(key: [UInt8], old: Entry?, new: Entry?)], pass: UInt32)
    throws(StorageError)
  {
    let batch = WriteBatch()
    let stamp = [UInt8](littleEndian: pass)
    var exclusions = 0
    for (key, old, new) in changes {
      if new == nil {
        batch.delete(Table.passes.prefix + key)
      } else {
        batch.put(Table.passes.prefix + key, stamp)
      }
      guard old != new else { continue }
      tree.withLock { _ = $0.touch(key) }
      switch old {
      case nil: break
      case .value: batch.delete(Table.digests.prefix + key)
      case .excluded:
        batch.delete(Table.exclusions.prefix + key)
        exclusions -= 1
      }
      switch new {
      case nil: break
      case .value(let digest, let bytes):
        batch.put(
          Table.digests.prefix + key, StoredDigest(digest: digest, valueBytes: bytes).withBytes { Array($0) })
      case .excluded(let reason):
        batch.put(Table.exclusions.prefix + key, Array(reason.utf8))
        exclusions += 1
      }
    }
    let options = rocksdb_writeoptions_create()
    defer { withExtendedLifetime(batch) { rocksdb_writeoptions_destroy(options) } }
    rocksdb_writeoptions_disable_WAL(options, 1)
    try database.check { rocksdb_write(database.handle, options, batch.handle, $0) }
    excluded.add(exclusions, ordering: .relaxed)
  }

  package func refreshedTree() throws(StorageError) -> MerkleTree {
    try tree.withLock { (tree) throws(StorageError) in
      guard !tree.isClean else { return tree }
      var cursor = cursor()
      _ = try tree.refresh(reading: &cursor)
      return tree
    }
  }

  package func records(in range: KeyRange, limit: Int) throws(StorageError) -> [DigestRecord] {
    var records: [DigestRecord] = []
    try cursor().forEach(from: range.lower, to: range.upper) { key, stored in
      records.append(DigestRecord(key: Array(key), digest: stored.digest, valueBytes: stored.valueBytes))
      return records.count < limit
    }
    return records
  }

  package func exclusions(limit: Int) throws(StorageError) -> [(key: [UInt8], reason: String)] {
    try rows(of: .exclusions, from: [], limit: limit).map {
      ($0.key, String(decoding: $0.value, as: UTF8.self))
    }
  }

  /// Examines at most `limit` keys for those that `pass` has not updated.
  /// - Returns: those keys, and where to continue; `nil` at the end.
  package func keys(missedBy pass: UInt32, from start: [UInt8], limit: Int) throws(StorageError) -> (
    keys: [[UInt8]], next: [UInt8]?
  ) {
    let stamp = [UInt8](littleEndian: pass)
    let rows = try rows(of: .passes, from: start, limit: limit)
    return (rows.filter { $0.value != stamp }.map(\.key), rows.last.map { $0.key + [0] })
  }

  private func cursor() -> DigestCursor {
    let id = Table.digests.rawValue
    return DigestCursor(database.latest.iterator(in: .digests, id), keyspace: id, path: database.path)
  }

  private func read(_ key: [UInt8], in table: Table) throws(StorageError) -> [UInt8]? {
    try (table.prefix + key).withBytes { (key) throws(StorageError) in
      try database.latest.get(key) { Array($0) }
    }
  }

  private func rows(of table: Table, from start: [UInt8], limit: Int) throws(StorageError) -> [(
    key: [UInt8], value: [UInt8]
  )] {
    let prefix = table.prefix
    let iterator = database.latest.iterator(in: .digests, table.rawValue)
    (prefix + start).withBytes { iterator.seek($0) }
    var rows: [(key: [UInt8], value: [UInt8])] = []
    while iterator.isValid, rows.count < limit {
      rows.append(
        (Array(UnsafeRawBufferPointer(rebasing: iterator.key[prefix.count...])), Array(iterator.value)))
      iterator.next()
    }
    try iterator.check()
    return rows
  }
}

extension Database {
  fileprivate var cacheBytes: Int { Int(property("size-all-mem-tables") + property("block-cache-usage")) }
}

extension StateStore {
  /// The memory of write buffers and cached blocks.
  package var cacheBytes: Int { ((try? current().0) as? Database)?.cacheBytes ?? 0 }
}
