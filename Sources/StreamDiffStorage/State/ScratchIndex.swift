import CRocksDB
package import StreamDiffCore
import Synchronization

/// The digest records and the Merkle tree of content that is kept elsewhere. The records are on disk, and never synced.
/// Deadlines have a second tree, which equals that of `KeyspaceName.deadlines` for the same content.
///
/// One task at a time may change the index; any thread may read it. All calls block.
package final class ScratchIndex: Sendable {
  package enum Entry: Hashable, Sendable {
    case value(Digest, bytes: Int, deadline: KeyDeadline? = nil)
    /// A key that exists but is not part of the tree.
    case excluded(reason: String)

    package var digest: Digest? { if case .value(let digest, _, _) = self { digest } else { nil } }
    package var deadline: KeyDeadline? { if case .value(_, _, let deadline) = self { deadline } else { nil } }
  }

  /// What a tree covers.
  package enum Part: Sendable {
    case values, deadlines

    fileprivate var table: Table { self == .values ? .digests : .deadlineDigests }
  }

  /// Separate key ranges of the database, stored like the digests of keyspaces with these ids.
  fileprivate enum Table: UInt32 {
    case digests = 1
    case exclusions
    /// The last pass that saw each key.
    case passes
    case deadlines
    case deadlineDigests
    /// The keys by time: `deadline | key`, without a value.
    case expiries

    var prefix: [UInt8] { StoreKey.prefix(.digests, rawValue) }
  }

  private let database: Database
  private let trees = Mutex<[Part: MerkleTree]>([:])
  private let hasDeadlines = Atomic(false)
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
      let deadline = try hasDeadlines.load(ordering: .relaxed) ? read(key, in: .deadlines) : nil
      return .value(
        stored.digest, bytes: stored.valueBytes, deadline: deadline.flatMap { KeyDeadline(bytes: $0) })
    }
    guard excludedCount > 0 else { return nil }
    return try read(key, in: .exclusions).map { .excluded(reason: String(decoding: $0, as: UTF8.self)) }
  }

  /// - Parameters:
  ///   - changes: distinct keys, each with the entry that the index has and the one that it gets.
  ///   - listsExpiries: whether `expiries` is to list these keys.
  package func update(
    _ changes: [(key: [UInt8], old: Entry?, new: Entry?)], pass: UInt32, listsExpiries: Bool = true
  )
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
      touch(key, in: .values)
      if old?.deadline != new?.deadline {
        setDeadline(new?.deadline, replacing: old?.deadline, of: key, isListed: listsExpiries, in: batch)
      }
      switch old {
      case nil: break
      case .value: batch.delete(Table.digests.prefix + key)
      case .excluded:
        batch.delete(Table.exclusions.prefix + key)
        exclusions -= 1
      }
      switch new {
      case nil: break
      case .value(let digest, let bytes, _):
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

  private func setDeadline(
    _ new: KeyDeadline?, replacing old: KeyDeadline?, of key: [UInt8], isListed: Bool, in batch: WriteBatch
  ) {
    hasDeadlines.store(true, ordering: .relaxed)
    touch(key, in: .deadlines)
    if let old { batch.delete(Table.expiries.prefix + old.bytes + key) }
    guard let bytes = new?.bytes else {
      batch.delete(Table.deadlines.prefix + key)
      return batch.delete(Table.deadlineDigests.prefix + key)
    }
    var hash = SHA256()
    let stored = StoredDigest(
      digest: EntryDigest.of(key: key, value: bytes, using: &hash), valueBytes: bytes.count)
    batch.put(Table.deadlines.prefix + key, bytes)
    batch.put(Table.deadlineDigests.prefix + key, stored.withBytes { Array($0) })
    if isListed { batch.put(Table.expiries.prefix + bytes + key, []) }
  }

  private func touch(_ key: [UInt8], in part: Part) {
    trees.withLock { _ = $0[part, default: MerkleTree()].touch(key) }
  }

  package func refreshedTree(of part: Part = .values) throws(StorageError) -> MerkleTree {
    try trees.withLock { (trees) throws(StorageError) in
      if trees[part]?.isClean == false {
        var cursor = cursor(part)
        _ = try trees[part]?.refresh(reading: &cursor)
      }
      return trees[part] ?? MerkleTree()
    }
  }

  package func records(of part: Part = .values, in range: KeyRange, limit: Int) throws(StorageError)
    -> [DigestRecord]
  {
    var records: [DigestRecord] = []
    try cursor(part).forEach(from: range.lower, to: range.upper) { key, stored in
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

  /// Lists keys by deadline and then by key, from `start` on. It ends with the first whose deadline is after `end`.
  package func expiries(
    from start: (deadline: KeyDeadline, key: [UInt8]), through end: KeyDeadline, limit: Int
  )
    throws(StorageError) -> [(deadline: KeyDeadline, key: [UInt8])]
  {
    let last = end.bytes
    let rows = try rows(of: .expiries, from: start.deadline.bytes + start.key, limit: limit) {
      last.lexicographicallyPrecedes($0.prefix(KeyDeadline.byteCount))
    }
    return rows.compactMap { row in
      KeyDeadline(bytes: Array(row.key.prefix(KeyDeadline.byteCount))).map {
        ($0, Array(row.key.dropFirst(KeyDeadline.byteCount)))
      }
    }
  }

  private func cursor(_ part: Part) -> DigestCursor {
    let id = part.table.rawValue
    return DigestCursor(database.latest.iterator(in: .digests, id), keyspace: id, path: database.path)
  }

  private func read(_ key: [UInt8], in table: Table) throws(StorageError) -> [UInt8]? {
    try (table.prefix + key).withBytes { (key) throws(StorageError) in
      try database.latest.get(key) { Array($0) }
    }
  }

  private func rows(
    of table: Table, from start: [UInt8], limit: Int, isLast: ([UInt8]) -> Bool = { _ in false }
  ) throws(StorageError) -> [(
    key: [UInt8], value: [UInt8]
  )] {
    let prefix = table.prefix
    let iterator = database.latest.iterator(in: .digests, table.rawValue)
    (prefix + start).withBytes { iterator.seek($0) }
    var rows: [(key: [UInt8], value: [UInt8])] = []
    while iterator.isValid, rows.count < limit, rows.last.map({ !isLast($0.key) }) ?? true {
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
  package var cacheBytes: Int { (try? current().0.database)?.cacheBytes ?? 0 }
}
