/// Chooses the coarse blocks of one base that the receiver signs again as fine blocks.
///
/// Text that matched no coarse block most likely resembles the blocks between its matched neighbours.
struct BlockRefiner: Sendable {
  /// Shorter literals cannot save what their signatures cost.
  private static let minimumBytes = 384
  /// A little less than the average coarse block, since the end of a piece cuts its last block short.
  private static let blockBytes = 900

  /// The block that follows the last matched one, or the estimate for it after a long literal.
  private var position: Int

  init(firstBlock: Int) { position = firstBlock }

  /// - Parameters:
  ///   - instructions: those of consecutive values, which continue the values of the previous call.
  ///   - signed: the coarse blocks of the base that are known.
  /// - Returns: ascending runs of blocks.
  mutating func runs(for instructions: [DeltaInstruction], among signed: Range<Int>) -> [Range<Int>] {
    var taken: Set<Int> = []
    for case .blocks(let blocks, _, _) in instructions { taken.formUnion(blocks) }
    var chosen: [Int] = []
    var literalBytes = 0
    func choose(from start: Int, by step: Int) {
      guard literalBytes >= Self.minimumBytes else { return }
      for block in stride(from: start, to: start + step * (literalBytes / Self.blockBytes + 3), by: step) {
        guard signed.contains(block), taken.insert(block).inserted else { return }
        chosen.append(block)
      }
    }
    for instruction in instructions {
      if case .literal(let range) = instruction { literalBytes += range.count }
      guard case .blocks(let blocks, _, _) = instruction else { continue }
      choose(from: position, by: 1)
      choose(from: blocks.lowerBound - 1, by: -1)
      position = blocks.upperBound
      literalBytes = 0
    }
    choose(from: position, by: 1)
    position += literalBytes / Self.blockBytes
    return chosen.sorted().reduce(into: []) { runs, block in
      guard let last = runs.last, last.upperBound == block else { return runs.append(block..<block + 1) }
      runs[runs.count - 1] = last.lowerBound..<block + 1
    }
  }
}
