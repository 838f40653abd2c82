import StreamDiffCore
import Testing

/// `ReleaseMachine` against the simulated fleet. A job stops at each `watch`, so that a test can step in.
@Suite("Commands during a rollout in batches") final class BatchJobTests {
  private var fleet: BatchSimulation
  private let policy = BatchPolicy(size: .machines(1), bake: .seconds(5))
  private var stage: ReleaseMachine.Stage?
  private var oldMachines: [HeldReport] = []
  private var unpaced: [String]?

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
    job.step(.watched(rollout))
    return try run(job)
  }

  private func run(_ start: ReleaseMachine, pushing number: UInt64? = nil) throws -> ReleaseMachine {
    var job = start
    while true {
      switch job.action {
      case .finish, .watch: return job
      case .read:
        let reports = fleet.hosts.indices.map {
          HeldReport(fleet.hosts[$0].report(), from: .anonymous, age: .zero)
        }
        job.step(.read([try fleet.group.position], reports: fleet.group.status(of: reports + oldMachines)))
      case .push:
        let pushed = try number ?? fleet.group.push()
        job.step(.pushed(fleet.group.listed.first { $0.number == pushed }))
      case .tag(let tag, let version):
        try fleet.group.apply(.tag(.number(VersionNumber(version)), tag, moves: false))
        job.step(.done)
      case .move(let move):
        unpaced = move.pacing?.unpaced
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

  @Test("another rollback releases the machines of a halted one", arguments: [false, true])
  func haltedRollback(inBatches: Bool) throws {
    fleet.behaviors[1] = .doesNotStart
    try resume(rollBack(inBatches: true))
    #expect(stage?.isHalted == true && running == [2, 2, 2])
    fleet.behaviors[1] = .works
    try rollBack(inBatches: inBatches)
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

  @Test("a channel without machines moves at once")
  func noMachines() throws {
    fleet.hosts = []
    #expect(try publish().action == .finish(.done) && unpaced == nil && fleet.group.named.version == 3)
  }
}
