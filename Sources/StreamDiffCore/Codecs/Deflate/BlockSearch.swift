/// Finds the start of a block in the middle of a deflate stream, by trying each bit. A frame therefore needs nothing of the
/// stream before it. A wrong result costs bytes in the patch, but `DeflateTokens` still restores the input.
struct BlockSearch {
  /// Fewer bytes before the next header are most likely the end of a member's only block.
  private static let leastGapBytes: Int = 4 << 10
  /// The bytes of one run that may be searched, besides a sixteenth of its size. Most blocks are far shorter.
  private static let searchedBytes: Int = 256 << 10
  /// More than the trailer of a gzip file or a zip member takes.
  private static let trailerBytes: Int = 32
  /// Parsing a header takes about as long as searching so many bytes.
  private static let headerCost: Int = 16

  private var run: Range<Int> = 0..<0
  private var budget: Int = 0

  /// - Returns: the bit offset of the first block in `gap` that what follows it confirms.
  mutating func firstBlock(in gap: Range<Int>, of run: Range<Int>, _ input: Span<UInt8>) -> Int? {
    if exchange(&self.run, with: run) != run { budget = Self.searchedBytes + run.count / 16 }
    guard gap.count >= Self.leastGapBytes else { return nil }
    let input = input.extracting(first: run.upperBound)
    for byte in gap {
      guard budget > 0 else { break }
      budget -= 1
      for offset in 8 * byte..<8 * byte + 8 where DeflateHeader.mayStart(input, at: offset) {
        if isBlock(input, at: offset, gapEnd: gap.upperBound) { return offset }
      }
    }
    return nil
  }

  private mutating func isBlock(_ input: Span<UInt8>, at offset: Int, gapEnd: Int) -> Bool {
    budget -= Self.headerCost
    guard let header = Self.distinctHeader(input, at: offset) else { return false }
    var tokens: [UInt8] = []
    let block = DeflateBlock.read(input, after: header, into: &tokens, limit: Self.searchedBytes)
    budget -= tokens.count / 16
    if tokens.count >= Self.searchedBytes { return true }
    if header.kind == .dynamic, abs(gapEnd - block.end / 8) <= Self.trailerBytes { return true }
    return block.isComplete && !header.isFinal && Self.distinctHeader(input, at: block.end) != nil
  }

  /// A header that random bits rarely form. A quarter of all offsets would pass for a fixed block.
  private static func distinctHeader(_ input: Span<UInt8>, at offset: Int) -> DeflateHeader? {
    guard let header = DeflateHeader(input, at: offset), header.kind != .fixed else { return nil }
    return header.codes?.symbols.isComplete == false ? nil : header
  }
}
