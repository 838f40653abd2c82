extension MerkleTree {
  /// The stored form of a leaf, whose storage key is its lower bound.
  ///
  /// Encoded, the lower bound apart, in 50 bytes:
  /// `flags u8 (bit 0: dirty) | count u8 | bytes u64 LE | best u64 LE | digest 32 bytes`.
  public struct LeafRecord: Hashable, Sendable {
    static let encodedBytes = 18 + Digest.byteCount

    /// The leaf covers keys from here to the next leaf's bound. Empty for the first leaf.
    public let lower: [UInt8]
    /// At most 64. Like `bytes`, `digest` and `best`, that of the last refresh.
    public let count: Int
    /// Bytes of keys and values.
    public let bytes: Int
    public let digest: Digest
    /// The strongest priority in the leaf, its first key excepted; `.max` if there is no other key.
    public let best: UInt64
    /// An entry may have changed since the last refresh.
    public let isDirty: Bool

    init(lower: [UInt8], of node: MerkleNode) {
      self.lower = lower
      (count, bytes, digest) = (node.count, node.header.bytes, node.digest)
      (best, isDirty) = (node.best, node.isDirty)
    }

    /// - Returns: `nil` if the bytes are not a leaf record.
    public init?(lower: [UInt8], encoded: Span<UInt8>) {
      guard encoded.count == Self.encodedBytes, encoded[0] <= 1, encoded[1] <= leafCapacity else {
        return nil
      }
      func integer(at offset: Int) -> UInt64 {
        (0..<8).reduce(0) { $0 | UInt64(encoded[offset + $1]) << (8 * UInt64($1)) }
      }
      // Bounded by what `count` entries can have, so that sums over all leaves do not overflow.
      let count = Int(encoded[1])
      guard let bytes = Int(exactly: integer(at: 2)), bytes <= count * (Limits.keyBytes + Limits.valueBytes)
      else { return nil }
      self.lower = lower
      (isDirty, self.count, self.bytes) = (encoded[0] == 1, count, bytes)
      best = integer(at: 10)
      digest = unsafe Digest(copying: encoded.extracting(18...).bytes)
    }

    public func encode() -> [UInt8] {
      var output = [UInt8]()
      output.reserveCapacity(Self.encodedBytes)
      output.append(isDirty ? 1 : 0)
      output.append(UInt8(count))
      output.append(littleEndian: UInt64(bytes))
      output.append(littleEndian: best)
      digest.append(to: &output)
      return output
    }
  }
}

/// Checks stored leaves against the digest records in their ranges, in one pass and without keeping the records.
public struct MerkleLeafAudit: ~Copyable {
  private var digests = SHA256()
  private var priorities = SHA256()
  private var count = 0
  private var bytes = 0
  private var best = UInt64.max

  public init() { begin() }

  /// Starts with the next leaf.
  public mutating func begin() {
    digests = SHA256()
    digests.update([MerkleHash.leafTag])
    (count, bytes, best) = (0, 0, .max)
  }

  /// Adds the next record of the leaf.
  /// - Parameter key: greater than the one before.
  public mutating func add(key: Span<UInt8>, digest: Digest, valueBytes: Int) {
    if count > 0 { best = min(best, unsafe MerkleHash.priority(key.bytes, using: &priorities)) }
    digest.withBytes { digests.update($0) }
    count += 1
    bytes += key.count + valueBytes
  }

  /// Ends a leaf.
  /// - Parameter leaf: the stored record, which must be clean.
  /// - Returns: how it differs from its digest records; `nil` if it agrees with them.
  public mutating func difference(from leaf: MerkleTree.LeafRecord) -> String? {
    let digest = digests.finish()
    if count != leaf.count { return "it says \(leaf.count) entries, its range has \(count)" }
    if digest != leaf.digest { return "its digest is not that of its entries" }
    if bytes != leaf.bytes { return "it says \(leaf.bytes) bytes, its entries have \(bytes)" }
    if best != leaf.best { return "its strongest priority is not that of its keys" }
    return nil
  }
}
