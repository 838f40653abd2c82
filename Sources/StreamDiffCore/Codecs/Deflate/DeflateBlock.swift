/// Translates the symbols of one deflate block into byte-aligned tokens, and back. Matches stay matches, so neither direction
/// needs the bytes that the block stands for, nor any earlier block.
///
///     0x00 to 0x7F | literals               this number of literals, plus one
///     0x80 to 0xFC | distance u16 BE        a match of 3 to 127 bytes; the distance is written minus one
///     0xFD | length - 128 | distance        a longer match. The length 259 stands for 258 in its second coding
///     0xFE                                  the end of the block
///     0xFF                                  the block breaks off
enum DeflateBlock {
  private enum Token {
    static let shortMatch: Int = 0x80
    static let longMatch: Int = 0xFD
    static let end: Int = 0xFE
    static let cut: Int = 0xFF
  }

  private typealias Tables = (symbols: HuffmanTable, distances: HuffmanTable)

  /// The lengths that fit the first byte of a token. Here and below, lengths are counted from deflate's minimum of 3.
  private static let shortLengths: Int = Token.longMatch - Token.shortMatch
  /// The longest match has a symbol of its own. The symbol before that can express it too, which counts as one more.
  private static let longestLength: Int = 255
  private static let lastLengthSymbol: Int = 28
  private static let fixedTables: Tables = tables(for: DeflateHeader.fixedCodes)

  private static func tables(for codes: DeflateHeader.Codes) -> Tables {
    (HuffmanTable(codes.symbols), HuffmanTable(codes.distances))
  }

  /// Appends the tokens of a block. It stops at an invalid symbol, at the end of the input, and when `tokens` reaches `limit`.
  /// - Returns: the bit after the last symbol that it has read, and whether that has ended the block.
  static func read(_ input: Span<UInt8>, after header: DeflateHeader, into tokens: inout [UInt8], limit: Int)
    -> (end: Int, isComplete: Bool)
  {
    guard let codes = header.codes else { return (header.end, true) }
    let (symbols, distances) = header.kind == .fixed ? fixedTables : tables(for: codes)
    let inputBits = 8 * input.count
    var offset = header.end
    var literals = 0
    while tokens.count < limit {
      var bits = input.bits(at: offset)
      let (symbol, length) = symbols.decode(bits)
      guard length > 0, offset + length <= inputBits else { break }
      if symbol < DeflateHeader.endOfBlock {
        if literals == 0 { tokens.append(0) } else { tokens[tokens.count - literals - 1] = UInt8(literals) }
        tokens.append(UInt8(symbol))
        literals = (literals + 1) % Token.shortMatch
        offset += length
        continue
      }
      guard symbol > DeflateHeader.endOfBlock else {
        tokens.append(UInt8(Token.end))
        return (offset + length, true)
      }
      bits &>>= length
      guard let match = match(symbol - DeflateHeader.endOfBlock - 1, bits, distances),
        offset + length + match.bits <= inputBits
      else { break }
      tokens.append(UInt8(Token.shortMatch + min(match.length, shortLengths)))
      if match.length >= shortLengths { tokens.append(UInt8(match.length - shortLengths)) }
      tokens.append(UInt8(match.distance >> 8))
      tokens.append(UInt8(match.distance & 0xFF))
      literals = 0
      offset += length + match.bits
    }
    tokens.append(UInt8(Token.cut))
    return (offset, false)
  }

  /// Reads the bits that follow the symbol of a length.
  @inline(__always)
  private static func match(_ symbol: Int, _ bits: Int, _ distances: HuffmanTable)
    -> (length: Int, distance: Int, bits: Int)?
  {
    var length = (value: longestLength, extraBits: 0)
    if symbol < lastLengthSymbol {
      length = number(of: symbol, precision: 2, bits)
      if length.value == longestLength { length.value += 1 }
    }
    let word = distances.decode(bits &>> length.extraBits)
    guard symbol <= lastLengthSymbol, word.length > 0, word.symbol < 30 else { return nil }
    let used = length.extraBits &+ word.length
    let distance = number(of: word.symbol, precision: 1, bits &>> used)
    return (length.value, distance.value, used &+ distance.extraBits)
  }

  /// Deflate writes lengths and distances like floating-point numbers: the symbol has the exponent and `precision` leading
  /// bits, and the other bits follow it.
  @inline(__always)
  private static func number(of symbol: Int, precision: Int, _ bits: Int) -> (value: Int, extraBits: Int) {
    let extraBits = max(0, symbol &>> precision &- 1)
    return ((symbol &- extraBits &<< precision) &<< extraBits | bits.lowest(extraBits), extraBits)
  }

  /// The inverse of `number`.
  @inline(__always)
  private static func symbol(of value: Int, precision: Int) -> (symbol: Int, extraBits: Int) {
    let extraBits = max(0, Int.bitWidth &- value.leadingZeroBitCount &- 1 &- precision)
    return (extraBits &<< precision &+ value &>> extraBits, extraBits)
  }

  /// Writes the symbols for the tokens of one block. The tokens may be hostile: each of their bytes yields at most two.
  /// - Returns: the offset after those tokens; `nil` if they are invalid, or need a symbol that the codes lack.
  static func write(
    _ tokens: Span<UInt8>, from start: Int, with codes: DeflateHeader.Codes, to output: inout BitWriter
  )
    -> Int?
  {
    var offset = start
    while offset < tokens.count {
      let token = Int(tokens[offset])
      offset += 1
      if token < Token.shortMatch {
        guard offset + token < tokens.count else { return nil }
        for index in offset..<offset + token + 1 {
          guard output.append(Int(tokens[index]), of: codes.symbols) else { return nil }
        }
        offset += token + 1
      } else if token <= Token.longMatch {
        let isLong = token == Token.longMatch
        let end = offset + (isLong ? 3 : 2)
        guard end <= tokens.count else { return nil }
        let length = token - Token.shortMatch + (isLong ? Int(tokens[offset]) : 0)
        let distance = Int(tokens[end - 2]) << 8 | Int(tokens[end - 1])
        guard writeMatch(length, distance, with: codes, to: &output) else { return nil }
        offset = end
      } else {
        return token == Token.cut || output.append(DeflateHeader.endOfBlock, of: codes.symbols) ? offset : nil
      }
    }
    return nil
  }

  @inline(__always)
  private static func writeMatch(
    _ length: Int, _ distance: Int, with codes: DeflateHeader.Codes, to output: inout BitWriter
  ) -> Bool {
    guard length <= longestLength + 1, distance < 1 << 15 else { return false }
    let value = min(length, longestLength)
    let first =
      length == longestLength ? (symbol: lastLengthSymbol, extraBits: 0) : symbol(of: value, precision: 2)
    let second = symbol(of: distance, precision: 1)
    return output.append(
      DeflateHeader.endOfBlock + 1 + first.symbol, of: codes.symbols, extraBits: first.extraBits, from: value)
      && output.append(second.symbol, of: codes.distances, extraBits: second.extraBits, from: distance)
  }
}

extension BitWriter {
  /// Appends the word of a symbol, and then the lowest bits of a value.
  /// - Returns: whether the code has the symbol.
  @inline(__always)
  fileprivate mutating func append(
    _ symbol: Int, of code: HuffmanCode, extraBits: Int = 0, from value: Int = 0
  ) -> Bool {
    guard symbol < code.words.count else { return false }
    let word = Int(code.words[symbol])
    append(word >> 4 | value.lowest(extraBits) &<< (word & 15), count: word & 15 &+ extraBits)
    return word != 0
  }
}
