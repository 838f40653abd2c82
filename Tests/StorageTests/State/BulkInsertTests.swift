import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite struct BulkInsertTests {
  private let directory = TemporaryDirectory()

  @Test("a run of insertions conflicts with exactly the keys that exist", arguments: EngineKind.allCases)
  func conflicts(kind: EngineKind) throws {
    let store = try StateStore.open(on: kind.make(in: directory).open())
    var random = SplitMix64(seed: 1)
    var machine = StateMachine()
    var present: Set<Int> = []
    for _ in 0..<100 {
      var transaction = try store.transaction()
      for _ in 0..<2 {
        // Neighbouring runs share their first or last key.
        let start = 10_000 + 20 * Int.random(in: 0..<200, using: &random)
        let step = Int.random(in: 1...3, using: &random)
        let keys = (0...20).map { start + step * $0 }
        let operations = keys.map {
          Operation(key: Array("\($0)".utf8), expectation: .absent, change: .put(value: [1]))
        }
        let batch = OperationBatch(
          keyspace: .default, kind: .plain, operations: try EncodedOperations(operations))
        let expected = keys.indices.filter { !present.insert(keys[$0]).inserted }.map {
          Ordinal(UInt64($0 + 1))
        }
        let outcome = try machine.apply(.operations(batch), at: store.appliedIndex + 1, to: &transaction)
        #expect(outcome == .applied(operations: keys.count, conflicts: expected))
      }
      try store.commit(transaction, appliedIndex: store.appliedIndex + 1, term: Term(1))
    }
  }
}
