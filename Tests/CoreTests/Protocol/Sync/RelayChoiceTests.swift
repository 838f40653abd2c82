import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct RelayChoiceTests {
  @Test func eachAddressIsTriedAgainAfterItsLifetime() {
    var choice = RelayChoice<Int>()
    for (second, server) in [1, 2, 1].enumerated() { choice.add(server, now: .seconds(second)) }
    let changes = [60, 61].map { choice.expire(now: .seconds($0)) }
    #expect(changes == [false, true] && choice.unreachable == [1])
  }

  @Test func aSingleRoundReturnsToTheFollowerForTheRelay() {
    var (failover, random) = (Failover([1], isPatient: false), SplitMix64(seed: 1))
    _ = failover.failed(.notLeader(2), at: 1, now: .zero, using: &random)
    failover.retry(1)
    #expect(failover.failed(.unreachable, at: 2, now: .zero, using: &random) == .connect(1, after: .zero))
    #expect(failover.failed(.notLeader(2), at: 1, now: .zero, using: &random) == .giveUp)
  }
}
