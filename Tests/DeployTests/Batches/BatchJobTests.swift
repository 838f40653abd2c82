import StreamDiffCore
import Testing
import StreamDiffPublish

/// `ReleaseMachine` against the simulated fleet. A job stops at each `watch`, so that a test can step in.
@Suite("Commands during a rollout in batches") final class BatchJobTests {
  private var fleet: BatchSimulation
  private let policy = BatchPolicy(size: .machines(1), bake: .seconds(5))
  private var stage: ReleaseMachine.Stage?
  private var oldMachines: [HeldReport] = []
  private var pacing: ReleaseMachine.Pacing?
  private var unpaced: [String]? { pacing?.unpaced }

  /// Three machines run v2, and have run v1.
  init() throws {
    fleet = try BatchSimulation(seed: 1, machines: 3)
    try fleet.change { try $0.move(to: $0.push()) }
    try fleet.group.apply(.keep(10))
    try fleet.finish()
  }

  private var running: [UInt64?] { fleet.hosts.map(\.running) }

  /// - Parameter number: the version that has the job's content; `nil` for a new one.
  @discardableResult
  private func publish(_ number: UInt64? = nil, inBatches: Bool = true) throws -> ReleaseMachine {
    try run(
      ReleaseMachine(.publish(via: nil), on: .stable, batches: inBatches ? policy : nil), pushing: number)
  }

  @discardableResult
  private func rollBack(inBatches: Bool = false) throws -> ReleaseMachine {
    try run(
      ReleaseMachine(.rollback(to: nil, condition: .any), on: .stable, batches: inBatches ? policy : nil))
  }

  /// Answers a job's `watch` when the rollout is over.
  @discardableResult
  private func resume(_ job: ReleaseMachine) throws -> ReleaseMachine {
    guard case .watch(let rollout, _) = job.action else {
      throw BatchSimulation.Violation(description: "\(job.action)")
    }
    try fleet.finish()
    var job = job
    job.step(.watched(fleet.group.rollout.flatMap { $0.id == rollout.id ? $0 : nil } ?? rollout))
    return try run(job)
  }

  private func run(_ start: ReleaseMachine, pushing number: UInt64? = nil) throws -> ReleaseMachine {
    var job = start
    while true {
      switch job.action {
      case .finish, .watch, .awaitFleet, .awaitReturn: return job
      case .read:
        let reports = fleet.currentStatus.machines.map(\.held).filter { held in
          fleet.hosts.contains { $0.name == held.report.name }
        }
        job.step(.read([try fleet.group.position], reports: fleet.group.status(of: reports + oldMachines)))
      case .push:
        let pushed = try number ?? fleet.group.push()
        job.step(.pushed(fleet.group.listed.first { $0.number == pushed }))
      case .tag(let tag, let version):
        try fleet.group.apply(.tag(.number(VersionNumber(version)), tag, moves: false))
        job.step(.done)
      case .move(let move):
        pacing = move.pacing
        try fleet.change { try $0.perform(move) }
        job.step(.moved(try fleet.group.position))
      case .retry(let names, _):
        for index in fleet.hosts.indices where names.contains(fleet.hosts[index].name) {
          fleet.hosts[index].retry()
        }
        job.step(.done)
      case .readNaming: job.step(.named(nil))
      case .wait(let stage, _):
        self.stage = stage
        job.step(.waited(nil, hasChannelMoved: false))
      default: job.step(.done)
      }
    }
  }

  @Test(
    "the same content attaches, and other content waits whatever becomes of the first",
    arguments: [ServiceBehavior.works, .doesNotStart])
  func competingJobs(first: ServiceBehavior) throws {
    fleet.behaviors[3] = first
    try publish()
    let rollout = try #require(fleet.group.rollout)
    let attached = try publish(3)
    let queued = try publish()
    #expect(attached.action == .watch(rollout, isOwn: true) && queued.action == .watch(rollout, isOwn: false))
    try resume(attached)
    #expect(stage?.change == (first == .works ? .moved : .dropped(for: 2)))
    let done = try resume(resume(queued))
    #expect(running == [4, 4, 4] && done.undo?.version.number == (first == .works ? 3 : 2))
  }

  @Test(
    "a rollback, or a publication of the channel's content, drops the candidate once",
    arguments: [false, true], [false, true])
  func drop(byRollback: Bool, inBatches: Bool) throws {
    let job = try publish()
    try fleet.run { $0.switches.count == 2 }
    _ = try byRollback ? rollBack(inBatches: inBatches) : publish(2, inBatches: inBatches)
    #expect(fleet.group.rollout?.phase == (byRollback || inBatches ? .returning : .dropped))
    try resume(job)
    #expect(stage?.change == .dropped(for: 2) && running == [2, 2, 2])
    #expect(try rollBack().action == .finish(.refused(.alreadyDropped(3, for: 2))))
  }

