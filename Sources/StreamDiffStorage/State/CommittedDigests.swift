import StreamDiffCore

/// Reads committed digest records for one transaction. They cannot change meanwhile, so earlier reads answer later ones.
struct CommittedDigests {
  private var buffer = StoreKeyBuffer(.digests, 0)
  /// Store keys from `lower` on and below `upper` are absent.
  private var gap: (lower: [UInt8], upper: [UInt8]) = ([], [])
  /// The last lookup. A conditional deletion asks twice: for the digest, and for the size.
  private var lastKey: [UInt8] = []
  private var lastRecord: StoredDigest?
  /// The lookup before it. A draft looks into the history between its questions about one key.
  private var formerKey: [UInt8] = []
  private var formerRecord: StoredDigest?

  /// Finds out with one search how many keys of a range are absent.
  mutating func findGap(
    from first: [UInt8], through last: [UInt8], in keyspace: UInt32, _ reads: any EngineReads
  ) {
    let prefix = StoreKey.prefix(.digests, keyspace)
    let lower = prefix + first
    let upper = prefix + last + [0]
    let iterator = reads.iterator(below: upper)
    lower.withBytes { iterator.seek($0) }
    if iterator.isValid {
      gap = (lower, Array(iterator.key))
    } else if (try? iterator.check()) != nil {
      gap = (lower, upper)
    }
  }

  mutating func record(
    of key: UnsafeRawBufferPointer, in keyspace: UInt32, _ reads: any EngineReads
  ) throws(StorageError) -> StoredDigest? {
    buffer.set(.digests, keyspace)
    buffer.with(key) { _ in }
    let stored = buffer.bytes
    if KeyOrder.precedes(stored, gap.upper), !KeyOrder.precedes(stored, gap.lower) { return nil }
    if KeyOrder.compare(stored, lastKey) == 0 { return lastRecord }
    swap(&lastKey, &formerKey)
    swap(&lastRecord, &formerRecord)
    if KeyOrder.compare(stored, lastKey) == 0 { return lastRecord }
    lastRecord = try stored.withBytes { (stored) throws(StorageError) in
      try reads.get(stored) { (value) throws(StorageError) in
        guard let record = StoredDigest(value) else {
          throw StorageError(.damaged, path: reads.path, "digest record of \(value.count) bytes")
        }
        return record
      }
    }
    lastKey.replaceSubrange(0..., with: stored)
    return lastRecord
  }
}
