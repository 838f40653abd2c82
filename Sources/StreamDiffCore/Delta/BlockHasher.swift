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
  /// Blocks that are copied behind their salt and hashed together.
  private static let batchBlocks = 256

  private let size: Int
  private let salt: [UInt8]

  init(salt: UInt64, size: BlockSize) {
    self.salt = [UInt8](littleEndian: salt)
    self.size = size.rawValue
  }

  /// - Parameter hashBytes: 1 to 8.
  mutating func blocks(of value: RawSpan, hashBytes: Int) -> [(range: Range<Int>, hash: UInt64)] {
    var blocks: [(range: Range<Int>, hash: UInt64)] = []
    var salted: [UInt8] = []
    var inputs: [Range<Int>] = []
    let expected = min(Self.batchBlocks, value.byteCount / size + 1)
    salted.reserveCapacity(2 * expected * size)
    inputs.reserveCapacity(2 * expected)
    var start = 0
    while start < value.byteCount {
      let first = blocks.count
      salted.removeAll(keepingCapacity: true)
      inputs.removeAll(keepingCapacity: true)
      while start < value.byteCount, inputs.count < Self.batchBlocks {
        let end = start + Self.cut(value.extracting(droppingFirst: start), size: size)
        inputs.append(salted.count..<salted.count + salt.count + end - start)
        salted += salt
        unsafe value.extracting(start..<end).withUnsafeBytes { unsafe salted.append(contentsOf: $0) }
        blocks.append((start..<end, 0))
        start = end
      }
      for (index, digest) in unsafe SHA256.digests(of: salted.span.bytes, in: inputs).enumerated() {
        blocks[first + index].hash = digest.leadingWord.byteSwapped & (UInt64.max >> (64 - 8 * hashBytes))
      }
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
