import Simulator
import Testing

@Suite("Simulated groups with versions")
struct VersionedGroupTests {
  @Test(
    "under killed clients and leaders, repairs and power cuts, readers see only published versions",
    arguments: 0..<2)
  func faults(part: Int) throws {
    let seeds = Seed.chosen(count: 26).filter { $0.number % 2 == UInt64(part) }
    var counts: [VersionEvent: Int] = [:]
    for seed in seeds {
      do {
        var group = try VirtualGroup(replicas: 3, pushesVersions: true, seed: seed)
        try group.run(for: .seconds(40))
        counts.merge(group.versionCounts, uniquingKeysWith: +)
      } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("VersionedGroupTests"))")
        return
      }
    }
    // One seed, as in a debug build or a replay, need not meet every fault.
    let rare: Set<VersionEvent> = [.adoption, .foundVersion, .leaderEndedInJob]
    let expected =
      seeds.count > 10 ? VersionEvent.allCases.filter { !rare.contains($0) } : [.publish, .readDuringDraft]
    #expect(seeds.isEmpty || expected.allSatisfy { counts[$0] != nil }, "\(counts)")
  }
}
