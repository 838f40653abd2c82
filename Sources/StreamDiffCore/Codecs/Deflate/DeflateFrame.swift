/// Compresses data with deflate streams against a prefix with such streams, by compressing the `DeflateTokens` of the one
/// against those of the other. Numbers are varints, and `Formats.md` has the details:
///
///     0xDD | runs of the prefix | entries of the prefix | lead bytes | bytes of the data's text | `DenseCodec` frame
///
/// A frame has no checksum, so the caller must verify the result. Calls block.
package enum DeflateFrame {
  /// The data of one frame, ready to be compressed against any prefix.
  package struct Content: Sendable {
    /// The bytes of the data that are Huffman blocks.
    package let codedBytes: Int
    let isMostlyCoded: Bool
    fileprivate let text: [UInt8]
    fileprivate let leadBytes: Int
    fileprivate let fingerprints: [UInt64]

    /// - Parameters:
    ///   - runs: ascending ranges of the data. Each is a contiguous part of a file with deflate streams.
    ///   - preceding: the bytes of the first run's file before it, if that run starts the data. They have the header of the block
    ///     in which the data starts.
    ///   - equalBytes: the size of the members that the runs leave out because the prefix has them.
    /// - Returns: `nil` if the data has no block, or its tokens do not restore it.
    package init?(_ data: [UInt8], runs: [Range<Int>], preceding: [UInt8] = [], equalBytes: Int = 0) {
      var input = data
      var runs = runs
      var firstEntry: Int?
      if runs.first?.lowerBound == 0, preceding.count <= maximumLeadBytes,
        let open = DeflateTokens(searching: preceding, runs: [preceding.indices]).blocks.last?.bits,
        preceding.count - open.upperBound / 8 <= 8
      {
        let lead = preceding[(open.lowerBound / 8)...]
        input = lead + data
        runs = runs.map { ($0.lowerBound == 0 ? 0 : $0.lowerBound + lead.count)..<$0.upperBound + lead.count }
        firstEntry = open.lowerBound % 8
      }
      let tokens = DeflateTokens(searching: input, runs: runs, firstEntry: firstEntry)
      guard !tokens.blocks.isEmpty, DeflateTokens.restore(tokens.text, byteCount: input.count) == input else {
        return nil
      }
      text = tokens.text
      leadBytes = input.count - data.count
      codedBytes = tokens.blocks.reduce(0) { $0 + $1.bits.count } / 8
      isMostlyCoded = codedBytes + equalBytes >= data.count / 2
      fingerprints = tokens.fingerprints
    }

    /// The zstd level for this data. In Huffman codes and their tokens, a high one spends most of its time on indexing.
    func level(for level: Int32) -> Int32 { isMostlyCoded ? min(level, max(3, level - 4)) : level }

    /// Whether a deflate frame can be clearly smaller than another frame of this size.
    func mayImprove(on otherBytes: Int) -> Bool {
      isClearlySmaller(max(0, otherBytes - codedBytes), than: otherBytes)
    }
  }

  /// The most bytes before its data that a frame restores, and then drops.
  package static let maximumLeadBytes: Int = 128 << 10
  /// The limit on the runs of a prefix, and on its entries.
  static let maximumRuns: Int = 32 << 10
  /// No frame of `DenseCodec` starts with this byte.
  private static let marker: UInt8 = 0xDD
  /// One of so many fingerprints must occur in the prefix. Tokens that match nothing compress worse than their stream.
  private static let fingerprintsPerMatch: Int = 32

  /// Whether a deflate frame repays the receiver's work.
  package static func isClearlySmaller(_ bytes: Int, than otherBytes: Int) -> Bool {
    otherBytes - bytes >= max(512, otherBytes / 16)
  }

  package static func isOne(_ frame: some Collection<UInt8>) -> Bool { frame.first == marker }

  /// - Parameter runs: the ranges of the prefix that come from files with deflate streams.
  /// - Returns: the frame, unless the prefix has hardly any of the tokens, and the fingerprints that the prefix lacks.
  package static func compress(_ content: Content, prefix: [UInt8], runs: [Range<Int>], level: Int32)
    throws(CodecError)
    -> (frame: [UInt8]?, missed: [UInt64])
  {
    guard !runs.isEmpty, runs.count <= maximumRuns else { return (nil, content.fingerprints) }
    let old = DeflateTokens(searching: prefix, runs: runs)
    let known = Set(old.fingerprints)
    let missed = content.fingerprints.filter { !known.contains($0) }
    let count = content.fingerprints.count
    guard count - missed.count >= count / fingerprintsPerMatch else { return (nil, missed) }
    var writer = PackedWriter(bytes: [marker])
    writer.append(ascending: runs.flatMap { [$0.lowerBound, $0.upperBound] })
    writer.append(ascending: old.entries)
    writer.append(content.leadBytes)
    writer.append(content.text.count)
    let level = content.level(for: level)
    let body = try DenseCodec.compress(
      content.text, prefix: old.text, level: level, index: level < 6 ? .dense : .sparse, mayHaveNumbers: false
    )
    return (writer.bytes + body.bytes, missed)
  }

  /// The frame may be hostile. Time and memory are linear in the sizes of prefix and result, because nothing is inflated.
  /// - Parameter plainBytes: the size of the result. The caller bounds it.
  package static func decompress(_ frame: [UInt8], prefix: [UInt8], plainBytes: Int) throws(CodecError)
    -> [UInt8]
  {
    var reader = PackedReader(Array(frame.dropFirst()))
    let old: DeflateTokens
    let leadBytes: Int
    let textBytes: Int
    do throws(SyncProtocolError) {
      let ends = try reader.ascending(count: 2 * maximumRuns, upTo: prefix.count)
      guard ends.count.isMultiple(of: 2) else { throw .violation("a run has no end") }
      let entries = try reader.ascending(count: maximumRuns, upTo: 8 * prefix.count)
      leadBytes = try reader.number("size of the lead", atMost: maximumLeadBytes)
      textBytes = try reader.number(
        "size of the tokens", atMost: DeflateTokens.maximumBytes(for: leadBytes + plainBytes))
      let runs = stride(from: 0, to: ends.count, by: 2).map { ends[$0]..<ends[$0 + 1] }
      old = DeflateTokens(prefix, runs: runs, entries: entries)
    } catch {
      throw CodecError(.malformed, "a deflate frame is invalid (\(error.detail))")
    }
    let text = try DenseCodec.decompress(Array(reader.rest), prefix: old.text, plainBytes: textBytes)
    guard var plain = DeflateTokens.restore(text, byteCount: leadBytes + plainBytes) else {
      throw CodecError(
        .malformed, "the tokens of a deflate frame are invalid: the patch is damaged, or the base has changed"
      )
    }
    plain.removeFirst(leadBytes)
    return plain
  }
}

extension PackedWriter {
  /// Appends the count of the numbers, and the distance of each from the one before.
  fileprivate mutating func append(ascending numbers: [Int]) {
    append(numbers.count)
    for (number, before) in zip(numbers, [0] + numbers) { append(number - before) }
  }
}

extension PackedReader {
  fileprivate mutating func ascending(count: Int, upTo limit: Int) throws(SyncProtocolError) -> [Int] {
    var numbers: [Int] = []
    for _ in 0..<(try number("number of offsets", atMost: count)) {
      let before = numbers.last ?? 0
      numbers.append(before + (try number("distance between offsets", atMost: limit - before)))
    }
    return numbers
  }
}
