import StreamDiffCore

/// Arrays of little-endian numbers that change as the weights of a model do.
struct GeneratedNumbers {
  var random: SplitMix64

  init(seed: UInt64) { random = SplitMix64(seed: seed) }

  /// Random bytes, of which the highest of each number has a sign and one of four exponents.
  mutating func array(bytes: Int, width: Int = 2) -> [UInt8] {
    var array: [UInt8] = []
    while array.count < bytes { array.append(littleEndian: random.next()) }
    array.removeLast(array.count - bytes)
    for offset in stride(from: width - 1, to: bytes, by: width) {
      array[offset] = array[offset] & 0x83 | 0x3c
    }
    return array
  }

  /// Adds a difference of this many bits to every number.
  mutating func tuned(_ array: [UInt8], width: Int = 2, bits: Int) -> [UInt8] {
    var array = array
    var offset = 0
    while offset + width <= array.count {
      var carry = Int(random.next() % (1 << UInt64(bits))) - 1 << (bits - 1)
      repeat {
        carry += Int(array[offset])
        array[offset] = UInt8(truncatingIfNeeded: carry)
        carry >>= 8
        offset += 1
      } while offset % width > 0
    }
    return array
  }

  /// Changes the lowest bit of one byte in 200.
  mutating func stepped(_ array: [UInt8]) -> [UInt8] {
    var array = array
    for start in stride(from: 0, through: array.count - 200, by: 200) {
      array[start + 2 * Int(random.next() % 100)] ^= 1
    }
    return array
  }
}