  @Test("a hotfix wins, and its rollback leads to the version that most machines had left for the candidate")
  func hotfix() throws {
    let job = try publish()
    try fleet.run { $0.switches.count == 3 }
    try publish(inBatches: false)
    try resume(job)
    #expect(stage?.change == .dropped(for: 4) && running == [4, 4, 4])
    try rollBack()
    #expect(fleet.group.named.version == 2)
  }

  @Test("only a rollback with a chosen pace releases the machines of a halted one", arguments: [false, true])
  func haltedRollback(inBatches: Bool) throws {
    fleet.behaviors[1] = .doesNotStart
    try resume(rollBack(inBatches: true))
    #expect(stage?.isHalted == true && running == [2, 2, 2])
    fleet.behaviors[1] = .works
    for selector: VersionSelector? in [nil, .number(VersionNumber(1))] {
      // These batches are the default of a deploy file.
      let job = try run(
        ReleaseMachine(
          .rollback(to: selector, condition: .any), on: .stable, batches: inBatches ? policy : nil,
          requiresTurns: false))
      #expect(job.action == .finish(.refused(.haltedRollback(to: 1))))
      #expect(job.waysOut.map(\.destination).prefix(2) == [2, 1])
    }
    _ = try run(
      ReleaseMachine(
        .rollback(to: nil, condition: .any), on: .stable, batches: inBatches ? policy : nil,
        usesDefaultPace: inBatches))
    try fleet.finish()
    #expect(running == [1, 1, 1] && fleet.group.rollout == nil)
  }

  @Test(
    "machines that cannot take turns are named, and refuse the job if there are no others",
    arguments: [false, true])
  func formerRelease(isAlone: Bool) throws {
    var report = MachineReport(name: "old")
    report.channel = "stable"
    report.follows = true
    oldMachines = [HeldReport(report, from: .anonymous, age: .zero)]
    if isAlone { fleet.hosts = [] }
    let job = try publish()
    #expect(isAlone ? job.action == .finish(.refused(.noTurns(["old"], on: .stable))) : unpaced == ["old"])
    #expect(fleet.group.retains(3) == !isAlone)
  }

  @Test(
    "an operator's drop refuses the job that waits behind it, and no later one", arguments: [false, true])
  func queuedJob(isRecordReplaced: Bool) throws {
    try publish()
    var queued = try publish()
    try fleet.run { $0.switches.count == 1 }
    try rollBack()
    let later = try publish()
    try fleet.finish()
    let dropped = try #require(fleet.group.rollout)
    if isRecordReplaced { try resume(later) }
    queued.step(.watched(dropped))
    guard case .finish(.refused(.rolledBackMeanwhile(.stable, version: 4, let drop))) = queued.action else {
      throw BatchSimulation.Violation(description: "\(queued.action)")
    }
    #expect(drop?.from == 3 && drop?.to == 2)
    if !isRecordReplaced { try resume(later) }
    #expect(fleet.group.rollout?.candidate?.version == 5)
  }

  @Test("an operator's drop refuses a job that is still uploading")
  func uploadingJob() throws {
    try publish()
    var job = ReleaseMachine(.publish(via: nil), on: .stable)
    job.step(.read([try fleet.group.position], reports: nil))
    try rollBack()
    guard case .finish(.refused(.rolledBackMeanwhile)) = try run(job).action else {
      throw BatchSimulation.Violation(description: "the job has moved the channel to \(fleet.group.named)")
    }
  }

  /// v3 migrates the database, and then fails on the last machine. One more machine fails to return.
  private func haltReturn(after batches: Int = 2) throws {
    fleet.behaviors[3] = .migrates
    let job = try publish()
    try fleet.run { $0.hosts.count { $0.running == 3 && $0.serviceStart != nil } == batches }
    fleet.behaviors[3] = .doesNotStart
    try resume(job)
    #expect(stage?.isHalted == true && fleet.group.rollout?.hasHaltedReturn == true)
  }

