import StreamDiffCore
import Testing
import StreamDiffDeploy

/// Two machines have run v1, and then v2.
@Suite("Machines whose good tree is withdrawn") final class WithdrawalTests {
  private var fleet: BatchSimulation

  init() throws {
    fleet = try BatchSimulation(seed: 1, machines: 2)
    try fleet.group.apply(.keep(10))
    try publish(.works)
    try fleet.finish()
  }

  private var running: [UInt64?] { fleet.hosts.map(\.running) }
  private var areServing: Bool { fleet.hosts.allSatisfy { $0.serviceStart != nil } }

  private func publish(_ behavior: ServiceBehavior) throws {
    let number = try fleet.group.push()
    fleet.behaviors[number] = behavior
    try fleet.change { try $0.move(to: number) }
  }

  private func stopDatabase() throws {
    fleet.environment.databaseDownUntil = .seconds(86400)
    try fleet.run(for: 6)
    try #require(fleet.hosts.allSatisfy { $0.machine.live.service.failure != nil })
  }

  /// The versions that the first machine switches to.
  private func path(within seconds: Int) throws -> [UInt64] {
    var path = [running[0]!]
    for _ in 0..<seconds {
      try fleet.run(for: 1)
      if running[0] != path.last { path.append(running[0]!) }
    }
    return Array(path.dropFirst())
  }

  /// The first machine sleeps through a rollback to v1, and the release of v3.
  private func missRollback(before next: ServiceBehavior) throws {
    fleet.hosts[0].isLinkCut = true
    try fleet.change { try $0.move(to: nil) }
    try fleet.run(for: 10)
    try publish(next)
    try fleet.run(for: 80)
    fleet.hosts[0].isLinkCut = false
  }

  @Test("a machine that was unhealthy stays on the chosen version", arguments: [false, true], [false, true])
  func outage(inBatches: Bool, restarts: Bool) throws {
    try stopDatabase()
    if restarts { fleet.hosts[0].restart(now: fleet.now) }
    try fleet.change { group in
      _ = try inBatches ? group.rollBack(to: nil, BatchPolicy(size: .machines(1))) : group.move(to: nil)
    }
    #expect(try path(within: 300) == [1])
    #expect(fleet.hosts[0].report().failure?.message.hasSuffix("the withdrawn v2 was unhealthy too") == true)
    fleet.environment.databaseDownUntil = .zero
    try fleet.run(for: 10)
    #expect(running == [1, 1] && areServing)
  }

  @Test("a machine that was healthy, or has recovered, returns to what it ran", arguments: [false, true])
  func healthy(hasRecovered: Bool) throws {
    if hasRecovered { try stopDatabase() }
    fleet.environment.databaseDownUntil = .zero
    try fleet.run(for: 4)
    fleet.behaviors[1] = .neverHealthy
    try fleet.change { try $0.move(to: nil) }
    #expect(try path(within: 300) == [1, 2] && areServing)
  }

  @Test(
    "a forward release goes back to an unhealthy version, unless a rollback withdraws that meanwhile",
    arguments: [false, true])
  func forward(rollsBack: Bool) throws {
    try stopDatabase()
    try publish(.works)
    #expect(try path(within: 10) == [3])
    if rollsBack { try fleet.change { try $0.move(to: 1) } }
    #expect(try path(within: 300) == [rollsBack ? 1 : 2])
  }

  @Test("the next release does not lead back to the withdrawn version either")
  func failedFix() throws {
    try stopDatabase()
    try fleet.change { try $0.move(to: nil) }
    try fleet.run(for: 70)
    try publish(.neverHealthy)
    #expect(try path(within: 300) == [3, 1])
  }

  @Test(
    "a machine that has missed a rollback takes the last good version when the next release fails",
    arguments: [ServiceBehavior.neverHealthy, .failsCheck], [false, true])
  func missedRollback(next: ServiceBehavior, goodVersionFails: Bool) throws {
    try missRollback(before: next)
    if goodVersionFails { fleet.behaviors[1] = .neverHealthy }
    let start: [UInt64] = next == .failsCheck ? [] : [3, 2]
    #expect(try path(within: 400) == start + (goodVersionFails ? [1, 2] : [1]))
    #expect(fleet.hosts[0].serviceStart != nil && fleet.hosts[0].report().failure?.content?.version == 3)
    try publish(.works)
    #expect(try path(within: 10) == [4])
  }

  @Test("it goes there directly if the withdrawn version was unhealthy")
  func missedRollbackWhileUnhealthy() throws {
    fleet.behaviors[2] = .crashes(after: .zero)
    try missRollback(before: .neverHealthy)
    #expect(try path(within: 300) == [3, 1] && areServing)
  }

  @Test("a machine on which the rollback has failed does not try it again after the next release")
  func triedRollback() throws {
    fleet.behaviors[1] = .neverHealthy
    try fleet.change { try $0.move(to: nil) }
    try fleet.run(for: 80)
    try publish(.neverHealthy)
    #expect(try path(within: 300) == [3, 2])
  }
}
