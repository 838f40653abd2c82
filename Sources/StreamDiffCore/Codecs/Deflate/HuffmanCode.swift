/// A canonical Huffman code of deflate (RFC 1951, section 3.2.2). It may leave bit patterns unused.
struct HuffmanCode: Sendable {
  static let longest: Int = 15

  /// For each symbol, its bits in stream order times 16, plus their number. An unused symbol has 0.
  let words: [UInt32]
  /// Whether every bit pattern starts with a code word.
  let isComplete: Bool

  /// - Parameter lengths: the length of each symbol's word, at most `longest`.
  /// - Returns: `nil` if there are not enough bit patterns for these lengths.
  init?(lengths: ArraySlice<UInt8>) {
    // Words are counted in units of the longest pattern, with their first bit highest.
    var starts = [Int](repeating: 0, count: Self.longest + 2)
    for length in lengths where length > 0 { starts[Int(length) + 1] += 1 &<< (Self.longest - Int(length)) }
    for length in 1...Self.longest { starts[length + 1] += starts[length] }
    guard starts[Self.longest + 1] <= 1 << Self.longest else { return nil }
    isComplete = starts[Self.longest + 1] == 1 << Self.longest
    words = lengths.map { length in
      guard length > 0 else { return 0 }
      defer { starts[Int(length)] += 1 &<< (Self.longest - Int(length)) }
      return Self.reversed(UInt32(starts[Int(length)])) << 4 | UInt32(length)
    }
  }

  /// Reverses the order of the lowest 15 bits.
  private static func reversed(_ pattern: UInt32) -> UInt32 {
    var bits = UInt16(pattern).byteSwapped
    bits = (bits & 0x0F0F) << 4 | (bits >> 4) & 0x0F0F
    bits = (bits & 0x3333) << 2 | (bits >> 2) & 0x3333
    bits = (bits & 0x5555) << 1 | (bits >> 1) & 0x5555
    return UInt32(bits >> 1)
  }
}

/// Decodes a `HuffmanCode`. It has two levels, so that a short block with long words cannot demand a large table.
struct HuffmanTable: Sendable {
  private static let mostFirstBits: Int = 10
  private static let secondBits: Int = HuffmanCode.longest - mostFirstBits

  /// A symbol times 16 plus its length, or the offset of a second table times 16, or 0 for an unused pattern.
  private var entries: [UInt32]
  private let mask: Int

  init(_ code: HuffmanCode) {
    let size = 1 << min(Self.mostFirstBits, Int(code.words.reduce(0) { max($0, $1 & 15) }))
    mask = size - 1
    entries = Array(repeating: 0, count: size)
    for (symbol, word) in code.words.enumerated() where word != 0 {
      let length = Int(word & 15)
      let bits = Int(word >> 4)
      var slots = stride(from: bits, to: size, by: 1 &<< length)
      if length > Self.mostFirstBits {
        let table = secondTable(at: bits & mask)
        slots = stride(
          from: table + bits >> Self.mostFirstBits, to: table + 1 << Self.secondBits,
          by: 1 &<< (length - Self.mostFirstBits))
      }
      for slot in slots { entries[slot] = UInt32(symbol << 4 | length) }
    }
  }

  private mutating func secondTable(at slot: Int) -> Int {
    if entries[slot] == 0 {
      entries[slot] = UInt32(entries.count << 4)
      entries += repeatElement(0, count: 1 << Self.secondBits)
    }
    return Int(entries[slot] >> 4)
  }

  /// The symbol with which these bits start. Its length is 0 if they start with no word.
  @inline(__always)
  func decode(_ bits: Int) -> (symbol: Int, length: Int) {
    var entry = Int(entries[bits & mask])
    if entry & 15 == 0, entry != 0 {
      entry = Int(entries[entry >> 4 + (bits >> Self.mostFirstBits).lowest(Self.secondBits)])
    }
    return (entry >> 4, entry & 15)
  }
}
