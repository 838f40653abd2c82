import Simulator
import Testing

@Suite("Simulated groups with packs")
struct PackedGroupTests {
  @Test(
    "with slow readers and damaged packs, writes resume, space is bounded and nothing is lost",
    arguments: 0..<2)
  func faults(part: Int) throws {
    let seeds = Seed.chosen(count: 24).filter { $0.number % 2 == UInt64(part) }
    var counts: [PackEvent: Int] = [:]
    for seed in seeds {
      do {
        var group = try VirtualGroup(replicas: 3, usesPacks: true, seed: seed)
        try group.run(for: .seconds(30))
        counts.merge(group.packCounts, uniquingKeysWith: +)
      } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("PackedGroupTests"))")
        return
      }
    }
    // One seed, as in a debug build or a replay, need not meet every fault.
    let rare: Set<PackEvent> = [.trustedClone, .abandonedCopy, .packBesideMissing, .rottenLog, .halt]
    let expected =
      seeds.count > 5
      ? PackEvent.allCases.filter { !rare.contains($0) } : [.placedByLeader, .removalBesideView]
    #expect(seeds.isEmpty || expected.allSatisfy { counts[$0] != nil }, "\(counts)")
  }

  /// Fewer than one seed in a hundred has such a halt. If a change of the simulation moves it, find another seed.
  @Test("a group recovers after a damaged pack has halted a member")
  func halt() throws {
    var group = try VirtualGroup(replicas: 3, usesPacks: true, seed: Seed(330))
    try group.run(for: .seconds(30))
    #expect(group.packCounts[.halt] != nil, "\(group.packCounts)")
  }
}
