import CXXHash

/// The average length of blocks.
package enum BlockSize: Int, Sendable {
  case standard = 256
  /// The first of two steps, whose second step signs only the changed regions as `fine` blocks.
  case coarse = 1024
  case fine = 128
}

/// The function whose lowest bytes sign a block. It need not be secure, because a SHA-256 verifies each rebuilt group.
package enum BlockHash: Sendable {
  /// The first bytes of `SHA-256(salt u64 LE | block)`, as a little-endian number. Senders may ask for it.
  case sha256
  /// The 64 bits of XXH3, with the salt as its seed.
  case xxh3
}

/// Cuts a value into content-defined blocks, and hashes them.
///
/// For the size n, a block ends where the gear hash of `FastCDC` is below 2⁶⁴ / (3n / 4), after n / 4 bytes at least and 4n at most.
/// Both sides of a session must use the same rule.
struct BlockHasher {
  /// Blocks that are copied behind their salt and hashed together.
  private static let batchBlocks = 256

  private let size: Int
  private let salt: UInt64
  private let hash: BlockHash

  init(salt: UInt64, size: BlockSize, hash: BlockHash) {
    self.salt = salt
    self.size = size.rawValue
    self.hash = hash
  }

  /// - Parameter hashBytes: 1 to 8.
  func blocks(of value: RawSpan, hashBytes: Int) -> [(range: Range<Int>, hash: UInt64)] {
    let ranges = cut(value)
    let hashes =
      switch hash {
      case .sha256: sha256(of: value, in: ranges)
      case .xxh3: xxh3(of: value, in: ranges)
      }
    let mask = UInt64.max >> (64 - 8 * hashBytes)
    return ranges.indices.map { (ranges[$0], hashes[$0] & mask) }
  }

  private func xxh3(of value: RawSpan, in ranges: [Range<Int>]) -> [UInt64] {
    let seed = salt
    return unsafe value.withUnsafeBytes { bytes in
      ranges.map {
        unsafe XXH3_64bits_withSeed(bytes.baseAddress?.advanced(by: $0.lowerBound), $0.count, seed)
      }
    }
  }

  private func sha256(of value: RawSpan, in ranges: [Range<Int>]) -> [UInt64] {
    let salt = [UInt8](littleEndian: salt)
    var hashes: [UInt64] = []
    var salted: [UInt8] = []
    salted.reserveCapacity(2 * min(Self.batchBlocks, ranges.count) * size)
    for first in stride(from: 0, to: ranges.count, by: Self.batchBlocks) {
      var inputs: [Range<Int>] = []
      salted.removeAll(keepingCapacity: true)
      for range in ranges[first...].prefix(Self.batchBlocks) {
        inputs.append(salted.count..<salted.count + salt.count + range.count)
        salted += salt
        unsafe value.extracting(range).withUnsafeBytes { unsafe salted.append(contentsOf: $0) }
      }
      hashes += unsafe SHA256.digests(of: salted.span.bytes, in: inputs).map(\.leadingWord.byteSwapped)
    }
    return hashes
  }

  private func cut(_ value: RawSpan) -> [Range<Int>] {
    let threshold = UInt64.max / UInt64(size - size / 4)
    var ranges: [Range<Int>] = []
    ranges.reserveCapacity(2 * value.byteCount / size + 1)
    unsafe value.withUnsafeBytes { bytes in
      unsafe FastCDC.gear.withUnsafeBufferPointer { gear in
        var start = 0
        while start < bytes.count {
          let end = unsafe endOfBlock(at: start, in: bytes, below: threshold, gear: gear)
          ranges.append(start..<end)
          start = end
        }
      }
    }
    return ranges
  }

  private func endOfBlock(
    at start: Int, in bytes: UnsafeRawBufferPointer, below threshold: UInt64,
    gear: UnsafeBufferPointer<UInt64>
  ) -> Int {
    let earliest = start + size / 4
    let latest = min(bytes.count, start + 4 * size)
    guard earliest < latest else { return latest }
    var hash: UInt64 = 0
    // Only the last 64 bytes count in the hash.
    var offset = max(start, earliest - 64)
    @inline(__always) func endsAfterNextByte() -> Bool {
      hash = unsafe hash &* 2 &+ gear[Int(bytes[offset])]
      offset &+= 1
      return _slowPath(hash < threshold)
    }
    while offset < earliest - 1 { _ = endsAfterNextByte() }
    // Four steps for each test of the bound take half the time.
    while offset &+ 4 <= latest {
      if endsAfterNextByte() || endsAfterNextByte() || endsAfterNextByte() || endsAfterNextByte() {
        return offset
      }
    }
    while offset < latest, !endsAfterNextByte() {}
    return offset
  }
}
