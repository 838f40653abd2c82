import Simulator
import StreamDiffCore
import Testing

@Suite("Simulated groups with keys that expire")
struct ExpiringGroupTests {
  @Test("with a wrong clock, lost replies and outages, no key goes early and no two clients hold a lock")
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

  private func group(_ change: (inout ExpiryRules) -> Void = { _ in }) throws -> VirtualGroup {
    var rules = ExpiryRules()
    change(&rules)
    return try VirtualGroup(replicas: 3, expiresKeys: true, rules: rules, seed: Seed.chosen(count: 1)[0])
  }

  @Test(
    "a key that is refreshed survives an outage only because the leader waits", arguments: Outage.allCases)
  func refresh(outage: Outage) throws {
    var (waiting, hasty) = (try group(), try group { $0.refreshTime = .zero })
    #expect(try waiting.refreshesThrough(outage))
    #expect(try !hasty.refreshesThrough(outage))
  }

  @Test("repeated elections delay an expiry only until the replicated count releases the key")
  func elections() throws {
    var (bounded, unbounded) = (try group(), try group { $0.heldSeconds = .max })
    let terms = try #require(try bounded.termsUntilExpiry())
    #expect(4...13 ~= terms)
    #expect(try unbounded.termsUntilExpiry() == nil)
  }

  @Test(
    "a leader whose clock jumps deletes nothing, and hands over if it is outvoted",
    arguments: [86_400, -86_400])
  func jump(seconds: Int) throws {
    var (whole, reduced) = (try group(), try group())
    #expect(try whole.survivesJump(by: .seconds(seconds), withoutFollower: false) == (true, false))
    #expect(try reduced.survivesJump(by: .seconds(seconds), withoutFollower: true) == (true, true))
  }

  @Test("without the tolerance, the simulation finds a deadline that is too early")
  func noTolerance() throws {
    let failure = (0..<8).lazy.compactMap { number -> String? in
      var rules = ExpiryRules()
      rules.clockTolerance = .seconds(1 << 30)
      do {
        var group = try VirtualGroup(replicas: 3, expiresKeys: true, rules: rules, seed: Seed(UInt64(number)))
        try group.run(for: .seconds(40))
        return nil
      } catch { return "\(error)" }
    }.first
    #expect(failure?.contains("early") == true)
  }
}
