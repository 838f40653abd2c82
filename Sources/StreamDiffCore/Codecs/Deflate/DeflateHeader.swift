/// The header of one block of a deflate stream (RFC 1951, section 3.2.3). Offsets count bits.
struct DeflateHeader {
  enum Kind: Int { case stored, fixed, dynamic }

  struct Codes: Sendable {
    /// For literals, the end of the block, and the lengths of matches.
    let symbols: HuffmanCode
    let distances: HuffmanCode
  }

  static let endOfBlock: Int = 256
  static let fixedCodes: Codes = {
    let lengths: [UInt8] = (0..<288).map { (144..<256).contains($0) ? 9 : (256..<280).contains($0) ? 7 : 8 }
    guard let symbols = HuffmanCode(lengths: lengths[...]),
      let distances = HuffmanCode(lengths: ArraySlice(repeating: 5, count: 30))
    else { preconditionFailure("the fixed codes of deflate are valid") }
    return Codes(symbols: symbols, distances: distances)
  }()

  /// The order in which a dynamic header lists the code in which it writes its lengths.
  private static let lengthOrder: [Int] = [16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15]

  let isFinal: Bool
  let kind: Kind
  /// `nil` for a stored block.
  private(set) var codes: Codes?
  /// The offset of the first symbol. For a stored block it is the end of the block, which may lie beyond the input.
  private(set) var end: Int

  /// - Returns: `nil` if the header is invalid or incomplete.
  init?(_ input: Span<UInt8>, at start: Int) {
    let bits = input.bits(at: start)
    guard let kind = Kind(rawValue: (bits >> 1) & 3), start + 3 <= 8 * input.count else { return nil }
    self.kind = kind
    isFinal = bits & 1 == 1
    end = start + 3
    switch kind {
    case .stored:
      guard let blockEnd = Self.endOfStoredBlock(input, at: start) else { return nil }
      end = blockEnd
    case .fixed: codes = Self.fixedCodes
    case .dynamic:
      codes = readCodes(input)
      guard codes != nil, end <= 8 * input.count else { return nil }
    }
  }

  /// Whether a stored block or a usual dynamic one can start here. It allocates nothing, so a search can call it for each bit.
  @inline(__always)
  static func mayStart(_ input: Span<UInt8>, at start: Int) -> Bool {
    let bits = input.bits(at: start)
    if bits & 7 == 0 { return endOfStoredBlock(input, at: start) != nil }
    guard bits & 6 == 4, (bits >> 3) & 31 < 30, (bits >> 8) & 31 < 30 else { return false }
    var lengths = input.bits(at: start + 17).lowest(3 * ((bits >> 13) & 15 + 4))
    var patterns = 0
    for _ in 0..<19 {
      patterns &+= (128 &>> (lengths & 7)) & 127
      lengths &>>= 3
    }
    return patterns == 128
  }

  private static func endOfStoredBlock(_ input: Span<UInt8>, at start: Int) -> Int? {
    let aligned = (start + 10) & ~7
    let sizes = input.bits(at: aligned)
    return (sizes ^ sizes >> 16) & 0xFFFF == 0xFFFF ? aligned + 32 + 8 * (sizes & 0xFFFF) : nil
  }

  private mutating func take(_ count: Int, of input: Span<UInt8>) -> Int {
    defer { end += count }
    return input.bits(at: end).lowest(count)
  }

  private mutating func readCodes(_ input: Span<UInt8>) -> Codes? {
    let symbolCount = 257 + take(5, of: input)
    let total = symbolCount + 1 + take(5, of: input)
    var listed = [UInt8](repeating: 0, count: Self.lengthOrder.count)
    for symbol in Self.lengthOrder.prefix(4 + take(4, of: input)) {
      listed[symbol] = UInt8(take(3, of: input))
    }
    guard let table = HuffmanCode(lengths: listed[...]).map(HuffmanTable.init) else { return nil }
    var lengths: [UInt8] = []
    lengths.reserveCapacity(total)
    while lengths.count < total {
      let (symbol, length) = table.decode(input.bits(at: end))
      guard length > 0 else { return nil }
      end += length
      switch symbol {
      case ..<16: lengths.append(UInt8(symbol))
      case 16:
        guard let last = lengths.last else { return nil }
        lengths += repeatElement(last, count: 3 + take(2, of: input))
      case 17: lengths += repeatElement(0, count: 3 + take(3, of: input))
      default: lengths += repeatElement(0, count: 11 + take(7, of: input))
      }
    }
    guard lengths.count == total, lengths[Self.endOfBlock] > 0,
      let symbols = HuffmanCode(lengths: lengths[..<symbolCount]),
      let distances = HuffmanCode(lengths: lengths[symbolCount...])
    else { return nil }
    return Codes(symbols: symbols, distances: distances)
  }
}
