import Simulator
import Testing

@Suite("Simulated servers whose packs vanish, fail and rot")
struct DamagedSiteTests {
  @Test("once the faults stop, every intact piece is readable, and after a healing all are")
  func faults() throws {
    let seeds = Seed.chosen(count: 200, sample: 8)
    var counts: [DamageEvent: Int] = [:]
    for seed in seeds {
      do {
        var site = try DamagedSite(seed: seed)
        try site.run()
        counts.merge(site.counts, uniquingKeysWith: +)
      } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("DamagedSiteTests"))")
        return
      }
    }
    let common: [DamageEvent] = [.returnedPack, .pushDuringFault, .healing, .joinedDamaged]
    let expected = seeds.count >= 200 ? DamageEvent.allCases : seeds.count >= 8 ? common : [.settled]
    #expect(expected.allSatisfy { counts[$0] != nil }, "\(counts)")
  }
}
