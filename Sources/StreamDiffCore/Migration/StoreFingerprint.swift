/// A checksum of a store's entries, with which a new leader tells values that the group wrote from direct writes.
///
/// Keys fall into buckets, and each bucket has the XOR of its entries' digests. A leader records the fingerprint before it
/// sends a batch, and leaves out the entries that the batch adds or replaces. The fingerprint therefore holds whichever
/// part of the batch is applied. It detects accidents, and is no defence against a writer who constructs a collision.
package struct StoreFingerprint: Hashable, Sendable {
  private static let bucketCount = 256

  private var buckets = [UInt64](repeating: 0, count: bucketCount)
  private var ignored: Set<UInt64> = []

  package init() {}

  /// The fingerprint of an empty store that leaves out the same entries as `recorded`.
  package init(toCompareWith recorded: Self) { ignored = recorded.ignored }

  /// Accounts for the change of one key.
  /// - Parameters:
  ///   - old: the digest of its entry so far; `nil` if it had none.
  ///   - new: the digest of its entry from now on.
  package mutating func replace(_ old: Digest?, with new: Digest?, for key: [UInt8]) {
    for word in Self.words(old, new) where !ignored.contains(word) { buckets[Self.bucket(of: key)] ^= word }
  }

  /// Leaves out both sides of a write that may or may not be applied.
  package mutating func allow(replacing old: Digest?, with new: Digest?, for key: [UInt8]) {
    replace(old, with: nil, for: key)
    ignored.formUnion(Self.words(old, new))
  }

  /// Whether both fingerprints have the same entries in the key's bucket.
  package func agrees(with other: Self, on key: [UInt8]) -> Bool {
    let bucket = Self.bucket(of: key)
    return buckets[bucket] == other.buckets[bucket]
  }

  private static func bucket(of key: [UInt8]) -> Int { Int(CRC32C(key).rawValue % UInt32(bucketCount)) }

  private static func words(_ old: Digest?, _ new: Digest?) -> [UInt64] {
    [old, new].compactMap { $0?.bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) } }
  }
}

/// The buckets, then the ignored entries in ascending order, each as u64 LE.
extension StoreFingerprint {
  package func encode() -> [UInt8] {
    var bytes: [UInt8] = []
    for word in buckets + ignored.sorted() { bytes.append(littleEndian: word) }
    return bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    var words: [UInt64] = []
    while let word = reader.u64() { words.append(word) }
    guard words.count >= Self.bucketCount else { return nil }
    buckets = Array(words.prefix(Self.bucketCount))
    ignored = Set(words.dropFirst(Self.bucketCount))
    guard encode() == bytes else { return nil }
  }
}
