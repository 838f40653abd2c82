import StreamDiffCore
import Testing

@Suite struct RepeatedPiecesTests {
  private struct Nothing: DeltaBase {
    func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    {}
    func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) {}
    func expectations(of keys: [[UInt8]]) -> [StreamDiffCore.Expectation] { keys.map { _ in .absent } }
  }

  /// Sends one file for each number, whose only piece is that number repeated.
  /// - Returns: how many pieces have travelled.
  private func send(_ contents: [UInt8], batch: Int, looksAhead: Bool = true, held: HeldPieces = HeldPieces())
    throws -> Int
  {
    let values = contents.map { [UInt8](repeating: $0, count: 8000) }
    let operations = values.enumerated().map {
      PlannedOperation(
        key: [UInt8(97 + $0), 0, 2] + SHA256.digest($1).bytes, change: .put(valueBytes: 8000),
        expectation: .absent)
    }
    var planner = DeltaPlanner(files: ChangedFiles(memory: 0), salt: 0)
    planner.repeats = RepeatedPieces()
    if looksAhead { for operation in operations { planner.repeats?.expect(operation) } }
    var encoder = DeltaEncoder()
    var memory = DeltaMemory(held: held)
    var bytes = 0
    var received: [Operation] = []
    for start in stride(from: 0, to: contents.count, by: batch) {
      let next = Array(operations[start...].prefix(batch))
      if !looksAhead { for operation in next { planner.repeats?.expect(operation) } }
      let matched = try encoder.match(
        planner.plan(next, effort: .renames), values: Array(values[start...].prefix(batch)), signatures: nil)
      for group in try encoder.encode(matched, signatures: nil, groupBytes: .max, packingLevel: nil).groups {
        bytes += group.body.count
        received += try DeltaDecoder.rebuild(group, from: Nothing(), memory: &memory).operations.operations
      }
    }
    #expect(
      received
        == zip(operations, values).map {
          Operation(key: $0.key, expectation: .absent, change: .put(value: $1))
        })
    return bytes / 8000
  }

  @Test(
    "equal pieces travel once, within a group and across groups, and only they are held",
    arguments: [1, 3, 8])
  func once(batch: Int) throws {
    let held = HeldPieces()
    #expect(try send([1, 2, 1, 3, 3, 1, 4, 3], batch: batch, held: held) == 4 && held.count == 2)
  }

  @Test("a piece whose copies are found late travels twice") func late() throws {
    #expect(try send([1, 1, 1, 1, 1], batch: 1, looksAhead: false) == 2)
  }

  @Test("a piece that was not stored, or was damaged there, is a loss of data", arguments: [true, false])
  func lost(isDamaged: Bool) {
    let damaging: HeldPieces.Store = { piece in { piece.dropLast() + [0] } }
    let held = HeldPieces(store: isDamaged ? damaging : nil, memoryBytes: 0)
    let error = #expect(throws: SyncProtocolError.self) { try send([1, 1], batch: 1, held: held) }
    #expect(error?.code == .dataLoss)
  }

  @Test("a receiver refuses pieces beyond its limits") func limits() {
    #expect(!HeldPieces().append([UInt8](repeating: 0, count: FastCDC.maximum + 1)))
    let held = HeldPieces()
    #expect((0...HeldPieces.maximumCount).count { _ in held.append([]) } == HeldPieces.maximumCount)
  }
}
