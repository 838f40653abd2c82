import Simulator
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffSession

/// Deltas and file order for files with more changed pieces than a request selects or memory holds.
@Suite struct LongBaseTests {
  private static func put(_ piece: [UInt8]) -> PlannedOperation {
    PlannedOperation(
      key: DirectoryKey.piece([97], SHA256.digest(piece)), change: .put(valueBytes: piece.count),
      expectation: .absent)
  }

  private static func sorted(_ operations: [PlannedOperation]) -> [PlannedOperation] {
    operations.sorted { KeyOrder.precedes($0.key, $1.key) }
  }

  @Test("pieces that wait in a temporary file come in file order, and those that the list lacks last")
  func fileOrder() throws {
    let pieces = (0..<1500).map { [UInt8](littleEndian: UInt32($0)) }
    let source = PatchedEntries(files: ["a": pieces + pieces.prefix(10)])
    let expected = (pieces + [[1]]).map(Self.put)
    var order = FileOrder(heldPieces: 100)
    order.add(Self.sorted(expected))
    var released: [PlannedOperation] = []
    while !order.isEmpty { released += try order.take(isEnd: true, read: source.readValues) }
    #expect(released == expected)
  }

  @Test("a long base is selected in parts")
  func selection() throws {
    var random = SeededRandom(seed: 1)
    let before = (0..<100).map { _ in random.bytes(4000) }
    let after = before.map { $0 + [1] }
    let (old, new) = (PatchedEntries(files: ["a": before]), PatchedEntries(files: ["a": after]))
    let puts = after.map(Self.put)
    let deletions = before.map { PlannedOperation(key: Self.put($0).key, change: .delete, expectation: .any) }
    var files = ChangedFiles(memory: .max)
    files.add(Self.sorted(puts + deletions))
    var planner = DeltaPlanner(files: files, salt: 1, hashBytes: 8)
    planner.selectedPieces = 96
    var encoder = DeltaEncoder()
    let receiver = try #require(DeltaReceiver(old))
    var reused: [Int] = []
    for start in stride(from: 0, to: puts.count, by: 10) {
      let batch = planner.plan(Array(puts[start..<start + 10]), effort: .full)
      let signatures = batch.request.parts.isEmpty ? nil : try receiver.signatures(for: batch.request.encoded)
      let matched = try encoder.match(
        batch, values: batch.keysToRead.compactMap { new.entries[$0] }, signatures: signatures)
      let groups = try encoder.encode(matched, signatures: nil, groupBytes: .max, packingLevel: nil).groups
      let rebuilt = try receiver.rebuild(groups[0])
      #expect(
        rebuilt.operations.operations.map(\.change) == after[start..<start + 10].map { .put(value: $0) })
      reused.append(rebuilt.reusedBytes)
    }
    // The first five batches carry 24 selectors each, and travel whole.
    #expect(reused.prefix(5).allSatisfy { $0 == 0 })
    #expect(reused.dropFirst(5).allSatisfy { $0 > 30_000 })
  }

  @Test(
    "a sample finds the old path of a file whose pieces would exceed the memory", arguments: [true, false])
  func sampledRename(isSampled: Bool) {
    let digests = (0..<3000).map { SHA256.digest([UInt8](littleEndian: UInt32($0))) }.sorted()
    var files = ChangedFiles(memory: 12_000, sampledBeyond: isSampled ? 640 : .max)
    for (path, change): (UInt8, PlannedOperation.Change) in [(97, .delete), (98, .put(valueBytes: 4))] {
      let keys = [[path, 0]] + digests.map { DirectoryKey.piece([path], $0) }
      files.add(keys.map { PlannedOperation(key: $0, change: change, expectation: .any) })
    }
    let origins = files.origins(of: [98])
    #expect(origins.others == (isSampled ? [[97]] : []))
  }
}
