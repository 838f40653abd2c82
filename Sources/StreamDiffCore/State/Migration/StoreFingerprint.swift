/// A checksum of a store's entries, with which a new leader tells values that the group wrote from direct writes.
///
/// Keys fall into buckets, and each bucket has the XOR of its entries' digests. A leader records the fingerprint before it
/// sends a batch, and leaves out the entries that the batch adds or replaces. The fingerprint therefore holds whichever
/// part of the batch is applied. It detects accidents, and is no defence against a writer who constructs a collision.
///
/// A store expires keys while no leader watches. So an entry whose deadline is at most the `horizon` falls into a bucket for
/// the second of that deadline. Until the horizon, expiry then changes only the buckets of seconds that have begun.
package struct StoreFingerprint: Hashable, Sendable {
  package typealias Deadlines = (old: KeyDeadline?, new: KeyDeadline?)

  private static let bucketCount = 256
  /// The distance of a new horizon, which also bounds the number of buckets for seconds.
  private static let foresight = Duration.seconds(300)
  /// Begins the encoding of a fingerprint that has a horizon.
  private static let horizonTag: UInt8 = 1

  private var buckets = [UInt64](repeating: 0, count: bucketCount)
  /// By Unix second, without those that are zero.
  private var seconds: [UInt64: UInt64] = [:]
  private var ignored: Set<UInt64> = []
  package private(set) var horizon: KeyDeadline?

  package init() {}

  /// The fingerprint of an empty store that leaves out the same entries as `recorded`.
  package init(toCompareWith recorded: Self) { (ignored, horizon) = (recorded.ignored, recorded.horizon) }

  /// Accounts for the change of one key.
  /// - Parameters:
  ///   - old: the digest of its entry so far; `nil` if it had none.
  ///   - new: the digest of its entry from now on.
  package mutating func replace(
    _ old: Digest?, with new: Digest?, for key: [UInt8], deadlines: Deadlines = (nil, nil)
  ) {
    for (digest, deadline) in [(old, deadlines.old), (new, deadlines.new)] {
      guard let word = Self.word(digest, deadline), !ignored.contains(word) else { continue }
      if let second = second(of: deadline) {
        flip(word, in: second)
      } else {
        buckets[Self.bucket(of: key)] ^= word
      }
    }
  }

  /// Leaves out both sides of a write that may or may not be applied.
  package mutating func allow(
    replacing old: Digest?, with new: Digest?, for key: [UInt8], deadlines: Deadlines = (nil, nil)
  ) {
    replace(old, with: nil, for: key, deadlines: deadlines)
    ignored.formUnion([Self.word(old, deadlines.old), Self.word(new, deadlines.new)].compactMap { $0 })
  }

  /// Whether both fingerprints have the same entries in the key's bucket. A key that expires in the present second of
  /// the store's clock cannot be judged, and counts as agreeing.
  package func agrees(
    with other: Self, on key: [UInt8], deadline: KeyDeadline? = nil, storeTime: KeyDeadline? = nil
  ) -> Bool {
    guard let second = second(of: deadline) else {
      let bucket = Self.bucket(of: key)
      return buckets[bucket] == other.buckets[bucket]
    }
    return seconds[second] == other.seconds[second] || storeTime.map { second <= $0.second } ?? false
  }

  /// Moves the horizon if half of its distance is used up, or if the store's clock has gone back.
  /// - Returns: the deadlines that it has passed over. The caller must `refile` each entry that has one of them.
  package mutating func moveHorizon(for storeTime: KeyDeadline) -> ClosedRange<KeyDeadline>? {
    if let horizon, Self.foresight / 2...Self.foresight * 3 / 2 ~= horizon - storeTime { return nil }
    let new = storeTime + Self.foresight
    guard let old = exchange(&horizon, with: new) else { return KeyDeadline(clamping: 0)...new }
    return old == new ? nil : min(old, new) + .milliseconds(1)...max(old, new)
  }

  /// Moves an entry between the bucket of its key and that of its deadline.
  package mutating func refile(_ digest: Digest, for key: [UInt8], deadline: KeyDeadline) {
    guard let word = Self.word(digest, deadline), !ignored.contains(word) else { return }
    buckets[Self.bucket(of: key)] ^= word
    flip(word, in: deadline.second)
  }

  private mutating func flip(_ word: UInt64, in second: UInt64) {
    let sum = seconds[second, default: 0] ^ word
    seconds[second] = sum == 0 ? nil : sum
  }

  private func second(of deadline: KeyDeadline?) -> UInt64? {
    deadline.isDue(at: horizon) ? deadline?.second : nil
  }

  private static func bucket(of key: [UInt8]) -> Int { Int(CRC32C(key).rawValue % UInt32(bucketCount)) }

  /// The deadline is hashed with the digest, so that equal changes of two keys' deadlines do not cancel out.
  private static func word(_ digest: Digest?, _ deadline: KeyDeadline?) -> UInt64? {
    guard let digest else { return nil }
    let bytes = deadline.map { SHA256.digest(digest.bytes + $0.bytes).bytes } ?? digest.bytes
    return bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
  }
}

/// The buckets, then the ignored entries in ascending order, each as u64 LE. With a horizon, this precedes them and makes
/// the length odd:
///
///     1 u8 | horizon u64 | count u64 | for each second, in ascending order: second u64, bucket u64
extension StoreFingerprint {
  package func encode() -> [UInt8] {
    var bytes: [UInt8] = []
    var words: [UInt64] = []
    if let horizon {
      bytes.append(Self.horizonTag)
      words = [horizon.unixMilliseconds, UInt64(seconds.count)]
      for (second, sum) in seconds.sorted(by: { $0.key < $1.key }) { words += [second, sum] }
    }
    for word in words + buckets + ignored.sorted() { bytes.append(littleEndian: word) }
    return bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    if !bytes.count.isMultiple(of: 2) {
      guard reader.u8() == Self.horizonTag, let time = reader.u64(), let count = reader.u64() else {
        return nil
      }
      horizon = KeyDeadline(unixMilliseconds: time)
      for _ in 0..<count {
        guard let second = reader.u64(), let sum = reader.u64() else { return nil }
        flip(sum, in: second)
      }
    }
    var words: [UInt64] = []
    while let word = reader.u64() { words.append(word) }
    guard words.count >= Self.bucketCount else { return nil }
    buckets = Array(words.prefix(Self.bucketCount))
    ignored = Set(words.dropFirst(Self.bucketCount))
    guard encode() == bytes else { return nil }
  }
}

extension KeyDeadline {
  fileprivate var second: UInt64 { unixMilliseconds / 1000 }
}
