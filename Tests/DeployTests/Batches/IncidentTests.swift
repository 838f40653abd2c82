import StreamDiffCore
import Testing
import StreamDiffDeploy
import StreamDiffPublish

/// Incidents on the simulated fleet, whose own rules apply throughout.
@Suite("The way back in an incident") final class IncidentTests {
  private var fleet: BatchSimulation
  private var policy = BatchPolicy(size: .machines(1), bake: .seconds(6), timeout: BatchSimulation.timeout)

  init() throws { fleet = try BatchSimulation(seed: 1, machines: 4) }

  private var running: [UInt64?] { fleet.hosts.map(\.running) }
  private var serving: Int { fleet.hosts.count { $0.serviceStart != nil } }
  private var rollout: BatchRollout? { fleet.group.rollout }

  /// Starts a release of v2, and returns the first hosts once their services are up.
  @discardableResult
  private func release(_ behavior: ServiceBehavior = .works, untilBatch batch: Int) throws -> [Int] {
    try fleet.release(behavior, policy)
    try fleet.run { $0.hosts.count { $0.running == 2 && $0.serviceStart != nil } == batch }
    return fleet.switches.map(\.host)
  }

  private func publish(_ behavior: ServiceBehavior = .works) throws {
    let number = try fleet.group.push()
    fleet.behaviors[number] = behavior
    try fleet.change { try $0.move(to: number) }
  }

  /// - Returns: the seconds until the other hosts serve v1.
  private func secondsToReturn(without sick: Int) throws -> Int {
    let start = fleet.now
    try fleet.run { fleet in
      let others = fleet.hosts.indices.filter { $0 != sick }.map { fleet.hosts[$0] }
      return fleet.group.rollout?.isHalted == true
        || others.allSatisfy { $0.running == 1 && $0.serviceStart != nil }
    }
    #expect(rollout?.isHalted != true)
    return Int((fleet.now - start).seconds)
  }

  private func haltReturn() throws -> [Int] {
    let hosts = try release(.migrates, untilBatch: 3)
    fleet.behaviors[2] = .doesNotStart
    try fleet.finish()
    try #require(rollout?.hasHaltedReturn == true)
    return hosts.filter { fleet.hosts[$0].running == 2 }
  }

  // MARK: Machines that are already down

  @Test("a machine that was unhealthy before a rollback neither holds nor halts it", arguments: 0..<4)
  func sickBeforeRollback(sick: Int) throws {
    try publish()
    try fleet.finish()
    fleet.hosts[sick].service.isSick = true
    try fleet.run(for: 5)
    try fleet.change { try $0.rollBack(to: nil, policy) }
    #expect(try secondsToReturn(without: sick) < 20)
    try fleet.run(for: 200)
    #expect(rollout == nil)
  }

  @Test("a machine that was unhealthy before a rollback, and cannot even download, does not halt it")
  func sickAndStuck() throws {
    try publish()
    try fleet.finish()
    fleet.hosts[0].service.isSick = true
    fleet.hosts[0].refusesVersions = true
    try fleet.run(for: 5)
    try fleet.change { try $0.rollBack(to: nil, policy) }
    #expect(try secondsToReturn(without: 0) < 20 && running[0] == 2)
  }

  @Test("machines that are all down migrate to a fix one at a time")
  func migratingFix() throws {
    try publish()
    try fleet.finish()
    fleet.behaviors[2] = .neverHealthy
    try fleet.run(for: 40)
    for index in fleet.hosts.indices { fleet.hosts[index].addMigration() }
    var fix = policy
    fix.nextChannel = .stable
    let number = try fleet.group.push()
    fleet.behaviors[number] = .works
    try fleet.change { try $0.rollBack(to: number, fix) }
    var mostAtOnce = 0
    try fleet.run { fleet in
      mostAtOnce = max(mostAtOnce, fleet.hosts.count { $0.machine.action == .migrate })
      return fleet.hosts.allSatisfy { $0.running == number && $0.serviceStart != nil }
    }
    #expect(mostAtOnce == 1)
  }

