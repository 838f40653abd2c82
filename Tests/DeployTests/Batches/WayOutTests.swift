import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffDeploy
import StreamDiffPublish

@Suite("The ways out of an incident") struct WayOutTests {
  private static let policy = BatchPolicy(
    size: .machines(1), bake: .seconds(5), timeout: BatchSimulation.timeout)

  @Test("in every state of the fleet, each command leads where it says, and the first stops at most a batch")
  func histories() {
    let environment = ProcessInfo.processInfo.environment
    let count = environment["STREAMDIFF_SEEDS"].flatMap { UInt64($0) } ?? testSize(300, sample: 20)
    // In this history, two machines that were down start the withdrawn version just as the rollback begins.
    let lateStart: UInt64 = 273
    let seeds =
      environment["STREAMDIFF_SEED"].flatMap { UInt64($0) }.map { [$0] } ?? Array(0..<count) + [lateStart]
    var effects: Set<String> = []
    for seed in seeds {
      do {
        var history = try BatchSimulation(seed: seed, machines: 3 + Int(seed % 3), keeping: 10)
        var offered: [WayOut] = []
        try history.runHistory(seconds: 250) { fleet in
          let ways = try fleet.waysOut
          guard exchange(&offered, with: ways) != ways, fleet.now >= fleet.noQuorumUntil else { return }
          for way in ways {
            effects.insert(way.effect.filter { !$0.isNumber })
            var trial = try fleet.copy()
            try trial.follow(way, isFirst: way == ways.first)
          }
        }
      } catch {
        Issue.record("\(error); replay: STREAMDIFF_SEED=\(seed) tools/test WayOutTests")
      }
    }
    let wanted = [
      "To go back to v", "To drop v, and go back to v", "To go forward with a fix",
      "To try v again, in batches",
    ]
    if seeds.count >= 20 { #expect(Set(wanted).subtracting(effects) == []) }
  }

  @Test("after a halted rollback, the first command keeps the version that serves, and stops nothing")
  func haltedRollback() throws {
    var fleet = try BatchSimulation(seed: 1, machines: 3, keeping: 10)
    try fleet.release(.migrates, Self.policy)
    try fleet.finish()
    try fleet.change { try $0.rollBack(to: nil, Self.policy) }
    try fleet.finish()
    let first = try #require(fleet.waysOut.first)
    #expect(
      first.line(in: .default)
        == "To stay on v2, which still serves: streamdiff rollback default:stable --to v2 --batch 1")
    let starts = fleet.hosts.map(\.starts)
    try fleet.follow(first, isFirst: true)
    #expect(fleet.hosts.map(\.starts) == starts && fleet.group.rollout == nil)
    #expect(try fleet.waysOut == [])
  }

  @Test(
    "after a release in batches, the way back has batches unless there is one machine", arguments: [1, 3])
  func finishedRelease(machines: Int) throws {
    var fleet = try BatchSimulation(seed: 1, machines: machines)
    try fleet.release(.crashes(after: .seconds(60)), Self.policy)
    try fleet.run(for: 100)
    try #require(fleet.group.rollout == nil)
    #expect(
      try fleet.waysOut.map(\.command) == [
        .rollback(.stable, to: machines > 1 ? 1 : nil, batch: machines > 1 ? .machines(1) : nil)
      ])
  }

  @Test("a rollback paces machines whose reports of the withdrawn version are still on their way")
  func lateReports() throws {
    var fleet = try BatchSimulation(seed: 1, machines: 3, keeping: 10)
    fleet.muted = [0, 1, 2]
    try fleet.change { try $0.move(to: try $0.push()) }
    try fleet.run(for: 5)
    try #require(fleet.hosts.allSatisfy { $0.running == 2 })
    try fleet.change { try $0.rollBack(to: 1, Self.policy) }
    try fleet.run(for: 3)
    #expect(fleet.group.rollout != nil && fleet.hosts.allSatisfy { $0.running == 2 })
    fleet.muted = []
    try fleet.finish()
    #expect(fleet.switches.map(\.version) == [1, 1, 1])
  }

  @Test("a silent machine on a dropped candidate gets no retry")
  func silentMachine() throws {
    var fleet = try BatchSimulation(seed: 1, machines: 3)
    try fleet.release(.works, Self.policy)
    try fleet.run { $0.hosts.contains { $0.running == 2 && $0.serviceStart != nil } }
    try fleet.run(for: 1)
    fleet.hosts[fleet.switches[0].host].isDead = true
    try fleet.finish()
    try #require(fleet.currentStatus.unfinishedReturns.map(\.machines) == [1])
    #expect(try fleet.waysOut.map(\.command) == [.forgetSilent])
  }
}