  @Test("a rollback counts the machines that still run the dropped version, and one with --to moves them")
  func unfinishedReturn() throws {
    try haltReturn()
    let refused = try rollBack()
    guard case .finish(.refused(.notReturned(let unfinished))) = refused.action else {
      throw BatchSimulation.Violation(description: "the rollback does not count the machines")
    }
    #expect(unfinished.text == "1 machine still runs the dropped v3")
    #expect(refused.waysOut.map(\.destination) == [nil, 2, 3])
    fleet.environment.schema = 0
    _ = try run(ReleaseMachine(.rollback(to: .number(VersionNumber(2)), condition: .any), on: .stable))
    try fleet.run(for: 5)
    #expect(running == [2, 2, 2] && fleet.hosts.allSatisfy { $0.serviceStart != nil })
  }

  @Test("a fix starts although the return has halted", arguments: [false, true])
  func fixAfterHalt(inBatches: Bool) throws {
    try haltReturn()
    try publish(inBatches: inBatches)
    #expect(fleet.group.named.version == 4 && pacing?.endsHaltedReturn == (inBatches ? true : nil))
    try fleet.finish()
    #expect(running == [4, 4, 4] && fleet.hosts.allSatisfy { $0.serviceStart != nil })
  }

  @Test("a job that has waited behind a rollout is not the fix of its halted return")
  func queuedJobAfterHalt() throws {
    fleet.behaviors[3] = .migrates
    let job = try publish()
    let queued = try publish()
    try fleet.run { $0.hosts.count { $0.running == 3 && $0.serviceStart != nil } == 2 }
    fleet.behaviors[3] = .doesNotStart
    try resume(job)
    try #require(fleet.group.rollout?.hasHaltedReturn == true)
    var waiting = try resume(queued)
    try #require(waiting.action == .awaitReturn(fleet.group.rollout!))
    waiting.step(.done)
    #expect(try run(waiting).action == .finish(.refused(.haltedReturn(.stable, version: 4))))
    #expect(fleet.group.named.version == 2 && fleet.group.rollout?.hasHaltedReturn == true)
  }

  @Test("the dropped content waits for the halted return, and is then a candidate", arguments: [false, true])
  func repeatedAfterHalt(resumes: Bool) throws {
    try haltReturn()
    var job = try publish(3)
    try #require(job.action == .awaitReturn(fleet.group.rollout!))
    if resumes {
      fleet.environment.schema = 0
      try fleet.run { $0.group.rollout?.isHalted == false }
    }
    job.step(.done)
    job = try run(job)
    #expect(fleet.group.named.version == 2)
    guard resumes else {
      #expect(job.action == .finish(.refused(.haltedReturn(.stable, version: 3))))
      #expect(job.waysOut.contains { $0.command == .rollback(.stable, to: 2, batch: .machines(1)) })
      fleet.dropped = []
      try publish(3, inBatches: false)
      return #expect(fleet.group.named.version == 3)
    }
    try resume(job)
    #expect(fleet.group.rollout?.candidate?.version == 3 && fleet.group.rollout?.bake == policy.bake)
  }