  @Test("a machine that was unhealthy before an operator's drop does not hold the return")
  func sickBeforeDrop() throws {
    policy.maximumFailures = 1
    let sick = try release(untilBatch: 3)[0]
    fleet.hosts[sick].service.isSick = true
    try fleet.run(for: 5)
    try fleet.change { try $0.move(to: nil) }
    #expect(try secondsToReturn(without: sick) < 20)
  }

  @Test("a machine on which the candidate has not started does not hold the return")
  func failedStart() throws {
    let switched = try release(untilBatch: 3)
    let sick = try #require(fleet.hosts.indices.first { !switched.contains($0) })
    fleet.hosts[sick].service.isSick = true
    fleet.behaviors[2] = .doesNotStart
    try fleet.run { $0.group.rollout?.isDropped == true }
    #expect(try secondsToReturn(without: sick) < 20)
  }

  @Test("the return stops no other machine while the failed one restarts its good version within seconds")
  func slowRestart() throws {
    let switched = try release(untilBatch: 3)
    let last = try #require(fleet.hosts.indices.first { !switched.contains($0) })
    fleet.hosts[last].service.isSick = true
    fleet.behaviors[2] = .doesNotStart
    try fleet.run { $0.group.rollout?.isDropped == true }
    try fleet.run(for: 6)
    #expect(running.count { $0 == 2 } == 3 && serving == 3)
    fleet.hosts[last].service.isSick = false
    #expect(try secondsToReturn(without: last) < 14)
  }

  @Test("machines that were down, and have recovered on another version, switch one at a time")
  func recoveredBeforeTurn() throws {
    func setSick(_ isSick: Bool) { for index in 0...1 { fleet.hosts[index].service.isSick = isSick } }
    setSick(true)
    try publish(.doesNotStart)
    try fleet.run(for: 6)
    let fix = try fleet.group.push()
    try fleet.change { try $0.rollBack(to: fix, policy) }
    try fleet.run { $0.seen.contains("already down") }
    setSick(false)
    try fleet.run { $0.hosts[0...1].allSatisfy { $0.running == 1 && $0.serviceStart != nil } }
    // The first of them to switch now stays down.
    setSick(true)
    try fleet.run(for: 25)
    #expect(running[0...1].count { $0 == fix } == 1)
  }

  @Test("a machine that cannot leave a dropped candidate does not restart its service")
  func noWayBack() throws {
    let stuck = try release(untilBatch: 1)[0]
    var trees = fleet.hosts[stuck].trees
    trees.removeGoodTree(of: fleet.hosts[stuck].site)
    trees.isFull = true
    fleet.hosts[stuck].trees = trees
    let starts = fleet.hosts[stuck].starts
    try fleet.change { try $0.move(to: nil) }
    try fleet.finish()
    #expect(running[stuck] == 2 && fleet.hosts[stuck].starts == starts)
    fleet.hosts[stuck].repair(now: fleet.now)
    try fleet.run { $0.hosts[stuck].running == 1 }
  }

  @Test("a machine that falls sick holds the automatic return for 30 s of failed checks")
  func sickAfterBake() throws {
    let sick = try release(untilBatch: 3)[0]
    fleet.hosts[sick].service.isSick = true
    #expect(try 30..<55 ~= secondsToReturn(without: sick))
  }

  @Test("a sick machine that a release tolerates holds only its own batch")
  func toleratedSickness() throws {
    policy.maximumFailures = 1
    fleet.hosts[0].service.isSick = true
    try fleet.run(for: 40)
    try fleet.release(.works, policy)
    try fleet.run(for: 110)
    #expect(fleet.group.named.version == 2)
  }

  @Test("a machine that has died before a rollback does not halt it", arguments: 0..<4)
  func deadBeforeRollback(dead: Int) throws {
    try publish()
    try fleet.finish()
    fleet.hosts[dead].isDead = true
    try fleet.change { try $0.rollBack(to: nil, policy) }
    #expect(try secondsToReturn(without: dead) < 50)
  }

  // MARK: A return that takes machines down

