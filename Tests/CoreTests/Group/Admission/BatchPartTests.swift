import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct BatchPartTests {
  private static let limit = BulkSize(plain: 200_000, compressed: 16_000)

  private func batch(of values: [[UInt8]], deadlineAt position: Int? = nil) throws -> OperationBatch {
    var operations = values.enumerated().map { Operation(key: [1, UInt8($0)], change: .put(value: $1)) }
    if let position { operations[position].deadline = KeyDeadline(clamping: 1000) }
    return OperationBatch(
      keyspace: .default, kind: .plain, firstOrdinal: Ordinal(7),
      operations: try EncodedOperations(operations))
  }

  private func noise(_ count: Int, _ random: inout SplitMix64) -> [UInt8] {
    (0..<count).map { _ in UInt8(truncatingIfNeeded: random.next()) }
  }

  private func commands(of batch: OperationBatch) -> [BatchPart] {
    var rest = BatchPart(batch)
    var parts: [BatchPart] = []
    repeat { parts.append(rest.removeCommand(upTo: Self.limit).part) } while rest.count > 0
    return parts
  }

  @Test("the parts of a batch keep its operations, ordinals and deadlines", arguments: 0..<12)
  func complete(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    let values = (0..<seed * 2).map { _ in noise(.random(in: 0...12_000, using: &random), &random) }
    var whole = try batch(of: values, deadlineAt: values.indices.randomElement(using: &random))
    whole.mirrorPosition = MirrorPosition(index: LogIndex(1), time: 1)
    for parts in [commands(of: whole), BatchPart(whole).split(into: seed)] {
      var ordinal = whole.firstOrdinal
      for part in parts {
        #expect(part.batch.firstOrdinal == ordinal && (part.count > 0 || values.isEmpty))
        #expect(try part.batch.operations == EncodedOperations(Array(whole.operations.bytes[part.range])))
        ordinal = ordinal + UInt64(part.count)
      }
      #expect(EncodedOperations(joining: parts.map(\.batch.operations)) == whole.operations)
      #expect(parts.firstIndex { $0.batch.mirrorPosition != nil } == parts.count - 1)
    }
  }

  @Test("a command ends soon where the data stops compressing")
  func sizes() throws {
    var random = SplitMix64(seed: 1)
    let values = (0..<50).map { $0 < 40 ? [UInt8](repeating: 0, count: 8000) : noise(8000, &random) }
    #expect(commands(of: try batch(of: values)).map(\.count) == [25, 17, 2, 2, 2, 2])
  }

  @Test("a stream's batch is split between small patches, and within large ones")
  func stream() throws {
    var random = SplitMix64(seed: 1)
    var whole = try batch(of: (0..<210).map { _ in noise(500, &random) })
    whole.patchEnds = stride(from: 6, to: 210, by: 7).map { whole.firstOrdinal + UInt64($0) }
    let counts = commands(of: whole).map(\.count)
    #expect(counts.count > 2 && counts.allSatisfy { $0.isMultiple(of: 7) })
    whole.patchEnds = []
    #expect(commands(of: whole).count > 2)
  }

  @Test("a large patch is split, and no part refers to what an earlier one has changed")
  func patches() throws {
    let whole = try batch(of: (0..<40).map { [UInt8](repeating: $0 < 30 ? 0 : 1, count: 1000) })
    let keys = whole.operations.operations.map(\.key)
    var parts = PatchedParts(whole, against: keys.map { BaseReference(key: $0, use: .entry) })
    var done = 0
    while !parts.isEmpty {
      let (part, patch) = parts.removeFirst(limit: 2000) { operations, references in
        #expect(references.map(\.key) == Array(keys[done...]))
        return [UInt8](repeating: 0, count: operations.bytes.count { $0 == 1 } / 2)
      }
      #expect(try #require(patch).count <= 2000 && part.batch.firstOrdinal == Ordinal(7 + UInt64(done)))
      done += part.count
    }
    #expect(done == keys.count)
  }

  @Test("a large patch that saves nothing is dropped")
  func uselessPatch() throws {
    var parts = PatchedParts(try batch(of: [[1, 2], [3, 4]]), against: [])
    let (part, patch) = parts.removeFirst(limit: 4) { operations, _ in operations.bytes }
    #expect(part.isWhole && patch == nil && parts.isEmpty)
  }
}
