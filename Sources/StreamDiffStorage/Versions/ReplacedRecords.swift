package import StreamDiffCore

/// The digest records of the keys that a batch may replace, read in one ordered pass instead of a lookup for each key and
/// each use. Calls block.
package struct ReplacedRecords {
  /// A search costs about as much as so many steps.
  private static let stepsPerSearch: Int = 8

  private let reads: any EngineReads
  private let prefix: [UInt8]
  /// `nil` for an absent key. It lacks the keys at which the pass has met damage.
  private var known: [[UInt8]: StoredDigest?] = [:]

  package init(of operations: EncodedOperations, in keyspace: KeyspaceRecord, _ entries: EngineEntries) {
    reads = entries.reads
    prefix = StoreKey.prefix(.digests, keyspace.id)
    let keys = operations.filter { $0.expectation != .absent }.map { [prefix] in
      prefix + operations.bytes[$0.key]
    }
    .sorted { KeyOrder.precedes($0, $1) }
    guard keys.count > 1, let last = keys.last else { return }
    let iterator = reads.iterator(below: last + [0])
    keys[0].withBytes(iterator.seek)
    for key in keys {
      func order() -> Int { iterator.isValid ? key.withBytes { KeyOrder.compare(iterator.key, $0) } : 1 }
      for _ in 0..<Self.stepsPerSearch where order() < 0 { iterator.next() }
      if order() < 0 { key.withBytes(iterator.seek) }
      // A step may fail at a record that the batch does not need. A lookup then decides.
      guard iterator.isValid || (try? iterator.check()) != nil else { return }
      if order() > 0 {
        known.updateValue(nil, forKey: key)
      } else if let record = StoredDigest(iterator.value) {
        known[key] = record
      }
    }
  }

  func record(of key: [UInt8]) throws(StorageError) -> StoredDigest? {
    let stored = prefix + key
    if let record = known[stored] { return record }
    return try reads.digestRecord(at: stored)
  }

  /// The size of a stored value; 0 if the key is absent.
  /// - Parameter countsPacked: if not, a piece in a pack has the size 0.
  package func valueBytes(of key: [UInt8], countsPacked: Bool) throws(StorageError) -> Int {
    let stored = prefix + key
    var found = known[stored]
    if found == nil {
      // A malformed record counts as one of the largest value.
      let largest = StoredDigest(digest: .withheld, valueBytes: Limits.valueBytes)
      found = .some(
        try stored.withBytes { (stored) throws(StorageError) in
          try reads.get(stored) { StoredDigest($0) ?? largest }
        })
    }
    guard case let record?? = found else { return 0 }
    return countsPacked || record.place == nil ? record.valueBytes : 0
  }
}
