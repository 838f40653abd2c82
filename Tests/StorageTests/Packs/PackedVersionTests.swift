import Simulator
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
}
