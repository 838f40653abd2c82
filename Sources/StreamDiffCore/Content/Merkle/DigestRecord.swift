/// The key, digest and size of an entry: contents are compared without reading values.
public struct DigestRecord: Hashable, Sendable {
  public var key: [UInt8]
  public var digest: Digest
  public var valueBytes: Int

  public init(key: [UInt8], digest: Digest, valueBytes: Int) {
    (self.key, self.digest, self.valueBytes) = (key, digest, valueBytes)
  }
}

/// Reads the digest records of one keyspace.
public protocol DigestReader {
  associatedtype ReadError: Error

  /// Calls `body` for every record with `lower <= key < upper` (`nil`: no bound), in key order, each
  /// key once. The key is valid during the call only.
  mutating func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws(ReadError)

  /// The error to throw when the records contradict a leaf that is marked clean.
  func disagreement(from lower: [UInt8]) -> ReadError
}
