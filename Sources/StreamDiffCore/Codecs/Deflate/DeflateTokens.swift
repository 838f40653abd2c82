/// Bytes in which the Huffman coding of deflate streams is undone. `restore` turns them back, bit for bit, whichever
/// compressor made the streams. A small edit shifts all later bits of a stream, but changes few of its tokens.
///
///     text    = plain | for each stretch of Huffman blocks: stretch | plain
///     plain   = length varint | bytes as they are
///     stretch = number of bits before it in its first byte | those bits | blocks | 0 | the bits after it in its last byte
///     block   = the bits of its header, padded with zeros | `DeflateBlock`
///
/// Stored blocks stay plain, and so do invalid bits, and blocks whose tokens exceed four times their size by over 4 KiB.
/// The input may be hostile: time and memory are linear in its size.
package struct DeflateTokens: Sendable {
  struct Block: Sendable {
    /// Its bits in the input.
    let bits: Range<Int>
    /// Its bytes in the text.
    let tokens: Range<Int>
  }

  /// The blocks that an encoder notes. Only tiny blocks are more numerous.
  private static let notedBlocks: Int = 1 << 16

  package var text: [UInt8] { output.bytes }
  /// The bit offsets at which a stream was entered without a header before it.
  private(set) var entries: [Int] = []
  private(set) var blocks: [Block] = []
  private var output: BitWriter = BitWriter()
  /// The tokens of the block that was read last.
  private var symbols: [UInt8] = []
  /// The bytes of the input that the text covers so far.
  private var covered: Int = 0
  /// The size of the text from which everything stays plain. Real streams grow by about half.
  private let limit: Int

  /// The size of the longest text for an input of this size.
  static func maximumBytes(for inputBytes: Int) -> Int { 4 * inputBytes + (65 << 10) }

  /// The encoder's side, which searches for blocks where no header shows one.
  /// - Parameters:
  ///   - runs: ascending ranges of the input. Each is a contiguous part of a file with deflate streams.
  ///   - firstEntry: the bit offset of a block in the first byte of the first run.
  package init(searching input: [UInt8], runs: [Range<Int>], firstEntry: Int? = nil) {
    var search = BlockSearch()
    var known = firstEntry
    self.init(input, runs: runs) { gap, run in known.take() ?? search.firstBlock(in: gap, of: run, input.span)
    }
  }

  /// The decoder's side, which repeats what the encoder did.
  init(_ input: [UInt8], runs: [Range<Int>], entries: [Int]) {
    var rest = entries[...]
    self.init(input, runs: runs) { gap, _ in
      rest.first.map { gap.contains($0 / 8) } == true ? rest.popFirst() : nil
    }
  }

  /// - Parameter entry: finds a block in the bytes before the next header.
  private init(_ input: [UInt8], runs: [Range<Int>], entry: (_ gap: Range<Int>, _ run: Range<Int>) -> Int?) {
    limit = 3 * input.count + (64 << 10)
    output.bytes.reserveCapacity(input.count + runs.reduce(0) { $0 + $1.count } / 4 * 3)
    for run in runs {
      let bytes = input[..<run.upperBound]
      var position = run.lowerBound
      var header = DeflateContainer.nextStream(in: bytes.span, from: position)
      while position < run.upperBound, output.bytes.count < limit {
        if let passed = header, passed.lowerBound < position {
          header = DeflateContainer.nextStream(in: bytes.span, from: position)
        }
        let gap = position..<(header?.lowerBound ?? run.upperBound)
        let entered = entries.count < DeflateFrame.maximumRuns ? entry(gap, run) : nil
        guard let start = entered ?? header.map({ 8 * $0.upperBound }) else { break }
        if let entered { entries.append(entered) }
        position = max(start / 8 + 1, (appendStream(of: bytes, from: start) + 7) / 8)
      }
    }
    appendPlain(input[covered...])
  }

  /// - Returns: the bit at which the stream has ended, or broken off.
  private mutating func appendStream(of input: ArraySlice<UInt8>, from start: Int) -> Int {
    var offset = start
    var isInStretch = false
    while output.bytes.count < limit, let header = DeflateHeader(input.span, at: offset) {
      symbols.removeAll(keepingCapacity: true)
      let block = DeflateBlock.read(
        input.span, after: header, into: &symbols, limit: limit - output.bytes.count)
      // The blocks of a long run of zeros would use up the limit, and they compress well as they are.
      let isCoded = header.kind != .stored && symbols.count <= (block.end - offset) / 2 + 4096
      if isCoded, !isInStretch { beginStretch(of: input, at: offset) }
      if !isCoded, isInStretch { endStretch(of: input, at: offset) }
      isInStretch = isCoded
      if isCoded { appendBlock(offset..<block.end, of: input.span, header) }
      offset = block.end
      if header.isFinal || !block.isComplete { break }
    }
    if isInStretch { endStretch(of: input, at: offset) }
    return offset
  }

  private mutating func appendBlock(_ bits: Range<Int>, of input: Span<UInt8>, _ header: DeflateHeader) {
    let first = output.bytes.count
    output.append(bits: bits.lowerBound..<header.end, of: input)
    output.align()
    output.bytes += symbols
    if blocks.count < Self.notedBlocks {
      blocks.append(Block(bits: bits, tokens: first..<output.bytes.count))
    }
  }

  private mutating func beginStretch(of input: ArraySlice<UInt8>, at offset: Int) {
    appendPlain(input[covered..<offset / 8])
    output.bytes += [UInt8(offset % 8), UInt8(Int(input[offset / 8]).lowest(offset % 8))]
  }

  private mutating func endStretch(of input: ArraySlice<UInt8>, at offset: Int) {
    output.bytes += [0, UInt8(input.span.bits(at: offset).lowest(-offset & 7))]
    covered = (offset + 7) / 8
  }

  private mutating func appendPlain(_ bytes: ArraySlice<UInt8>) {
    Varint.append(bytes.count, to: &output.bytes)
    output.bytes += bytes
  }

  /// Turns a text back into the bytes from which it was made. The text may be hostile.
  /// - Returns: `nil` unless the text is valid, and stands for exactly `byteCount` bytes.
  package static func restore(_ text: [UInt8], byteCount: Int) -> [UInt8]? {
    var output = BitWriter()
    output.bytes.reserveCapacity(byteCount)
    var offset = 0
    while case .value(let length, let start) = Varint.read(text.span, at: offset),
      length <= text.count - start
    {
      output.bytes += text[start..<start + length]
      if start + length == text.count { return output.bytes.count == byteCount ? output.bytes : nil }
      guard let end = restoreStretch(text.span, at: start + length, to: &output, limit: byteCount) else {
        break
      }
      offset = end
    }
    return nil
  }

  /// - Returns: the offset after the stretch; `nil` if it is invalid.
  private static func restoreStretch(
    _ text: Span<UInt8>, at start: Int, to output: inout BitWriter, limit: Int
  ) -> Int? {
    var offset = start + 2
    guard offset < text.count, text[start] < 8 else { return nil }
    output.append(Int(text[start + 1]).lowest(Int(text[start])), count: Int(text[start]))
    while offset + 2 <= text.count, output.bytes.count <= limit {
      guard text[offset] != 0 else {
        output.align(padding: Int(text[offset + 1]))
        return offset + 2
      }
      guard let header = DeflateHeader(text, at: 8 * offset), let codes = header.codes else { return nil }
      output.append(bits: 8 * offset..<header.end, of: text)
      guard let end = DeflateBlock.write(text, from: (header.end + 7) / 8, with: codes, to: &output) else {
        return nil
      }
      offset = end
    }
    return nil
  }
}
