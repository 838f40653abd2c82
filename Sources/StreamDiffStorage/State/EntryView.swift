public import StreamDiffCore

/// Keyspaces and their entries at one applied index: the published ones in a `StateView`, or all in a `StoredView`.
public protocol EntryView: Sendable {
  /// All keyspaces, sorted by name.
  var keyspaces: [KeyspaceRecord] { get }
  func keyspace(named name: KeyspaceName) -> KeyspaceRecord?
  /// The Merkle tree, without dirty leaves. The first call may have to read the disk.
  func tree(of keyspace: KeyspaceRecord) throws(StorageError) -> MerkleTree
  func position(of keyspace: KeyspaceRecord) throws(StorageError) -> KeyspacePosition
  /// The keyspace's entries and digest records, in the layout of the store.
  func reads(of keyspace: KeyspaceRecord) throws(StorageError) -> any EngineReads
  /// Throws if an entry in the range has lost its digest record. The first call for a range reads its small values.
  /// - Returns: the read error that has left a part of the range unsearched.
  func searchForLostDigests(in range: KeyRange, of keyspace: KeyspaceRecord)
    throws(StorageError) -> StorageError?
}

extension EntryView {
  /// Digest records of several ranges, one range after another.
  /// - Parameter limit: maximum number of records.
  public func digests(
    in keyspace: KeyspaceRecord, ranges: [(lower: [UInt8], upper: [UInt8]?)], limit: Int = .max
  ) throws(StorageError) -> [DigestRecord] {
    var result: [DigestRecord] = []
    // Without a bound, each read in a deleted region would step over all deletions that follow it.
    let uppers = ranges.compactMap(\.upper)
    let end = uppers.count == ranges.count ? uppers.max { KeyOrder.precedes($0, $1) } : nil
    let cursor = DigestCursor(try reads(of: keyspace), keyspace, below: end)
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
    try EntryReader(reads(of: keyspace), keyspace).get(key)
  }

  /// Values of many keys, each checked against its digest.
  /// - Parameter keys: in ascending order. The next key in the keyspace costs a step, others a search.
  /// - Returns: one value for each key; `nil` for an absent one.
  public func values(
    of keys: [[UInt8]], in keyspace: KeyspaceRecord
  ) throws(StorageError) -> [[UInt8]?] {
    var scanner = EntryScanner(try reads(of: keyspace), keyspace)
    var values: [[UInt8]?] = []
    values.reserveCapacity(keys.count)
    for key in keys {
      let value: [UInt8]? = try scanner.move(to: key) ? Array(try scanner.value()) : nil
      values.append(value)
    }
    return values
  }

  /// Lends the value of each key in turn, checked against its digest; `nil` for an absent key.
  /// - Parameters:
  ///   - keys: in any order.
  ///   - hashesPacked: may be false if the receiver checks SHA-256. A piece in a pack then has only its CRC32C checked.
  ///   - places: speeds up later calls on this view for the same file. It must not be used with another view.
  package func visitValues(
    of keys: [[UInt8]], in keyspace: KeyspaceRecord, hashesPacked: Bool = true,
    using places: FilePlaces? = nil, _ visit: (_ index: Int, UnsafeRawBufferPointer?) throws -> Void
  ) throws {
    try EntryBatchReader.read(
      keys, in: keyspace, from: reads(of: keyspace), hashesPacked: hashesPacked, using: places, visit)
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
    var scanner = EntryScanner(try reads(of: keyspace), keyspace, prefix: prefix)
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
