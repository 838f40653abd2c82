import Simulator
import Testing

@Suite("Simulated groups with keys that expire")
struct ExpiringGroupTests {
  @Test("with skewed clocks, elections and repairs, replicas agree and no key goes before its last deadline")
  func faults() throws {
    let seeds = Seed.chosen(count: 16)
    var counts: [ExpiryEvent: Int] = [:]
    for seed in seeds {
      do {
        var group = try VirtualGroup(replicas: 3, expiresKeys: true, seed: seed)
        try group.run(for: .seconds(40))
        counts.merge(group.expiryCounts, uniquingKeysWith: +)
      } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("ExpiringGroupTests"))")
        return
      }
    }
    // One seed, as in a debug build or a replay, need not meet every fault.
    let expected = seeds.count > 10 ? ExpiryEvent.allCases : [.expiry, .survival]
    #expect(expected.allSatisfy { counts[$0] != nil }, "\(counts)")
  }
}
