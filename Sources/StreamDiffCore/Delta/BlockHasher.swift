/// Cuts a value into content-defined blocks of about 256 bytes, and hashes them.
///
/// A block ends where the gear hash of `FastCDC` is below 2⁶⁴ / 192, after 64 bytes at least and 1024 at most.
/// Its hash is the first bytes of `SHA-256(salt u64 LE | block)`. Both sides of a session must use the same rule.
struct BlockHasher: ~Copyable {
  private static let sizes = 64...1024
  private static let threshold = UInt64.max / 192

  private let salt: [UInt8]
  private var sha = SHA256()

  init(salt: UInt64) { self.salt = [UInt8](littleEndian: salt) }

  /// - Parameter hashBytes: 1 to 8.
  mutating func blocks(of value: RawSpan, hashBytes: Int) -> [(range: Range<Int>, hash: UInt64)] {
    var blocks: [(range: Range<Int>, hash: UInt64)] = []
    var start = 0
    while start < value.byteCount {
      let end = start + Self.cut(value.extracting(droppingFirst: start))
      sha.update(salt)
      sha.update(value.extracting(start..<end))
      blocks.append(
        (start..<end, sha.finish().leadingWord.byteSwapped & (UInt64.max >> (64 - 8 * hashBytes))))
      start = end
    }
    return blocks
  }

  /// The length of the first block.
  private static func cut(_ bytes: RawSpan) -> Int {
    let minimum = sizes.lowerBound
    let end = min(bytes.byteCount, sizes.upperBound)
    let threshold = threshold
    return unsafe bytes.withUnsafeBytes { bytes in
      unsafe FastCDC.gear.withUnsafeBufferPointer { gear in
        var hash: UInt64 = 0
        var offset = 0
        while offset < end {
          hash = unsafe hash &* 2 &+ gear[Int(bytes[offset])]
          offset += 1
          if hash < threshold, offset >= minimum { return offset }
        }
        return end
      }
    }
  }
}
