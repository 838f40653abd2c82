/// Compresses bytes against a prefix like `PrefixCodec`, and also codes *dense edits*: bytes that mostly agree with the
/// prefix at a constant distance, but differ so often that zstd pays for a new match every few hundred bytes.
///
/// A frame is a zstd frame of `PrefixCodec`, a dense frame or a word frame. Numbers are varints, and `Formats.md` has
/// the details:
///
///     dense: 0xDE | runs | gaps, differences: plain size, compressed size, zstd frame | rest
///     word:  0xDF | runs | `WordDifferences` | rest
///     runs:  their number | each: distance from the previous run, offset in the prefix, length
///     rest:  zstd frame of the bytes outside runs
///
/// A *quick* frame is a dense frame that starts with an empty run. Decoders skip that run. It tells a server that a thorough
/// encoder would write much less.
///
/// A frame has no checksum, so the caller must verify the result. Calls block.
package enum DenseCodec {
  package enum Kind: Sendable {
    case zstd, dense, words
  }

  /// The result of `compress`.
  package struct Frame: Sendable {
    package fileprivate(set) var kind: Kind = .zstd
    /// Whether `ByteAligner` has found many short runs. The rest is then new code, rather than an array that has moved.
    package fileprivate(set) var isAligned: Bool = false
    /// Empty in a zstd frame.
    fileprivate var runs: [DenseRun] = []
    fileprivate var body: [UInt8]
    fileprivate var readsOnlyRuns = false
    fileprivate var isQuick: Bool = false
    /// The bytes outside runs, and what they cost. For a zstd frame, it is an estimate from the runs that were found.
    package fileprivate(set) var rest: (plain: Int, packed: Int)

    package var bytes: [UInt8] {
      guard !runs.isEmpty else { return body }
      var writer = PackedWriter(bytes: [kind == .words ? markers.words : markers.dense])
      let runs = isQuick ? [DenseRun(start: 0, source: 0, count: 0)] + runs : runs
      writer.append(runs.count)
      var end = 0
      for run in runs {
        for number in [run.start - end, run.source, run.count] { writer.append(number) }
        end = run.end
      }
      return writer.bytes + body
    }

    /// Chooses between this frame and a simpler one. Both pay about the same for the bytes outside runs.
    /// - Parameter divisor: this frame must save one such part of what the other spends on the runs.
    fileprivate func preferred(to other: Frame, ifItSaves divisor: Int, of plainBytes: Int) -> Frame {
      let size = min(plainBytes, other.bytes.count)
      if size - bytes.count >= max((size - rest.packed) / divisor, size / 64) { return self }
      var other = other
      if rest.plain < other.rest.plain { other.rest = rest }
      return other
    }

    /// Makes the frame refer to a prefix without the parts that it does not read, which a receiver then need not load.
    /// - Parameter lengths: divide the whole prefix into parts.
    /// - Returns: for each part, whether it stays.
    package mutating func dropUnusedParts(ofPrefix lengths: [Int]) -> [Bool] {
      guard readsOnlyRuns else { return lengths.map { _ in true } }
      var ends: [Int] = []
      for length in lengths { ends.append((ends.last ?? 0) + length) }
      func part(at offset: Int) -> Int { ends.partitioningIndex { $0 > offset } }
      var isUsed = lengths.map { _ in false }
      for run in runs {
        for index in part(at: run.source)...part(at: run.source + run.count - 1) { isUsed[index] = true }
      }
      var droppedBefore = [0]
      for (index, length) in lengths.enumerated() {
        droppedBefore.append(droppedBefore[index] + (isUsed[index] ? 0 : length))
      }
      for index in runs.indices { runs[index].source -= droppedBefore[part(at: runs[index].source)] }
      return isUsed
    }
  }

  /// No zstd frame starts with these bytes.
  private static let markers: (dense: UInt8, words: UInt8) = (0xDE, 0xDF)
  /// The gap that skips this many bytes, and changes none.
  static let longGap = 255
  /// With fewer stretches of changed bytes, zstd is nearly as good.
  private static let leastEdits = 256
  /// Edited text has many short runs with few edits each.
  private static let leastEditsPerRun = 128
  /// Fewer bytes outside runs are compressed without the prefix.
  private static let smallRestBytes = 2048
  /// The zstd level for gaps and differences. They have few repeats for a higher level to find.
  private static let editLevel: Int32 = 1
  /// The edits of code repeat, because many addresses change by the same amount.
  private static let alignedEditLevel: Int32 = 6
  private static let leastEditsPerAlignedRun: Int = 24
  /// With a larger rest, the prefix may save more there than the runs save on their edits.
  private static let restBytesPerEdit: (plain: Int, packed: Int) = (32, 8)
  /// So few runs of blocks that cover a frame leave nothing to align.
  private static let arrayRuns: Int = 4
  private static let leastTableBytes: Int = 4096
  /// The headers and tables of two streams, which count only in a sample.
  private static let sampleMargin: Int = 128
  /// A smaller frame takes too little time for the effort to matter.
  private static let leastQuickBytes: Int = 1 << 20

  package static func kind(of frame: some Collection<UInt8>) -> Kind {
    switch frame.first {
    case markers.dense: .dense
    case markers.words: .words
    default: .zstd
    }
  }

  /// - Parameter frame: a frame, or at least its first eight bytes.
  package static func isQuick(_ frame: [UInt8]) -> Bool {
    guard kind(of: frame) == .dense, case .value(_, let end) = Varint.read(frame.span, at: 1) else {
      return false
    }
    return frame[end...].starts(with: [0, 0, 0])
  }

  /// Encodes an archive in one pass: it copies the members that the prefix has, and leaves the others as they are.
  /// - Returns: `nil` unless the data consists mostly of deflate streams, and the prefix has a quarter of it.
  package static func copyMembers(of archive: DeflateData, from prefix: [UInt8], level: Int32)
    throws(CodecError) -> Frame?
  {
    let plain = archive.data
    guard plain.count >= leastQuickBytes, archive.runs.totalCount >= plain.count / 2, !isText(plain) else {
      return nil
    }
    let runs = ByteAligner(prefix: prefix).runs(in: plain).longest(
      DenseRun.limit(forPlainBytes: plain.count) - 1)
    guard runs.byteCount > plain.count / 4 else { return nil }
    var edits = EditWriter()
    for run in runs { edits.add(run, of: plain, prefix: prefix) }
    var frame = try frame(.dense, runs, edits: encode(edits), plain, prefix: [], level: level)
    frame.isAligned = true
    frame.isQuick = frame.rest.packed > plain.count / 64
    return frame
  }

  /// Returns a dense or word frame if sampling finds such edits and that frame is clearly smaller, and otherwise a zstd frame.
  /// - Parameters:
  ///   - mayHaveNumbers: `false` skips the search for a word frame.
  ///   - effort: `.quick` keeps the alignment of code even if zstd might find a part of the rest in the prefix.
  package static func compress(
    _ plain: [UInt8], prefix: [UInt8], level: Int32, index: PrefixCodec.Index = .sparse,
    mayHaveNumbers: Bool = true, effort: PatchEffort = .thorough
  ) throws(CodecError) -> Frame {
    func zstd(_ level: Int32, mostlyMatches: Bool = false) throws(CodecError) -> Frame {
      let body = try PrefixCodec.compress(
        plain, prefix: prefix, level: level, index: index, mostlyMatches: mostlyMatches)
      return Frame(body: body, rest: (plain.count, body.count))
    }
    guard prefix.count + plain.count <= PrefixCodec.maximumBytes else { return try zstd(level) }
    let runs = DenseRun.find(in: plain, prefix: prefix)
    func denseOrZstd() throws(CodecError) -> Frame {
      guard let (dense, edits) = try denseFrame(plain, runs, prefix: prefix, level: level) else {
        var frame = try zstd(level, mostlyMatches: mostlyMatches(plain, runs, prefix: prefix))
        frame.rest = (plain.count - runs.byteCount, min(plain.count - runs.byteCount, frame.body.count))
        return frame
      }
      let size = dense.bytes.count
      // zstd needs at least three bytes for an edit and the match behind it.
      if size <= plain.count / 32, size <= edits * 5 / 2 { return dense }
      var other = try zstd(min(level, 3))
      if level > 3, size > other.body.count / 2 {
        other = try zstd(level, mostlyMatches: other.body.count <= plain.count / 32)
      }
      return dense.preferred(to: other, ifItSaves: 4, of: plain.count)
    }
    // Code has no long arrays of numbers, so the search for them can wait.
    let isCode = isFragmented(runs)
    if isCode, let aligned = try alignedFrame(plain, runs, prefix: prefix, level: level, effort: effort) {
      return aligned
    }
    guard mayHaveNumbers, let words = try wordDifferences(plain, runs, prefix: prefix) else {
      if !isCode, let aligned = try alignedFrame(plain, runs, prefix: prefix, level: level) { return aligned }
      return try denseOrZstd()
    }
    let frame = try frame(
      .words, words.runs, edits: words.encoded(plain, prefix: prefix), plain, prefix: prefix, level: level)
    if words.defeatsZstd, frame.rest.plain <= plain.count / 8, frame.bytes.count < plain.count {
      return frame
    }
    return frame.preferred(to: try denseOrZstd(), ifItSaves: 16, of: plain.count)
  }

  /// - Parameter close: the runs for a dense frame.
  private static func wordDifferences(_ plain: [UInt8], _ close: [DenseRun], prefix: [UInt8])
    throws(CodecError)
    -> WordDifferences?
  {
    var runs = close
    // The search goes by signs. Text has none.
    let sample = stride(from: 0, to: plain.count, by: 509)
    if plain.count - close.byteCount > smallRestBytes,
      16 * sample.count(where: { plain[$0] >= 0x80 }) > sample.underestimatedCount
    {
      let loose = DenseRun.find(in: plain, prefix: prefix, likeness: .numbers, known: close)
      if loose.byteCount > close.byteCount { runs = loose }
    }
    return try WordDifferences(of: plain, in: runs, prefix: prefix) { new, old throws(CodecError) in
      // A dense frame leaves the bytes outside its own runs to zstd.
      guard close.byteCount >= runs.byteCount / 8 * 7 else { return .max }
      return try editBytes(from: old, to: new)
    }
  }

  /// What a dense frame spends on a sample.
  private static func editBytes(from old: [UInt8], to new: [UInt8]) throws(CodecError) -> Int {
    var edits = EditWriter()
    edits.add(DenseRun(start: 0, source: 0, count: new.count), of: new, prefix: old)
    return try encode(edits).count
  }

  private static func denseFrame(_ plain: [UInt8], _ runs: [DenseRun], prefix: [UInt8], level: Int32)
    throws(CodecError) -> (frame: Frame, edits: Int)?
  {
    guard !runs.isEmpty, runs.byteCount >= plain.count / 8 else { return nil }
    var edits = EditWriter()
    for run in runs { edits.add(run, of: plain, prefix: prefix) }
    guard edits.stretches >= max(leastEdits, leastEditsPerRun * runs.count) else { return nil }
    return (
      try frame(.dense, runs, edits: encode(edits), plain, prefix: prefix, level: level), edits.stretches
    )
  }

  /// A dense frame for data such as compiled code, which has so many small edits that zstd need not be tried. zstd then gets
  /// only the edits and the rest, and does not index the prefix, which would take most of its time.
  /// - Parameter blocks: the runs that `DenseRun.find` has found.
  private static func alignedFrame(
    _ plain: [UInt8], _ blocks: [DenseRun], prefix: [UInt8], level: Int32, effort: PatchEffort = .thorough
  )
    throws(CodecError) -> Frame?
  {
    guard blocks.byteCount >= plain.count / 8, !isText(plain) else { return nil }
    let isArray = blocks.count <= arrayRuns && plain.count - blocks.byteCount <= smallRestBytes
    var runs = blocks
    if !isArray {
      // Tables in which every number has changed have no seeds, so only the blocks find them.
      runs = ByteAligner(prefix: prefix).runs(in: plain).filled(from: blocks, leastBytes: leastTableBytes)
      runs = runs.longest(DenseRun.limit(forPlainBytes: plain.count))
    }
    var edits = EditWriter()
    for run in runs { edits.add(run, of: plain, prefix: prefix) }
    let isMostlyEdits: Bool =
      edits.stretches >= max(leastEdits, leastEditsPerAlignedRun * runs.count)
      && plain.count - runs.byteCount <= restBytesPerEdit.plain * edits.stretches
    let isGoodEnough: Bool =
      effort == .quick && plain.count >= leastQuickBytes && runs.byteCount >= plain.count / 2
    guard isMostlyEdits || isGoodEnough else { return nil }
    // Records that merely have the same layout agree in half of their bytes, and may compress better by themselves.
    guard edits.differences.count <= runs.byteCount / 6 else { return nil }
    // A field that gets one value in all records costs zstd nothing, whatever its differences are.
    let (new, old) = WordDifferences.sample(of: runs, plain, prefix)
    let zstdBytes = try PrefixCodec.compress(new, prefix: old, level: 3).count
    guard try editBytes(from: old, to: new) <= zstdBytes * 3 / 2 + sampleMargin else { return nil }
    let packedEdits = try encode(edits, level: isArray ? editLevel : min(level, alignedEditLevel))
    // zstd needs at least three bytes for an edit and the match behind it.
    guard packedEdits.count <= edits.stretches * 5 / 2 else { return nil }
    var frame = try frame(.dense, runs, edits: packedEdits, plain, prefix: [], level: level)
    // Rows of weights that resemble each other give short runs too, but their rest hardly compresses.
    frame.isAligned = isFragmented(blocks) && frame.rest.packed < frame.rest.plain / 5 * 3
    if isGoodEnough, frame.isAligned { return frame }
    return isMostlyEdits && frame.rest.packed <= restBytesPerEdit.packed * edits.stretches ? frame : nil
  }

  /// Whether the prefix has most of the bytes unchanged, as after edits of text or of a few pages of a database.
  private static func mostlyMatches(_ plain: [UInt8], _ runs: [DenseRun], prefix: [UInt8]) -> Bool {
    let equal = runs.reduce(0) { $0 + DenseRun.agreement(plain, $1.start, $1.count, prefix, shift: $1.shift) }
    return equal >= (isText(plain) ? plain.count / 4 : plain.count / 16 * 15)
  }

  /// Whether the runs are as short as functions, rather than as long as tensors.
  private static func isFragmented(_ runs: [DenseRun]) -> Bool {
    runs.count >= 32 && runs.byteCount / runs.count <= 32 << 10
  }

  /// Text has hardly any control characters below the tab.
  static func isText(_ plain: [UInt8]) -> Bool {
    let sample = stride(from: 0, to: plain.count, by: 127)
    return 128 * sample.count { plain[$0] < 9 } < sample.underestimatedCount
  }

  private static func encode(_ edits: EditWriter, level: Int32 = editLevel) throws(CodecError) -> [UInt8] {
    var writer = PackedWriter()
    for stream in [edits.gaps, edits.differences] {
      let packed = try PrefixCodec.compress(stream, prefix: [], level: level)
      writer.append(stream.count)
      writer.append(packed.count)
      writer.bytes += packed
    }
    return writer.bytes
  }

  /// A frame for a caller that knows the prefix only in these runs, which have no edits.
  static func compress(_ plain: [UInt8], copying runs: [DenseRun], level: Int32) throws(CodecError) -> Frame {
    try frame(.dense, runs, edits: runs.isEmpty ? [] : encode(EditWriter()), plain, prefix: [], level: level)
  }

  /// Completes a frame with the bytes outside its runs.
  private static func frame(
    _ kind: Kind, _ runs: [DenseRun], edits: [UInt8], _ plain: [UInt8], prefix: [UInt8], level: Int32
  ) throws(CodecError) -> Frame {
    var (rest, end) = ([UInt8](), 0)
    for run in runs { rest += plain[exchange(&end, with: run.end)..<run.start] }
    rest += plain[end...]
    let isRestSmall = rest.count <= smallRestBytes
    let packed =
      rest.isEmpty ? [] : try PrefixCodec.compress(rest, prefix: isRestSmall ? [] : prefix, level: level)
    return Frame(
      kind: kind, runs: runs, body: edits + packed, readsOnlyRuns: isRestSmall || prefix.isEmpty,
      rest: (rest.count, packed.count))
  }

  /// Decodes any kind of frame. The frame may be hostile: time is linear in its size and in `plainBytes`, and memory
  /// is at most five times `plainBytes` beside a copy of the frame.
  /// - Parameter plainBytes: the size of the result. The caller bounds it.
  /// - Throws: unless the frame holds exactly `plainBytes`.
  package static func decompress(_ frame: [UInt8], prefix: [UInt8], plainBytes: Int) throws(CodecError)
    -> [UInt8]
  {
    try decode(frame, prefix: prefix, plainBytes: plainBytes).plain
  }

  /// As `decompress`, with the runs of the frame.
  static func decode(_ frame: [UInt8], prefix: [UInt8], plainBytes: Int) throws(CodecError)
    -> (plain: [UInt8], runs: [DenseRun])
  {
    guard kind(of: frame) != .zstd, (0...PrefixCodec.maximumBytes).contains(plainBytes) else {
      return (try PrefixCodec.decompress(frame, prefix: prefix, plainBytes: plainBytes), [])
    }
    let parts: Parts
    do { parts = try Parts(frame, prefixBytes: prefix.count, plainBytes: plainBytes) } catch {
      let name = kind(of: frame) == .words ? "word" : "dense"
      throw CodecError(.malformed, "a \(name) frame is invalid (\(error.detail))")
    }
    var rest: ArraySlice<UInt8> = []
    if parts.restBytes > 0 {
      rest = try PrefixCodec.decompress(parts.rest, prefix: prefix, plainBytes: parts.restBytes)[...]
    }
    var plain: [UInt8] = []
    plain.reserveCapacity(plainBytes)
    for run in parts.runs {
      let count = run.start - plain.count
      plain += rest.prefix(count)
      rest = rest.dropFirst(count)
      plain += prefix[run.source..<run.source + run.count]
    }
    plain += rest
    switch parts.edits {
    case .bytes(let gaps, let differences):
      try apply(
        gaps: PrefixCodec.decompress(gaps.frame, prefix: [], plainBytes: gaps.count),
        differences: PrefixCodec.decompress(differences.frame, prefix: [], plainBytes: differences.count),
        to: &plain)
    case .words(let planes): try planes.add(to: &plain)
    }
    return (plain, parts.runs)
  }

  private static func apply(gaps: [UInt8], differences: [UInt8], to plain: inout [UInt8]) throws(CodecError) {
    var (position, used) = (0, 0)
    for gap in gaps {
      position += Int(gap)
      if gap == longGap { continue }
      guard position < plain.count, used < differences.count else {
        throw CodecError(.malformed, "an edit of a dense frame lies beyond its end, or has no difference")
      }
      plain[position] &+= differences[used]
      position += 1
      used += 1
    }
    guard used == differences.count else {
      throw CodecError(.malformed, "a dense frame has unused differences")
    }
  }

  /// A dense or word frame whose runs and sizes lie within their bounds.
  private struct Parts {
    enum Edits {
      case bytes(gaps: (count: Int, frame: [UInt8]), differences: (count: Int, frame: [UInt8]))
      case words(WordDifferences.Planes)
    }

    var runs: [DenseRun] = []
    let edits: Edits
    let rest: [UInt8]
    var restBytes: Int

    init(_ frame: [UInt8], prefixBytes: Int, plainBytes: Int) throws(SyncProtocolError) {
      var reader = PackedReader(frame)
      _ = try reader.take(1)
      restBytes = plainBytes
      for _ in 0..<(try reader.number("number of runs", atMost: DenseRun.limit(forPlainBytes: plainBytes))) {
        let end = runs.last?.end ?? 0
        let start = end + (try reader.number("distance between runs", atMost: plainBytes - end))
        let source = try reader.number("offset of a run", atMost: prefixBytes)
        let count = try reader.number(
          "length of a run", atMost: min(plainBytes - start, prefixBytes - source))
        runs.append(DenseRun(start: start, source: source, count: count))
        restBytes -= count
      }
      func stream() throws(SyncProtocolError) -> (count: Int, frame: [UInt8]) {
        let count = try reader.number("number of edits", atMost: plainBytes)
        let size = try reader.number("size of the edits")
        return (count, Array(try reader.take(size)))
      }
      edits =
        kind(of: frame) == .words
        ? .words(try WordDifferences.Planes(for: runs, from: &reader))
        : .bytes(gaps: try stream(), differences: try stream())
      rest = Array(reader.rest)
      guard rest.isEmpty == (restBytes == 0) else { throw .violation("its runs do not fit its last part") }
    }
  }
}
