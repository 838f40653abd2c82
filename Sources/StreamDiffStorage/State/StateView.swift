public import StreamDiffCore
import Synchronization

/// The state at one applied index. Reads do not block writes. A view keeps the engine open and old records on disk, so
/// release it when the work is done.
public final class StateView: Sendable {
  public let index: LogIndex
  public let term: Term
  let reads: any EngineReads
  /// `nil` in a group of one that was never formed.
  public let members: GroupMembers?
  package let controls: ControlTable
  let sessions: SessionTable
  package let epochs: EpochHistory
  package let writers: WriterRecords
  private let records: [KeyspaceName: KeyspaceRecord]
  private let trees: Mutex<[UInt32: MerkleTree]>

  init(_ reads: any EngineReads, _ state: StateStore.Published, _ trees: [UInt32: MerkleTree]) {
    self.reads = reads
    (index, term) = (state.applied, state.term)
    (records, members, sessions) = (state.keyspaces, state.members, state.sessions)
    controls = state.controls
    epochs = state.epochs
    writers = WriterRecords(state.writers)
    self.trees = Mutex(trees)
  }

  /// All keyspaces, sorted by name.
  public var keyspaces: [KeyspaceRecord] { records.values.sorted { $0.name < $1.name } }

  public func keyspace(named name: KeyspaceName) -> KeyspaceRecord? { records[name] }

  /// The Merkle tree, without dirty leaves. If the store's tree has some, the first call reads their digest records.
  public func tree(of keyspace: KeyspaceRecord) throws(StorageError) -> MerkleTree {
    try refresh(keyspace).tree
  }

  /// The Merkle tree as it is: leaves are dirty whose entries changed since the last refresh.
  func presentTree(of keyspace: KeyspaceRecord) -> MerkleTree {
    trees.withLock { $0[keyspace.id] } ?? MerkleTree()
  }

  /// Brings the tree of a keyspace up to date.
  /// - Returns: the tree, and what changed in it; `nil` if it was up to date.
  func refresh(
    _ keyspace: KeyspaceRecord
  ) throws(StorageError) -> (tree: MerkleTree, changes: MerkleTree.LeafChanges?) {
    try trees.withLock { (trees) throws(StorageError) in
      guard var tree = trees[keyspace.id] else { return (MerkleTree(), nil) }
      guard !tree.isClean else { return (tree, nil) }
      var cursor = cursor(of: keyspace)
      let changes = try tree.refresh(reading: &cursor)
      trees[keyspace.id] = tree
      return (tree, changes)
    }
  }

  public func position(of keyspace: KeyspaceRecord) throws(StorageError) -> KeyspacePosition {
    let tree = try tree(of: keyspace)
    return KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes)
  }

  /// A cursor over digest records. Release it before waiting for anything.
  public func cursor(of keyspace: KeyspaceRecord) -> DigestCursor {
    DigestCursor(reads.iterator(in: .digests, keyspace.id), keyspace: keyspace.id, path: reads.path)
  }

  /// Digest records of several ranges, one range after another.
  /// - Parameter limit: maximum number of records.
  public func digests(
    in keyspace: KeyspaceRecord, ranges: [(lower: [UInt8], upper: [UInt8]?)], limit: Int = .max
  ) throws(StorageError) -> [DigestRecord] {
    var result: [DigestRecord] = []
    let cursor = cursor(of: keyspace)
    for range in ranges where result.count < limit {
      try cursor.forEach(from: range.lower, to: range.upper) { key, record in
        result.append(DigestRecord(key: Array(key), digest: record.digest, valueBytes: record.valueBytes))
        return result.count < limit
      }
    }
    return result
  }

  /// - Returns: the value, checked against its digest; `nil` when the key is absent.
  public func get(_ key: [UInt8], in keyspace: KeyspaceRecord) throws(StorageError) -> [UInt8]? {
    try EntryReader(reads, keyspace).get(key)
  }

  /// Values of many keys, each checked against its digest.
  /// - Parameter keys: in ascending order. The next key in the keyspace costs a step, others a search.
  /// - Returns: one value for each key; `nil` for an absent one.
  public func values(
    of keys: [[UInt8]], in keyspace: KeyspaceRecord
  ) throws(StorageError) -> [[UInt8]?] {
    var scanner = entryScanner(of: keyspace)
    var values: [[UInt8]?] = []
    values.reserveCapacity(keys.count)
    for key in keys {
      let value: [UInt8]? = try scanner.move(to: key) ? Array(try scanner.value()) : nil
      values.append(value)
    }
    return values
  }

  /// Like `values(of:in:)`, but lends each value instead of copying it.
  package func visitValues(
    of keys: [[UInt8]], in keyspace: KeyspaceRecord,
    _ visit: (_ index: Int, UnsafeRawBufferPointer?) throws -> Void
  ) throws {
    var scanner = entryScanner(of: keyspace)
    for index in keys.indices { try visit(index, try scanner.move(to: keys[index]) ? scanner.value() : nil) }
  }

  /// A page of entries in key order, values checked.
  /// - Parameters:
  ///   - prefix: the common prefix of the keys.
  ///   - last: the last key of the previous page; `nil` for the first page.
  ///   - maximumBytes: limit on the bytes of keys and values; the first entry is returned even if it is larger.
  public func scan(
    in keyspace: KeyspaceRecord, prefix: [UInt8] = [], after last: [UInt8]? = nil, maximumEntries: Int,
    maximumBytes: Int
  ) throws(StorageError) -> ScanPage {
    var scanner = entryScanner(of: keyspace, prefix: prefix)
    var page = ScanPage(entries: [], isLast: false)
    var bytes = 0
    // The first key after `last` is `last` with a zero byte appended.
    try scanner.seek(last.map { $0 + [0] } ?? prefix)
    while let key = scanner.key, key.starts(with: prefix) {
      let (key, size) = (Array(key), key.count + scanner.valueBytes)
      guard page.entries.isEmpty || (page.entries.count < maximumEntries && bytes + size <= maximumBytes)
      else {
        return page
      }
      page.entries.append(.init(key: key, value: Array(try scanner.value())))
      bytes += size
      try scanner.next()
    }
    page.isLast = true
    return page
  }

  private func entryScanner(of keyspace: KeyspaceRecord, prefix: [UInt8] = []) -> EntryScanner {
    let end = StoreKey.end(of: StoreKey.prefix(.entries, keyspace.id) + prefix)
    return EntryScanner(reads.iterator(below: end), keyspace: keyspace, path: reads.path)
  }
}

/// Consecutive entries of a keyspace.
public struct ScanPage: Hashable, Sendable {
  public struct Entry: Hashable, Sendable {
    public var key: [UInt8]
    public var value: [UInt8]

    public init(key: [UInt8], value: [UInt8]) {
      self.key = key
      self.value = value
    }
  }

  public var entries: [Entry]
  /// Whether this is certainly the last page. If false, the next page may still be empty.
  public var isLast: Bool

  public init(entries: [Entry], isLast: Bool) {
    self.entries = entries
    self.isLast = isLast
  }
}
