public import StreamDiffCore

/// Reads digest records of one keyspace. Create it where it is needed: while it exists, it keeps files of the state from
/// being deleted.
public final class DigestCursor {
  private let iterator: any EngineIterator
  private let keyspace: UInt32
  private let path: String
  private var key: StoreKeyBuffer

  init(_ iterator: any EngineIterator, keyspace: UInt32, path: String) {
    self.iterator = iterator
    self.keyspace = keyspace
    self.path = path
    key = StoreKeyBuffer(.digests, keyspace)
  }

  /// - Parameter upper: a key at which the engine can stop looking.
  convenience init(_ reads: any EngineReads, _ keyspace: KeyspaceRecord, below upper: [UInt8]? = nil) {
    let prefix = StoreKey.prefix(.digests, keyspace.id)
    let end = upper.map { prefix + $0 } ?? StoreKey.end(of: prefix)
    self.init(reads.iterator(below: end), keyspace: keyspace.id, path: reads.path)
  }

  /// Calls `body` for each record with `lower <= key < upper`, in key order, until it returns false.
  func forEach(
    from lower: [UInt8], to upper: [UInt8]?, _ body: (UnsafeRawBufferPointer, StoredDigest) -> Bool
  ) throws(StorageError) {
    lower.withBytes { key.with($0) { iterator.seek($0) } }
    while let (key, record) = try current(below: upper), body(key, record) { iterator.next() }
  }

  /// The iterator's record; `nil` at the end of the range.
  private func current(
    below upper: [UInt8]?
  ) throws(StorageError) -> (key: UnsafeRawBufferPointer, record: StoredDigest)? {
    guard iterator.isValid else {
      try iterator.check()
      return nil
    }
    guard let found = iterator.key.withinArea(.digests, keyspace) else { return nil }
    if let upper, upper.withBytes({ KeyOrder.compare(found, $0) }) >= 0 { return nil }
    guard let record = StoredDigest(iterator.value) else {
      throw StorageError(.damaged, path: path, "digest record of \(iterator.value.count) bytes")
    }
    return (found, record)
  }
}

extension DigestCursor: DigestReader {
  public func disagreement(from lower: [UInt8]) -> StorageError {
    StorageError(
      .damaged, path: path,
      "a Merkle leaf does not agree with the digest records that it covers; check this state, restore it from "
        + "another copy")
  }

  public func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws(StorageError) {
    try forEach(from: lower, to: upper) { key, record in
      key.withSpan { body($0, record.digest, record.valueBytes) }
      return true
    }
  }
}