  @Test("the leader bakes a fix, also after an election", arguments: [false, true])
  func bakedFix(elects: Bool) throws {
    for _ in 0..<3 { fleet.addHost() }
    try fleet.run(for: 6)
    try haltReturn(after: 5)
    fleet.behaviors[4] = .crashes(after: .seconds(22))
    let baked = BatchPolicy(size: .machines(1), bake: .seconds(22))
    let job = try run(ReleaseMachine(.publish(via: nil), on: .stable, batches: baked))
    try fleet.run(for: 15)
    if elects { fleet.elect() }
    try resume(job)
    #expect(
      stage?.isHalted == true && fleet.group.rollout?.halt?.detail.contains("health check failed") == true)
    #expect(fleet.group.named.version == 4 && running.count { $0 == 3 } >= 2)
  }

  @Test("after a fix has failed too, a plain rollback is refused, and an outage moves no machine")
  func failedFix() throws {
    for _ in 0..<3 { fleet.addHost() }
    try fleet.run(for: 6)
    try haltReturn(after: 5)
    fleet.behaviors[4] = .doesNotStart
    try resume(publish())
    try #require(fleet.group.rollout?.phase == .halted)
    #expect(try rollBack().action == .finish(.refused(.unfinishedFix(4))))
    let remaining = running.count { $0 == 3 }
    try publish()
    fleet.environment.databaseDownUntil = fleet.now + .seconds(8)
    try fleet.run(for: 8)
    #expect(remaining == 3 && running.count { $0 == 3 } == 3)
    try fleet.finish()
    #expect(running.allSatisfy { $0 == 5 })
  }

  @Test(
    "a release names the machines that are unhealthy before it, and they go first", arguments: [false, true])
  func unhealthyMachine(isStarting: Bool) throws {
    fleet.hosts[1].service.isSick = true
    if isStarting { fleet.hosts[1].restart(now: fleet.now) }
    try fleet.run(for: 8)
    try publish()
    #expect(pacing?.unhealthy == ["web-1"] && pacing?.bakesWithoutChecks == false)
    try fleet.run { !$0.switches.isEmpty }
    #expect(fleet.switches[0].host == 1)
  }

  @Test(
    "a healed machine takes the channel's version, whenever it heals after a candidate has failed on it",
    arguments: [0, 1], [0, 2, 10, 30, 60, 120])
  func healedMachine(maximumFailures: Int, secondsUntilHealed: Int) throws {
    fleet.hosts[1].service.isSick = true
    try publish(inBatches: false)
    try fleet.run(for: 3 * Int(BatchHost.startTimeout.components.seconds))
    try #require(running == [3, 2, 3])
    try fleet.release(
      .works, BatchPolicy(size: .machines(1), bake: .seconds(5), maximumFailures: maximumFailures))
    try fleet.run { $0.hosts[1].running == 4 }
    try fleet.run { $0.hosts[1].running == 2 }
    try fleet.run(for: secondsUntilHealed)
    fleet.hosts[1].service.isSick = false
    try fleet.finish()
    try fleet.run(for: 30)
    #expect(fleet.group.named.version == (maximumFailures == 0 ? 3 : 4))
    #expect(running.allSatisfy { $0 == fleet.group.named.version })
  }

  @Test(
    "a rollback skips a version on which the machines were unhealthy, if an earlier one is retained",
    arguments: [ServiceBehavior.works, .doesNotStart], [false, true])
  func unhealthyVersion(next: ServiceBehavior, retainsEarlier: Bool) throws {
    if !retainsEarlier {
      try fleet.group.apply(.untag(.stable))
      try fleet.change { try $0.move(to: 2) }
    }
    fleet.behaviors = [2: .crashes(after: .seconds(1)), 3: next]
    try fleet.run(for: 6)
    try publish(inBatches: false)
    try fleet.run(for: 15)
    try rollBack()
    #expect(fleet.group.named.version == (retainsEarlier ? 1 : 2))
    #expect(stage?.rollback?.skippedAsFailed == (retainsEarlier ? [2] : []))
  }

  @Test("a release waits for a silent fleet, and a rollback does not", arguments: [false, true])
  func silentFleet(returns: Bool) throws {
    for index in fleet.hosts.indices { fleet.hosts[index].isLinkCut = true }
    try fleet.run(for: 31)
    var job = try publish()
    try #require(job.action == .awaitFleet(.stable))
    var wait = FleetWait()
    func isOver(at second: Int) -> Bool {
      wait.isOver(with: ChannelFleet(of: .stable, in: fleet.currentStatus), now: .seconds(second))
    }
    #expect(![0, 100].contains(where: isOver))
    fleet.hosts[0].isLinkCut = !returns
    #expect([101, 130, 131].map(isOver) == [false, false, returns])
    job.step(.done)
    job = try run(job)
    guard !returns else { return #expect(fleet.group.rollout?.candidate?.version == 3) }
    #expect(job.action == .finish(.refused(.silentFleet(["web-0", "web-1", "web-2"], on: .stable))))
    #expect(fleet.group.named.version == 2)
    try rollBack(inBatches: true)
    #expect(fleet.group.named.version == 1)
  }

  @Test("machines that have stopped cleanly are not waited for")
  func stoppedFleet() throws {
    for index in fleet.hosts.indices {
      fleet.hosts[index].hasEnded = true
      try fleet.report(index)
      fleet.hosts[index].isDead = true
    }
    try fleet.run(for: 31)
    #expect(try publish().action == .finish(.done) && fleet.group.named.version == 3)
  }

  @Test("--expect is checked before the first switch, but not before a rollback")
  func expectedMachines() throws {
    let job = try run(ReleaseMachine(.publish(via: nil), on: .stable, batches: policy, expectedMachines: 4))
    #expect(job.action == .finish(.refused(.tooFewMachines(3, expected: 4))) && fleet.group.rollout == nil)
    _ = try run(
      ReleaseMachine(.rollback(to: nil, condition: .any), on: .stable, batches: policy, expectedMachines: 4))
    #expect(fleet.group.named.version == 1)
  }

  @Test("a channel without machines moves at once")
  func noMachines() throws {
    fleet.hosts = []
    #expect(try publish().action == .finish(.done) && unpaced == nil && fleet.group.named.version == 3)
  }
}
