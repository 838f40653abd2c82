import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Rollouts in batches") final class BatchTests {
  private var fleet: BatchSimulation
  private var policy = BatchPolicy(size: .machines(1), bake: .seconds(6), timeout: BatchSimulation.timeout)

  init() throws { fleet = try BatchSimulation(seed: 1, machines: 4) }

  private var running: [UInt64?] { fleet.hosts.filter(\.isUp).map(\.running) }
  private var halt: BatchRollout.Halt? { fleet.group.rollout?.halt }

  /// Starts a release of v2, and returns the host of a batch when its service is up.
  @discardableResult
  private func release(_ behavior: ServiceBehavior = .works, untilBatch batch: Int) throws -> Int {
    try fleet.release(behavior, policy)
    try fleet.run { $0.hosts.count { $0.running == 2 && $0.serviceStart != nil } == batch }
    return try #require(fleet.switches.last).host
  }

  @Test("every rollout ends, at most a batch is switching, and no dropped candidate reaches the channel")
  func histories() {
    let environment = ProcessInfo.processInfo.environment
    let count = environment["STREAMDIFF_SEEDS"].flatMap { UInt64($0) } ?? testSize(1000, sample: 100)
    let seeds = environment["STREAMDIFF_SEED"].flatMap { UInt64($0) }.map { $0..<$0 + 1 } ?? 0..<count
    var seen: Set<String> = []
    for seed in seeds {
      do {
        var simulation = try BatchSimulation(seed: seed, machines: 3 + Int(seed % 3))
        try simulation.runHistory(seconds: 250)
        seen.formUnion(simulation.seen)
      } catch {
        Issue.record("\(error); replay: STREAMDIFF_SEED=\(seed) tools/test BatchTests")
      }
    }
    let wanted =
      BatchRollout.Phase.allCases.map(\.rawValue) + [
        "failed", "silent", "rollback", "incomplete_list", "second pass", "halted return", "already down",
        "hold", "fallback", "resumed return", "return to a withdrawn version",
      ]
    if seeds.count >= 100 { #expect(Set(wanted).subtracting(seen) == []) }
  }

  @Test(
    "a batch takes one log entry, and each service starts once",
    arguments: [("1", 4), ("3", 2), ("50%", 2), ("10%", 4)])
  func entries(size: String, batches: UInt64) throws {
    policy.size = try #require(BatchSize(size))
    try fleet.release(.works, policy)
    let start = fleet.group.state.base.index
    try fleet.finish()
    #expect(fleet.group.state.base.index - start == batches + 1)
    #expect(running == [2, 2, 2, 2] && fleet.hosts.map(\.starts) == [2, 2, 2, 2])
  }

  @Test(
    "a bad version reaches one machine",
    arguments: [ServiceBehavior.doesNotStart, .crashes(after: .seconds(6))])
  func badVersion(behavior: ServiceBehavior) throws {
    try fleet.release(behavior, policy)
    try fleet.finish()
    #expect(fleet.switches.count == 1 && running == [1, 1, 1, 1])
    #expect(halt?.name == fleet.hosts[fleet.switches[0].host].name && halt?.switched == 0)
  }

  @Test("a failure in an earlier batch drops the candidate, and one after the rollout only marks the machine")
  func lateFailure() throws {
    try release(untilBatch: 3)
    let first = fleet.switches[0].host
    fleet.hosts[first].service.isSick = true
    try fleet.finish()
    #expect(halt?.switched == 2 && running == [1, 1, 1, 1])
    fleet.hosts[first].service.isSick = false
    try fleet.release(.crashes(after: .seconds(100)), policy)
    try fleet.run(for: 200)
    #expect(running == [3, 3, 3, 3] && fleet.hosts[first].report().failure?.stage == .health)
  }

  @Test("a version that fails everywhere is dropped, whatever the policy allows")
  func noSuccess() throws {
    policy.maximumFailures = 4
    try fleet.release(.doesNotStart, policy)
    try fleet.finish()
    #expect(halt?.failures == 4 && fleet.group.named.version == 1)
  }

  @Test(
    "if the channel's version has failed too, machines return to their good trees in turns",
    arguments: [ServiceBehavior.failsCheck, .doesNotStart])
  func failedChannel(behavior: ServiceBehavior) throws {
    fleet.behaviors[2] = behavior
    try fleet.change { try $0.move(to: $0.push()) }
    try fleet.finish()
    let starts = fleet.hosts[0].starts
    try fleet.release(.works, policy)
    try fleet.run { $0.hosts.count { $0.running == 3 && $0.serviceStart != nil } == 3 }
    try fleet.change { try $0.move(to: nil) }
    for _ in 0..<40 {
      try fleet.run(for: 1)
      #expect(fleet.hosts.count { $0.serviceStart == nil } <= 1)
    }
    #expect(running == [1, 1, 1, 1] && fleet.hosts.map { $0.starts - starts }.sorted() == [0, 2, 2, 2])
  }

  @Test("a version is dropped if all machines stop before any has baked it")
  func unproven() throws {
    try release(untilBatch: 1)
    for host in fleet.hosts.indices {
      fleet.hosts[host].hasEnded = true
      try fleet.report(host)
    }
    try fleet.finish()
    #expect(halt?.cause == .unproven)
  }

  @Test("a late report does not let a machine into a full batch of a rollback", arguments: 0..<4)
  func lateReport(host: Int) throws {
    fleet.muted = [host]
    try fleet.change { try $0.move(to: $0.push()) }
    try fleet.run(for: 4)
    policy.size = .machines(2)
    try fleet.change { try $0.rollBack(to: nil, policy) }
    try fleet.run(for: 1)
    fleet.muted = []
    try fleet.finish()
    #expect(fleet.switches.count == 4 && running == [1, 1, 1, 1])
  }

  @Test("one failed check is no failure")
  func hiccup() throws {
    let host = try release(untilBatch: 1)
    fleet.hosts[host].service.isSick = true
    try fleet.run(for: 2)
    fleet.hosts[host].service.isSick = false
    try fleet.finish()
    #expect(running == [2, 2, 2, 2])
  }

  @Test("an unhealthy machine goes first", arguments: 0..<4)
  func unhealthyFirst(host: Int) throws {
    fleet.hosts[host].service.isSick = true
    try fleet.run(for: 6)
    try fleet.release(.works, policy)
    try fleet.run { !$0.switches.isEmpty }
    #expect(fleet.switches[0].host == host)
  }

  @Test(
    "a machine that falls silent in its turn fails, also for a new leader", arguments: [0, 1], [false, true])
  func silence(tolerated: Int, elects: Bool) throws {
    policy.maximumFailures = tolerated
    let host = try release(untilBatch: 2)
    fleet.hosts[host].isDead = true
    if elects { fleet.elect(after: .seconds(40)) }
    try fleet.finish()
    #expect(tolerated == 0 ? halt?.cause == .silent && running == [1, 1, 1] : running == [2, 2, 2])
  }

  @Test("a new leader counts the machines that its predecessor has lost")
  func inheritedLoss() throws {
    policy.maximumFailures = 1
    let host = try release(untilBatch: 1)
    fleet.hosts[host].isDead = true
    try fleet.run { $0.switches.count == 2 }
    fleet.elect()
    fleet.hosts[fleet.switches[1].host].isDead = true
    try fleet.finish()
    #expect(halt?.failures == 2)
  }

  @Test("a machine that was silent before, and one that stops cleanly, are skipped", arguments: 0..<4)
  func skipped(host: Int) throws {
    policy.size = .all
    fleet.hosts[host].isDead = true
    try fleet.run(for: 31)
    let stopped = try release(untilBatch: 3)
    fleet.hosts[stopped].hasEnded = true
    try fleet.report(stopped)
    try fleet.finish()
    #expect(running == [2, 2])
  }

  @Test("a turn has a timeout")
  func timeout() throws {
    policy.timeout = .seconds(10)
    try fleet.release(.works, policy)
    try fleet.run { $0.switches.count == 1 }
    fleet.hosts[fleet.switches[0].host].isDead = true
    try fleet.finish()
    #expect(halt?.cause == .timeout)
  }

  @Test("an incomplete list drops the candidate, and does not hold up the return")
  func incompleteList() throws {
    try release(untilBatch: 2)
    fleet.incompleteUntil = .seconds(86400)
    try fleet.finish()
    #expect(halt?.cause == .incompleteList && fleet.switches.map(\.version) == [2, 2, 1, 1])
  }

  @Test("a new machine starts the channel's version, and gets a turn")
  func newcomer() throws {
    try release(untilBatch: 4)
    fleet.addHost()
    try fleet.run { $0.hosts[4].running != nil }
    #expect(fleet.hosts[4].running == 1)
    try fleet.finish()
    #expect(fleet.switches.last?.host == 4)
  }

  @Test("a machine reports at once only what the leader may be waiting for")
  func urgentReports() {
    let idle = TurnReport(place: 1)
    var turn = idle
    turn.phaseStart = LogIndex(9)
    let urgent = TurnReport.Standing.allCases.filter { standing in
      turn.standing = standing
      return turn.delay(after: idle) == nil
    }
    #expect(urgent == [.ready, .baking, .done, .failed])
    #expect(idle.delay(after: turn) == nil)
    turn.standing = .done
    #expect(idle.delay(after: turn) == RolloutLimits.repetition)
  }

  @Test("clones switch together")
  func clones() throws {
    fleet.addHost(named: "web-0")
    try fleet.run(for: 6)
    try fleet.release(.works, policy)
    try fleet.run { $0.hosts[0].running == 2 }
    #expect(fleet.hosts[4].running == 2 && fleet.group.rollout?.cursor.batches == 4)
  }

  @Test("after a failed rollback the machines stay, also until their turns in the next release")
  func haltedRollback() throws {
    try fleet.change { try $0.move(to: $0.push()) }
    try fleet.finish()
    fleet.behaviors[1] = .doesNotStart
    try fleet.change { try $0.rollBack(to: nil, policy) }
    try fleet.finish()
    #expect(
      fleet.group.named.version == 1 && fleet.group.rollout?.phase == .halted && running == [2, 2, 2, 2])
    try fleet.release(.works, policy)
    try fleet.finish()
    #expect(running == [3, 3, 3, 3] && fleet.hosts.map(\.starts).sorted() == [3, 3, 3, 5])
  }
}