  @Test(
    "the return halts when the former version no longer starts, also for a new leader", arguments: [0, 1])
  func migration(tolerated: Int) throws {
    policy.maximumFailures = tolerated
    try release(.migrates, untilBatch: 3)
    try fleet.change { try $0.move(to: nil) }
    try fleet.finish()
    fleet.elect()
    try fleet.run(for: 200)
    #expect(rollout?.hasHaltedReturn == true && serving == 3 - tolerated && fleet.group.retains(2))
    #expect(fleet.currentStatus.unfinishedReturns.map(\.machines) == [2 - tolerated])
  }

  @Test("a short outage of the database does not excuse the machines on which the former version fails")
  func migrationAndFailover() throws {
    try release(.migrates, untilBatch: 4)
    fleet.environment.databaseDownUntil = fleet.now + .seconds(12)
    try fleet.finish()
    #expect(rollout?.hasHaltedReturn == true && serving >= 2)
  }

  @Test("the return halts when the former version starts, but never becomes healthy")
  func neverHealthyReturn() throws {
    try release(untilBatch: 4)
    fleet.behaviors[1] = .neverHealthy
    try fleet.change { try $0.move(to: nil) }
    try fleet.finish()
    #expect(rollout?.hasHaltedReturn == true && serving == 3)
  }

  @Test("a halted return resumes once its version has started again", arguments: [false, true])
  func resumedReturn(elects: Bool) throws {
    _ = try haltReturn()
    try fleet.run(for: 100)
    #expect(rollout?.hasHaltedReturn == true)
    fleet.environment.schema = 0
    if elects {
      // The machines recover while the group has no leader that could watch them.
      fleet.incompleteUntil = fleet.now + .seconds(60)
      try fleet.run(for: 59)
      fleet.elect()
    }
    try fleet.run { $0.group.rollout?.isHalted == false }
    try fleet.finish()
    #expect(rollout?.phase == .dropped && running == [1, 1, 1, 1] && serving == 4)
  }

  @Test("a machine that has never left the version, or a silent one, does not resume a return")
  func unprovenReturn() throws {
    let switched = try release(.migrates, untilBatch: 3)
    try fleet.change { try $0.move(to: nil) }
    try fleet.finish()
    let failed = try #require(switched.first { running[$0] == 1 })
    fleet.hosts[failed].isDead = true
    try fleet.run(for: 200)
    #expect(rollout?.hasHaltedReturn == true && running.count { $0 == 2 } == 2)
  }

  @Test("a halted rollback waits for a person, although its version could start by now")
  func haltedRollback() throws {
    try publish(.migrates)
    try fleet.finish()
    try fleet.change { try $0.rollBack(to: nil, policy) }
    try fleet.finish()
    fleet.environment.schema = 0
    try fleet.run(for: 200)
    #expect(rollout?.phase == .halted && running == [2, 2, 2, 2])
  }

  @Test("a return that has no machine left to protect ends, so that the next release is a candidate again")
  func nothingToProtect() throws {
    try release(.migrates, untilBatch: 1)
    try fleet.change { try $0.move(to: nil) }
    try fleet.finish()
    #expect(rollout?.phase == .dropped && serving == 3)
  }

