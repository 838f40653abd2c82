import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage
import Testing

@Suite("Positions within the batches of a stream")
struct PatchPositionTests {
  /// What the keyspace should hold.
  private struct Model {
    var values: [[UInt8]: [UInt8]] = [:]

    mutating func apply(_ operation: Operation) {
      if operation.expectation == .absent, values[operation.key] != nil { return }
      switch operation.change {
      case .put(let value): values[operation.key] = value
      case .delete: values[operation.key] = nil
      }
    }

    var position: KeyspacePosition {
      var builder = MerkleTreeBuilder()
      var hash = SHA256()
      for (key, value) in values.sorted(by: { KeyOrder.precedes($0.key, $1.key) }) {
        builder.append(
          key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
      }
      return builder.finish().position
    }
  }

  private static func operation(using random: inout SeededRandom) -> Operation {
    let value = [UInt8](repeating: UInt8(random.below(256)), count: random.below(600))
    return Operation(
      key: Array("\(random.below(400))".utf8), expectation: random.below(4) == 0 ? .absent : .any,
      change: random.below(4) == 0 ? .delete : .put(value: value))
  }

  @Test(
    "each is that of the content behind its patch, whatever others write between batches",
    arguments: Seed.chosen(count: 25, sample: 2))
  func positions(seed: Seed) async throws {
    var random = SeededRandom(seed: seed.number)
    let replica = try await Replica.test(.test(on: VirtualDisk()))
    let session = SessionID(high: 1, low: 1)
    let fence = try await replica.propose(.openSession(SessionOpening(session))).index
    var (model, last) = (Model(), Ordinal.zero)
    for _ in 0..<40 {
      if random.below(4) == 0 {
        let other = Self.operation(using: &random)
        model.apply(other)
        let batch = OperationBatch(
          keyspace: .default, kind: .plain, operations: try EncodedOperations([other]))
        _ = try await replica.propose(.operations(batch))
      }
      let operations = (0..<random.below(30)).map { _ in Self.operation(using: &random) }
      var batch = OperationBatch(
        keyspace: .default, kind: .plain, session: session, firstOrdinal: last + 1, fence: fence,
        operations: try EncodedOperations(operations))
      var expected: [Ordinal: KeyspacePosition] = random.below(4) == 0 ? [last: model.position] : [:]
      for operation in operations {
        model.apply(operation)
        last = last + 1
        if random.below(8) == 0 { expected[last] = model.position }
      }
      batch.patchEnds = Array(expected.keys)
      let applied = try await replica.propose(.operations(batch))
      #expect(applied.positions.mapValues(\.content) == expected, "\(seed.replay("PatchPositionTests"))")
      #expect(applied.positions.values.allSatisfy { $0.index == applied.index })
    }
    try replica.stop()
  }
}
