import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Histories of a state with old versions in packs")
struct PackedVersionTests {
  @Test("power cuts, collections and healings leave the entries and roots of a state without packs")
  func races() throws {
    var counts: [PackedVersionEvent: Int] = [:]
    // The mutations ask a debug build for 2,000 seeds, which would outlast their timeout. `simulate packed-versions` runs more.
    let seeds = Seed.chosen(count: 40).prefix(60)
    for seed in seeds {
      do {
        var history = try PackedVersionHistory(seed: seed)
        try history.run()
        counts.merge(history.counts, uniquingKeysWith: +)
      } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("PackedVersionTests"))")
        return
      }
    }
    if seeds.count >= 40 {
      #expect(PackedVersionEvent.allCases.allSatisfy { counts[$0] != nil }, "\(counts)")
    }
  }

  @Test("a piece whose pack is missing is not recorded as lost, because the pack may return")
  func passingFault() throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let store = try StateStore.open(directory.path + "/state")
    let transaction = try store.transaction()
    let keyspace = try transaction.createKeyspace(.default, kind: .directory)
    let piece = DigestRecord(key: pieceKey(0), digest: SHA256.digest([1]), valueBytes: 1)
    let fault = StorageError(.damaged, path: "1.pack", "the file is missing")
    #expect(throws: StorageError.self) { try transaction.putLost(piece, in: keyspace, cause: fault) }
    #expect(try transaction.valueBytes(of: piece.key, in: keyspace) == nil)
  }
}