  @Test("no machine leaves the candidate during a halt", arguments: [false, true], [false, true])
  func unhealthyInHalt(losesServer: Bool, restarts: Bool) throws {
    let remaining = try haltReturn()
    for host in remaining {
      fleet.hosts[host].isLinkCut = losesServer
      if restarts { fleet.hosts[host].restart(now: fleet.now) }
    }
    fleet.environment.databaseDownUntil = fleet.now + .seconds(300)
    try fleet.run(for: 200)
    #expect(
      remaining.count == 2 && remaining.allSatisfy { fleet.hosts[$0].machine.live.service.failure != nil })
    #expect(remaining.map { running[$0] } == [2, 2])
  }

  // MARK: Health

  @Test("a failover of the database takes the machines back one at a time")
  func failover() throws {
    try release(untilBatch: 4)
    fleet.environment.databaseDownUntil = fleet.now + .seconds(6)
    for _ in 0..<60 {
      try fleet.run(for: 1)
      #expect(serving >= 3)
    }
    #expect(running == [1, 1, 1, 1])
  }

  @Test("without a server, a machine that has baked returns after the start timeout")
  func noServer() throws {
    let host = try release(untilBatch: 2)[0]
    fleet.elect(after: .seconds(500))
    fleet.hosts[host].service.isSick = true
    try fleet.run(for: 55)
    #expect(running[host] == 2)
    try fleet.run(for: 10)
    #expect(running[host] == 1)
  }

  @Test("a failed check starts the bake again, until the turn times out")
  func flapping() throws {
    let host = try release(untilBatch: 1)[0]
    while rollout?.phase == .advancing, fleet.switches.count == 1 {
      fleet.hosts[host].service.isSick = true
      try fleet.run(for: 2)
      fleet.hosts[host].service.isSick = false
      try fleet.run(for: 4)
    }
    #expect(rollout?.halt?.cause == .timeout)
  }

  @Test("after a reboot, a service gets its time to start", arguments: [false, true])
  func reboot(recovers: Bool) throws {
    let host = try release(untilBatch: 2)[0]
    fleet.hosts[host].service.reboot(now: fleet.now)
    fleet.hosts[host].service.isSick = !recovers
    fleet.hosts[host].restart(now: fleet.now)
    fleet.latecomers.insert(host)
    try fleet.finish()
    #expect(fleet.group.named.version == (recovers ? 2 : 1))
  }

  @Test("a version that never starts shows within seconds, as no failure, and a rollback ends the wait")
  func neverHealthy() throws {
    try publish(.neverHealthy)
    try fleet.run(for: 10)
    for machine in fleet.currentStatus.machines {
      #expect(machine.state == .behind && machine.held.failingCheck?.output == "connection refused")
    }
    try fleet.change { try $0.move(to: nil) }
    try fleet.run(for: 6)
    #expect(running == [1, 1, 1, 1] && serving == 4)
    #expect(fleet.currentStatus.machines.allSatisfy { $0.held.failingCheck == nil })
  }

  // MARK: Silence and restarts

  @Test(
    "a machine that falls silent on the candidate counts once, and one that stops cleanly does not",
    arguments: [0, 1], [false, true])
  func silenceOnCandidate(tolerated: Int, isClean: Bool) throws {
    policy.maximumFailures = tolerated
    policy.bake = .seconds(40)
    let host = try release(untilBatch: 2)[0]
    fleet.hosts[host].hasEnded = isClean
    try fleet.report(host)
    fleet.hosts[host].isDead = true
    try fleet.run { $0.switches.count == 3 }
    fleet.elect()
    try fleet.finish()
    #expect(rollout?.halt?.cause == (isClean || tolerated > 0 ? nil : .silent))
  }

  @Test("the leader does not move the channel for a fleet that is all silent")
  func silentFleet() throws {
    for host in fleet.hosts.indices { fleet.hosts[host].isLinkCut = true }
    try fleet.run(for: 31)
    try fleet.release(.works, policy)
    try fleet.finish()
    #expect(rollout?.halt?.cause == .unproven && fleet.group.named.version == 1)
  }

  @Test("the rejection of the channel's version survives a restart on a candidate")
  func rejectionAfterRestart() throws {
    try publish(.doesNotStart)
    try fleet.finish()
    try fleet.release(.works, policy)
    try fleet.run { $0.hosts.contains { $0.running == 3 && $0.serviceStart != nil } }
    let host = try #require(fleet.switches.last).host
    let starts = fleet.hosts[host].starts
    fleet.hosts[host].restart(now: fleet.now)
    try fleet.change { try $0.move(to: nil) }
    try fleet.finish()
    #expect(running[host] == 1 && fleet.hosts[host].starts == starts + 1)
  }

  @Test("machines that only bake or wait need no attention")
  func attention() throws {
    try release(untilBatch: 2)
    try fleet.run(for: 1)
    var log = VersionLog()
    log.versions = fleet.group.listed
    let overview = ChannelOverview(log, moves: [:], fleet.currentStatus, only: nil)
    #expect(overview.status.machines.count == 2 && overview.attention.machines.isEmpty)
    #expect(overview.verdict.isHealthy && overview.others.machines.isEmpty)
  }
}
