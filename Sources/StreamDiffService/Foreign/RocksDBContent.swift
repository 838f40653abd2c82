import StreamDiffCore
import StreamDiffStorage

/// One state of another program's RocksDB, for the sender. Digests are computed on demand, so only the tree is kept.
struct RocksDBContent: SyncSource, DigestReader {
  /// Entries to step over before a new seek is cheaper.
  private static let maximumSteps = 16

  let database: SecondaryDatabase
  let prefix: [UInt8]
  let exclusions: Exclusions
  let meter: ScanMeter
  var tree = MerkleTree.unread
  /// Entries that a keyspace cannot hold, with the reason.
  var skipped: [[UInt8]: String] = [:]

  mutating func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?, _ body: (Span<UInt8>, Digest, Int) -> Void
  ) throws(StorageError) {
    let found = try scan(from: lower, to: upper) { record in
      let key = record.key
      body(key.span, record.digest, record.valueBytes)
      meter.advance(UInt64(key.count + record.valueBytes))
      return true
    }
    skipped.merge(found) { $1 }
  }

  func disagreement(from lower: [UInt8]) -> StorageError {
    StorageError(
      .io, path: database.path, "entries near \(printable(lower.prefix(64))) changed outside the WAL")
  }

  func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    guard limit > 0 else { return }
    let start = records.count
    _ = try scan(from: lower, to: upper) { record in
      records.append(record)
      return records.count - start < limit
    }
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    var next = 0
    while next < keys.count {
      let first = next
      var steps = 0
      var failure: (any Error)?
      try database.scan(from: keys[first], to: nil) { key, value in
        guard keys[next].withUnsafeBytes({ KeyOrder.compare(key, $0) }) == 0 else {
          steps += 1
          return steps < Self.maximumSteps
        }
        do { try visit(next, value.bytes) } catch { failure = error }
        next += 1
        steps = 0
        return failure == nil && next < keys.count
      }
      if let failure { throw failure }
      guard next > first else { throw disagreement(from: keys[first]) }
    }
  }

  /// Visits the covered entries until `visit` returns false.
  /// - Returns: the entries that were skipped.
  private func scan(
    from lower: [UInt8], to upper: [UInt8]?, _ visit: (DigestRecord) -> Bool
  ) throws(StorageError) -> [[UInt8]: String] {
    let range = KeyRange(from: KeyOrder.precedes(lower, prefix) ? prefix : lower, to: upper)
    guard !range.isEmpty else { return [:] }
    var skipped: [[UInt8]: String] = [:]
    var hash = SHA256()
    try database.scan(from: range.lower, to: upper) { key, value in
      guard key.starts(with: prefix) else { return false }
      if exclusions.contains(key) { return true }
      if key.isEmpty || key.count > Limits.keyBytes {
        skipped[Array(key)] = "a key of \(key.count) bytes; it must have 1 to \(Limits.keyBytes)"
      } else if value.count > Limits.valueBytes {
        skipped[Array(key)] = "a value of \(value.count) bytes; the limit is \(Limits.valueBytes)"
      } else {
        let digest = EntryDigest.of(key: key.bytes, value: value.bytes, using: &hash)
        return visit(DigestRecord(key: Array(key), digest: digest, valueBytes: value.count))
      }
      return true
    }
    return skipped
  }
}
