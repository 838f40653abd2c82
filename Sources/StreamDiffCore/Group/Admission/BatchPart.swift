/// Consecutive operations of a batch, which can be a command of their own.
package struct BatchPart: Sendable {
  /// The compressed size of operations is estimated from samples of this size.
  private static let sampleBytes: Int = 2 << 10
  private static let samplesPerCommand: Int = 2
  /// A stream's patch of up to this size stays in one command, so that readers see all of it or nothing.
  private static let atomicPatchBytes: Int = 4 << 10

  private let whole: OperationBatch
  private let layouts: ArraySlice<OperationLayout>
  /// The part's bytes within the operations of the whole batch.
  package let range: Range<Int>

  package init(_ batch: OperationBatch) {
    whole = batch
    layouts = Array(batch.operations)[...]
    range = batch.operations.bytes.indices
  }

  private init(_ layouts: ArraySlice<OperationLayout>, from start: Int, of whole: OperationBatch) {
    self.whole = whole
    self.layouts = layouts
    range = start..<(layouts.last?.end ?? start)
  }

  package var count: Int { layouts.count }
  package var isWhole: Bool { count == whole.operations.count }

  /// The part as a batch. Only the last part carries a mirror's position.
  package var batch: OperationBatch {
    guard !isWhole else { return whole }
    var batch = whole
    batch.operations = EncodedOperations(
      checked: Array(whole.operations.bytes[range]), count: count,
      hasDeadlines: layouts.contains { $0.deadline != nil })
    batch.operations.hasVerifiedPieces = whole.operations.hasVerifiedPieces
    batch.firstOrdinal = whole.firstOrdinal + UInt64(layouts.startIndex)
    if layouts.endIndex < whole.operations.count { batch.mirrorPosition = nil }
    return batch
  }

  /// Splits the part into about `number` parts of similar size. A part with several operations gives at least two.
  package func split(into number: Int) -> [BatchPart] {
    var rest = self
    var parts: [BatchPart] = []
    for left in stride(from: max(2, number), to: 1, by: -1) where rest.count > 1 {
      let end = rest.range.lowerBound + rest.range.count / left
      parts.append(rest.removeFirst(max(1, rest.layouts.prefix { $0.end <= end }.count)))
    }
    return parts + [rest]
  }

  /// Removes the operations of the next command. It ends with the operation that reaches `limit`.
  package mutating func removeCommand(upTo limit: BulkSize) -> (part: BatchPart, size: BulkSize) {
    let stretch = min(limit.plain, limit.compressed) / Self.samplesPerCommand
    var size = BulkSize()
    let patchEnds = whole.patchEnds.map { Set($0) }
    var patchStart = range.lowerBound
    for (offset, layout) in layouts.enumerated() {
      if patchEnds?.contains(whole.firstOrdinal + UInt64(layouts.startIndex + offset)) == true {
        patchStart = layout.end
      } else if patchEnds != nil, layout.end - patchStart < Self.atomicPatchBytes, offset < count - 1 {
        continue
      }
      let bytes = range.lowerBound + size.plain..<layout.end
      guard bytes.count >= stretch || offset == count - 1 else { continue }
      size += BulkSize(plain: bytes.count, compressed: compressedBytes(of: bytes))
      // A small rest is not worth an entry of its own.
      let isFull = size.plain >= limit.plain || size.compressed >= limit.compressed
      if isFull, range.upperBound - layout.end >= stretch { return (removeFirst(offset + 1), size) }
    }
    return (removeFirst(count), size)
  }

  private mutating func removeFirst(_ count: Int) -> BatchPart {
    let first = BatchPart(layouts.prefix(count), from: range.lowerBound, of: whole)
    self = BatchPart(layouts.dropFirst(count), from: first.range.upperBound, of: whole)
    return first
  }

  private func compressedBytes(of range: Range<Int>) -> Int {
    guard range.count > BulkWindow.freeBytes else { return range.count }
    let start = range.lowerBound + (range.count - Self.sampleBytes) / 2
    let bytes = whole.operations.bytes
    let measured = try? unsafe CodecProbe().measure(
      bytes.span.extracting(start..<start + Self.sampleBytes).bytes, level: 1)
    return range.count * min(measured ?? Self.sampleBytes, Self.sampleBytes) / Self.sampleBytes
  }
}

extension StateMachine.Outcome {
  /// The outcome of a batch whose first part had this outcome, and whose second part had `later`.
  package func followed(by later: Self) -> Self {
    switch (self, later) {
    case (.applied(let count, let conflicts), .applied(let more, let further)):
      return .applied(operations: count + more, conflicts: conflicts + further)
    case (.advanced(let before), .advanced(var advance)):
      advance.operations += before.operations
      advance.skipped += before.skipped
      advance.conflicts = before.conflicts + advance.conflicts
      return .advanced(advance)
    default: return later
    }
  }
}
