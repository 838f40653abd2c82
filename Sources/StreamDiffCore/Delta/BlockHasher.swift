/// The average length of blocks.
package enum BlockSize: Int, Sendable {
  case standard = 256
  /// The first of two steps, whose second step signs only the changed regions as `fine` blocks.
  case coarse = 1024
  case fine = 128
}

/// Cuts a value into content-defined blocks, and hashes them.
///
/// For the size n, a block ends where the gear hash of `FastCDC` is below 2⁶⁴ / (3n / 4), after n / 4 bytes at least and 4n at most.
/// Its hash is the first bytes of `SHA-256(salt u64 LE | block)`. Both sides of a session must use the same rule.
struct BlockHasher: ~Copyable {
  private let size: Int
  private let salt: [UInt8]
  private var sha = SHA256()

  init(salt: UInt64, size: BlockSize) {
    self.salt = [UInt8](littleEndian: salt)
    self.size = size.rawValue
  }

  /// - Parameter hashBytes: 1 to 8.
  mutating func blocks(of value: RawSpan, hashBytes: Int) -> [(range: Range<Int>, hash: UInt64)] {
    var blocks: [(range: Range<Int>, hash: UInt64)] = []
    var start = 0
    while start < value.byteCount {
      let end = start + Self.cut(value.extracting(droppingFirst: start), size: size)
      sha.update(salt)
      sha.update(value.extracting(start..<end))
      blocks.append(
        (start..<end, sha.finish().leadingWord.byteSwapped & (UInt64.max >> (64 - 8 * hashBytes))))
      start = end
    }
    return blocks
  }

  /// The length of the first block.
  private static func cut(_ bytes: RawSpan, size: Int) -> Int {
    let minimum = size / 4
    let end = min(bytes.byteCount, 4 * size)
    let threshold = UInt64.max / UInt64(size - minimum)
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
