/// The data of a frame with deflate streams. It chooses between a deflate frame and a plain one, and compresses both only if
/// an estimate leaves a doubt. Calls block.
package struct DeflateData: Sendable {
  package enum Frame: Sendable {
    /// With the size of the data outside the members that the prefix has too.
    case deflate([UInt8], changedBytes: Int)
    case plain(DenseCodec.Frame)
  }

  /// The fingerprints of the data's blocks that the prefix lacks, if the base may have them elsewhere.
  package struct Misses: Sendable {
    package fileprivate(set) var fingerprints: [UInt64] = []
    /// The size of all streams in the data.
    package fileprivate(set) var codedBytes: Int = 0

    package init() {}
  }

  let data: [UInt8]
  let runs: [Range<Int>]
  private let preceding: [UInt8]
  /// The tokens of the last selection. A single stream has the same selection against any prefix.
  private var recoded: (runs: [Range<Int>], content: DeflateFrame.Content?) = ([], nil)

  /// Takes the arguments of `DeflateFrame.Content`.
  package init(_ data: [UInt8], runs: [Range<Int>], preceding: [UInt8] = []) {
    self.data = data
    self.runs = runs
    self.preceding = preceding
  }

  /// - Parameters:
  ///   - prefixRuns: the ranges of the prefix that come from files with deflate streams.
  ///   - isSearched: whether a search by content has found the prefix.
  ///   - plain: compresses the data as it is, at a zstd level.
  package mutating func compress(
    prefix: [UInt8], runs prefixRuns: [Range<Int>], isSearched: Bool = false, level: Int32,
    plain: (Int32) throws -> DenseCodec.Frame
  ) throws -> (frame: Frame, misses: Misses) {
    let changed = ChangedMembers(
      data, runs: runs, prefix: prefix, prefixRuns: prefixRuns, isSearched: isSearched)
    var misses = Misses()
    guard let content = content(of: changed) else { return (.plain(try plain(level)), misses) }
    var other: DenseCodec.Frame?
    if !content.isMostlyCoded {
      let frame = try plain(level)
      guard content.mayImprove(on: frame.bytes.count) else { return (.plain(frame), misses) }
      other = frame
    }
    let (frame, missed) = try DeflateFrame.compress(content, prefix: prefix, runs: changed.old, level: level)
    misses.codedBytes = content.codedBytes + changed.equalBytes
    if DeflateIndex.isWorthSearching(changed.orphanBytes, of: misses.codedBytes) {
      misses.fingerprints = missed
    }
    guard let frame else { return (.plain(try other ?? plain(level)), misses) }
    let deflate = Frame.deflate(frame, changedBytes: data.count - changed.equalBytes)
    if other == nil {
      // A plain frame has to carry the Huffman codes that the prefix lacks, and can hardly compress them.
      let leastPlainBytes = content.codedBytes - alignedBytes(changed, prefix: prefix)
      if DeflateFrame.isClearlySmaller(frame.count, than: leastPlainBytes) { return (deflate, misses) }
    }
    let rival = try other ?? plain(content.level(for: level))
    return (
      DeflateFrame.isClearlySmaller(frame.count, than: rival.bytes.count) ? deflate : .plain(rival), misses
    )
  }

  private mutating func content(of changed: ChangedMembers) -> DeflateFrame.Content? {
    guard !changed.new.isEmpty else { return nil }
    if recoded.runs == changed.new { return recoded.content }
    // Among many members, only the last one before the data can reach into it.
    var start = 0
    while changed.equalBytes > 0,
      let header = DeflateContainer.nextStream(in: preceding.span, from: start + 1)
    {
      start = header.lowerBound
    }
    let content = DeflateFrame.Content(
      data, runs: changed.new, preceding: Array(preceding[start...]), equalBytes: changed.equalBytes)
    recoded = (changed.new, content)
    return content
  }

  /// The bytes of the changed members that match their predecessors without being recoded.
  private func alignedBytes(_ changed: ChangedMembers, prefix: [UInt8]) -> Int {
    let old = changed.old.reduce(into: [UInt8]()) { $0 += prefix[$1] }
    let new = changed.new.reduce(into: [UInt8]()) { $0 += data[$1] }
    return ByteAligner(prefix: old).runs(in: new).byteCount
  }
}