extension BatchSimulation {
  fileprivate var waysOut: [WayOut] { get throws { try group.position.waysOut(by: currentStatus) } }

  /// Runs the command as the real job would, while the machines keep their faults and get no new ones.
  fileprivate mutating func follow(_ way: WayOut, isFirst: Bool) throws {
    isRough = false
    var batch: BatchSize? = .machines(1)
    var affected = Array(hosts.indices)
    switch way.command {
    case .rollback(_, let number, let size):
      batch = number == nil && group.rollout != nil ? group.rollout?.policy.size : size
      try perform(
        .rollback(to: number.map { .number(VersionNumber($0)) }, condition: .any), size, bake: .zero)
      try require(group.named.version == way.destination, "'\(way.effect)' leads to v\(group.named.version)")
      try require(group.rollout?.candidate == nil, "'\(way.effect)' keeps the candidate")
    case .publish(_, let size, let bake):
      batch = size
      try perform(.publish(via: nil), size, bake: bake)
    case .retry(_, let machine):
      let selected = RetrySelection(names: machine.map { [$0] } ?? [], channel: "stable").select(
        from: currentStatus)
      try require(selected.outcome.asked.count > 0, "a retry finds no machine")
      affected.removeAll { index in !selected.machines.contains { $0.report.name == hosts[index].name } }
      for index in affected { hosts[index].retry() }
    case .forgetSilent: return try require(currentStatus.counts[.silent] > 0, "no machine is silent")
    case .releaseHold, .untag, .checkGroup, .restartMirror: return
    }
    // The leader can only pace the machines that it sees, and cannot tell clones apart.
    let paced = affected.filter { index in
      let host = hosts[index]
      return host.isUp && !host.isLinkCut && hosts.count { $0.name == host.name } == 1
    }
    // A switch that a machine had confirmed before the command happens whatever the command is.
    var serving = Set(paced.filter { hosts[$0].isServing && hosts[$0].machine.action != .switchTree })
    var stopped: Set<Int> = []
    // A machine that is still following an earlier move is not stopped by this command.
    let goal = group.rollout?.candidate?.version ?? group.named.version
    let limit = (batch ?? .machines(1)).count(of: hosts.count) + (group.rollout?.policy.maximumFailures ?? 0)
    for _ in 0..<40 {
      try run(for: 1)
      stopped = stopped.union(serving.filter { hosts[$0].running == goal }).filter {
        hosts[$0].serviceStart == nil
      }
      serving = Set(paced.filter { hosts[$0].isServing })
      guard isFirst else { continue }
      try require(stopped.count <= limit, "'\(way.effect)' has stopped \(stopped.sorted())")
    }
  }

  /// Runs a job until the group has taken its move.
  private mutating func perform(_ goal: ReleaseMachine.Goal, _ size: BatchSize?, bake: Duration) throws {
    var job = ReleaseMachine(
      goal, on: .stable, batches: size.map { BatchPolicy(size: $0, bake: bake, timeout: Self.timeout) })
    while true {
      switch job.action {
      case .read: job.step(.read([try group.position], reports: currentStatus))
      case .push:
        let number = try group.push()
        job.step(.pushed(group.listed.first { $0.number == number }))
      case .move(let move): return try change { try $0.perform(move) }
      case .finish, .watch, .wait, .awaitReturn:
        return try require(false, "the command ends in \(job.action)")
      default: job.step(.done)
      }
    }
  }
}

extension BatchHost {
  fileprivate var isServing: Bool { serviceStart != nil && service.failingSince == nil }
}
