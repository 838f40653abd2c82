import StreamDiffCore
@testable import CoreSupport
import StreamDiffDeploy

/// Runs the state machine, the leader's planner and the machines against each other, one second at a time. It judges by what
/// the machines really do, not by their reports.
struct BatchSimulation {
  struct Violation: Error, CustomStringConvertible { let description: String }

  static let timeout = Duration.seconds(90)

  var group: BatchGroup
  var hosts: [BatchHost] = []
  var environment = ServiceEnvironment()
  /// Whether machines are slow, and reports and proposals are late or lost.
  var isRough = false
  var noQuorumUntil = Duration.zero
  var incompleteUntil = Duration.zero
  var random: SplitMix64
  var seen: Set<String> = []
  /// The hosts that the leader cannot count in this phase: they have joined, restarted or returned during it.
  var latecomers: Set<Int> = []
  /// The hosts whose reports are held up.
  var muted: Set<Int> = []
  /// The hosts whose good tree may be out of reach.
  var damaged: Set<Int> = []
  /// The candidates that must not reach the channel.
  var dropped: Set<UInt64> = []
  private(set) var now = Duration.zero
  /// The hosts in the order in which they have switched during rollouts, and to what.
  private(set) var switches: [(host: Int, version: UInt64)] = []

  private var reports: [String: (report: MachineReport, time: Duration)] = [:]
  private var sent: [Int: (report: MachineReport, time: Duration)] = [:]
  private var inFlight: [(report: MachineReport, arrival: Duration)] = []
  private var planner: (id: LogIndex, planner: BatchPlanner)?
  private var proposals: [(step: BatchStep, revision: LogIndex, arrival: Duration)] = []
  private var electionTime = Duration.zero
  private var everNamed: Set<UInt64> = [1]
  /// The hosts that have used a turn and whose service is not up yet, with their rollouts.
  private var switching: [Int: LogIndex] = [:]
  /// The hosts whose working service a switch has stopped, until it has started again.
  private var stopped: [Int: (phase: LogIndex, failingSince: Duration?)] = [:]
  /// The hosts that have last found a halt when they asked the server for their target.
  private var halted: Set<Int> = []
  /// The versions that each host has started.
  private var started: [Int: Set<UInt64>] = [:]
  private var largestBatch = 0
  /// The version on which each host's service was unhealthy when a switch stopped it.
  private(set) var leftUnhealthy: [Int: UInt64] = [:]
  private var moves: [VersionLog.Move] = []

  /// - Parameter keeping: how many versions the group retains without a tag.
  init(seed: UInt64, machines: Int, keeping: Int = 1) throws {
    random = SplitMix64(seed: seed)
    group = try BatchGroup()
    try group.apply(.keep(keeping))
    for _ in 0..<machines { addHost() }
    try run(for: 6)
  }

  /// A simulation that goes on independently of this one.
  func copy() throws -> Self {
    var copy = self
    copy.group.state = try group.state.copy()
    return copy
  }

  var behaviors: [UInt64: ServiceBehavior] {
    get { environment.behaviors }
    set { environment.behaviors = newValue }
  }

  /// The reports that the hosts would send now.
  var currentStatus: RolloutStatus {
    let current = hosts.filter { !$0.isDead && !$0.isLinkCut }.map { host in
      var host = host
      return HeldReport(host.report(), from: .anonymous, age: .zero)
    }
    let earlier = reports.values.filter { held in !current.contains { $0.report.name == held.report.name } }
    return group.status(
      of: current + earlier.map { HeldReport($0.report, from: .anonymous, age: now - $0.time) })
  }

  mutating func chance(_ percent: Int) -> Bool { Int.random(in: 0..<100, using: &random) < percent }

  mutating func addHost(named name: String? = nil) {
    latecomers.insert(hosts.count)
    hosts.append(BatchHost(name ?? "web-\(hosts.count)", process: UInt64(hosts.count + 1)))
  }

  mutating func elect(after outage: Duration = .zero) {
    planner = nil
    noQuorumUntil = now + outage
    electionTime = noQuorumUntil
  }

  /// Applies a command or a step.
  mutating func change(_ body: (inout BatchGroup) throws -> Void) throws {
    let before = group.rollout
    try body(&group)
    let named = group.named.version
    everNamed.insert(named)
    moves = try group.position.moves
    // An operator may choose a dropped candidate after all.
    if group.rollout?.isRollback == true { dropped.remove(named) }
    if let candidate = before?.candidate, group.rollout?.candidate != candidate, named != candidate.version {
      dropped.insert(candidate.version)
    }
    if let candidate = group.rollout?.candidate {
      dropped.remove(candidate.version)
      try require(group.retains(candidate.version), "the candidate is forgotten")
    }
    try require(!dropped.contains(named), "the channel names the dropped v\(named)")
    guard let rollout = group.rollout else { return }
    if rollout.hasHaltedReturn { seen.insert("halted return") }
    if rollout.id != before?.id {
      largestBatch = 0
      latecomers = latecomers.filter { !isListed($0) }
    }
    // A batch that is open keeps its size when an operator repeats the command with a smaller one.
    if let before, before.phaseStart == rollout.phaseStart, rollout.cursor.batch > 0 {
      largestBatch = max(largestBatch, before.policy.size.count(of: hosts.count))
    }
    seen.formUnion([rollout.phase.rawValue, rollout.halt?.cause.rawValue ?? ""])
    if rollout.cursor.isSecondPass { seen.insert("second pass") }
  }

  @discardableResult
  mutating func release(_ behavior: ServiceBehavior, _ policy: BatchPolicy) throws -> UInt64 {
    let number = try group.push()
    behaviors[number] = behavior
    try change { try $0.release(number, policy) }
    return number
  }

  mutating func run(for seconds: Int) throws { for _ in 0..<seconds { try tick() } }

  mutating func run(until isReached: (BatchSimulation) -> Bool) throws {
    let end = now + .seconds(1500)
    while !isReached(self) {
      try require(now < end, "the rollout does not end")
      try tick()
    }
  }

  /// Runs until no rollout does, and lets the machines catch up.
  mutating func finish() throws {
    try run { $0.group.rollout?.isInProgress != true && $0.now >= $0.noQuorumUntil }
    try run(for: 15)
  }

  func require(_ holds: Bool, _ problem: @autoclosure () -> String) throws {
    guard !holds else { return }
    let fleet = hosts.map { "\($0.name) v\($0.running ?? 0) \($0.machine.action)\($0.isUp ? "" : " down")" }
    throw Violation(
      description:
        "\(problem()) at \(now): \(group.rollout.map { BatchProgress($0).summary } ?? ""), \(fleet)")
  }

  private mutating func tick() throws {
    now += .seconds(1)
    let server =
      now >= noQuorumUntil
      ? BatchHost.Server(view: group.view, retained: group.versions.map(\.number.rawValue), moves: moves)
      : nil
    for index in hosts.indices where hosts[index].isUp {
      let reached = hosts[index].isLinkCut ? nil : server
      if let view = reached?.view, view != hosts[index].view, !isRough || chance(50) {
        hosts[index].observe(view)
      }
      hosts[index].checkHealth(in: environment, hasServer: reached != nil, now: now)
      for _ in 0..<4 { guard try step(index, reached) else { break } }
      try report(index)
    }
    deliverReports()
    guard server != nil else { return }
    try plan()
    for proposal in proposals where proposal.arrival <= now {
      try change { try $0.take(proposal.step, at: proposal.revision) }
    }
    proposals.removeAll { [now] in $0.arrival <= now }
  }

  // MARK: Machines

  /// - Returns: whether the host goes on within this second.
  private mutating func step(_ index: Int, _ reached: BatchHost.Server?) throws -> Bool {
    let before = hosts[index]
    let action = before.machine.action
    if isRough, chance(action == .exec ? 60 : 15) { return false }
    if case .goBack = action, before.serviceStart != nil {
      try require(before.site.activated != before.site.current, "a health check reverts a good tree")
    }
    if before.isAboutToLaunch {
      // A candidate that has failed its checks is restarted if the machine has no way back.
      let hasFailedTrial = before.machine.live.isOnTrial && before.service.failingSince != nil
      try require(
        before.serviceStart == nil || before.site.activated == nil || hasFailedTrial,
        "a service restarts without a switch")
    }
    var server = reached
    if action == .fallBack, let failed = before.site.current?.offer.content {
      server?.fallback = try lastGood(
        before: failed, for: index, needsMajority: before.machine.rules.fallbackNeedsMajority)
      if server?.fallback != nil { seen.insert("fallback") }
    } else if action == .resolve,
      before.site.record.failures[objectionsTo: before.site.activated?.offer.content] != []
    {
      server?.fallback = try lastGood(before: group.named, for: index, needsMajority: false)
    }
    var shared = environment
    defer { environment = shared }
    guard hosts[index].step(server, &shared, now: now) else { return false }

    let host = hosts[index]
    if let good = host.site.activated?.offer.content.version {
      try require(everNamed.contains(good), "the unproven v\(good) has become a good tree")
    }
    try judgeReturn(of: index, from: before)
    if host.machine.target.substituted != nil { seen.insert("substitute") }
    if action == .resolve, let server {
      if server.view.rollout?.isHalted == true { halted.insert(index) } else { halted.remove(index) }
    }
    if action == .exec || host.serviceStart != nil && action != .confirm && action != .confirmAgain {
      switching[index] = nil
    }
    if action == .exec, host.serviceStart != nil { started[index, default: []].insert(host.running!) }
    if host.serviceStart != nil, !host.machine.action.switches { stopped[index] = nil }
    if host.serviceStart != nil, !action.switches, host.machine.action.switches {
      try judgeStop(of: index)
      if host.machine.action == .switchTree { try judgeSwitch(of: index, hasQuorum: server != nil) }
    }
    return host.machine.action != .exec
  }

  private mutating func lastGood(before failed: MachineReport.Content, for index: Int, needsMajority: Bool)
    throws
    -> MachineReport.Content?
  {
    let position = try group.position
    let others = FleetCensus(of: position, in: currentStatus, without: hosts[index].report().process)
    return position.fallback(from: failed, by: others, needsMajority: needsMajority).map { .init($0) }
  }

  /// A host must not return by itself to a version that was unhealthy there, once it knows that the channel has withdrawn it.
  private mutating func judgeReturn(of index: Int, from before: BatchHost) throws {
    let host = hosts[index]
    if host.serviceStart != nil, host.service.failedChecks == 0, leftUnhealthy[index] == host.running {
      leftUnhealthy[index] = nil
    }
    guard let former = before.running, let running = host.running, running != former else { return }
    let isWithdrawn = host.view?.named.map { $0.version < running } ?? false
    if case .goBack = before.machine.action, isWithdrawn {
      try require(
        leftUnhealthy[index] != running, "\(host.name) returns to the unhealthy, withdrawn v\(running)")
      seen.insert("return to a withdrawn version")
    }
    if before.serviceStart != nil, before.site.activated == before.site.current {
      leftUnhealthy[index] = before.service.failedChecks >= 2 ? former : nil
    }
  }

  /// Whether a host's checks have failed for so long, or since before the operator's command, that no switch can harm it.
  private func isAlreadyDown(failingSince: Duration?, in rollout: BatchRollout) -> Bool {
    guard let failingSince, rollout.phase != .advancing else { return false }
    // The machine counts from the time at which a check was due, and learns of the command a little later.
    if now - failingSince >= .seconds(28) { return true }
    return rollout.isOperatorsWayBack
  }

  /// Judges a host that has decided to stop its service, by what that host knows of the rollout.
  private mutating func judgeStop(of index: Int) throws {
    let host = hosts[index]
    let isInHalt = host.view.map { $0.rollout?.isHalted == true } ?? halted.contains(index)
    try require(!isInHalt, "\(host.name) stops its service during a halt")
    guard let rollout = host.view?.rollout, rollout.id == group.rollout?.id else { return }
    let takesChannelFirst = rollout.phase == .advancing && host.running != rollout.content.version
    let isOwnChoice = host.machine.action != .switchTree || host.machine.target.content == rollout.content
    if takesChannelFirst, !isOwnChoice { return }
    stopped[index] = (rollout.phaseStart, host.service.failingSince)
    largestBatch = max(largestBatch, rollout.policy.size.count(of: hosts.count))
    let counted = stopped.filter { other, stop in
      stop.phase == rollout.phaseStart && isCounted(other)
        && !isAlreadyDown(failingSince: stop.failingSince, in: rollout)
    }
    try require(
      counted.count <= largestBatch + rollout.policy.maximumFailures,
      "the switches of one phase have stopped \(counted.keys.sorted())")
  }

  private mutating func judgeSwitch(of index: Int, hasQuorum: Bool) throws {
    let host = hosts[index]
    let target = host.machine.target.content!
    try require(hasQuorum, "a machine switches without a quorum")
    let isCandidate = target == group.rollout?.candidate
    try require(
      isCandidate || everNamed.contains(target.version), "a machine switches to a dropped candidate")
    guard let rollout = group.rollout, rollout.holdsMachines, isCandidate || rollout.phase != .advancing
    else { return }
    switches.append((index, target.version))
    guard rollout.phase == .advancing || host.service.failingSince == nil else { return }
    switching[index] = rollout.id
    let counted = switching.filter { $0.value == rollout.id && isCounted($0.key) }
    let isNewPhase = counted.keys.contains { stopped[$0]?.phase != rollout.phaseStart }
    // A machine of the former phase that has not come up is already down, and one that has timed out may be tolerated.
    let hasStuckMachine = counted.keys.contains { hosts[$0].service.failingSince != nil }
    guard !hasStuckMachine || !isNewPhase && rollout.policy.maximumFailures == 0 else { return }
    try require(counted.count <= largestBatch, "\(counted.keys.sorted()) are switching at once")
  }

  /// The leader sees only one of several clones, so the others may lag.
  private func isCounted(_ index: Int) -> Bool {
    let host = hosts[index]
    return host.isUp && !host.isLinkCut && !latecomers.contains(index)
      && hosts.count { $0.name == host.name } == 1
  }

  private func isListed(_ index: Int) -> Bool {
    guard let held = reports[hosts[index].name], held.report.running != nil else { return false }
    return held.report.process == sent[index]?.report.process && now - held.time < .seconds(10)
  }

  // MARK: Reports

  mutating func report(_ index: Int) throws {
    guard !hosts[index].isLinkCut, !muted.contains(index) else { return }
    let report = hosts[index].report()
    let claimsStart =
      report.isExecuted || report.isHealthy == true || [.baking, .done].contains(report.standing)
    try require(!claimsStart || hosts[index].serviceStart != nil, "\(report.name) reports a start in vain")
    if report.turn?.isAlreadyDown == true { seen.insert("already down") }
    if report.failure?.stage == .held { seen.insert("hold") }
    sent[index]?.report.sequence = report.sequence
    if let last = sent[index], last.report == report, now - last.time < .seconds(9) { return }
    // A machine repeats a report that no member has acknowledged.
    if isRough, chance(20) { return }
    sent[index] = (report, now)
    inFlight.append((report, now + .seconds(isRough ? Int.random(in: 0...4, using: &random) : 0)))
  }

  private mutating func deliverReports() {
    for (report, arrival) in inFlight where arrival <= now {
      let held = reports[report.name]?.report
      if held?.process != report.process || held!.sequence < report.sequence {
        reports[report.name] = (report, now)
      }
    }
    inFlight.removeAll { [now] in $0.arrival <= now }
  }

  // MARK: The leader

  private mutating func plan() throws {
    guard let rollout = group.rollout, rollout.isRunning else { return }
    if planner?.id != rollout.id { planner = (rollout.id, BatchPlanner(for: rollout, now: now)) }
    var status = group.status(
      of: reports.values.map { HeldReport($0.report, from: .anonymous, age: now - $0.time) })
    status.members = [.init(node: 2, address: "")]
    if now < incompleteUntil { status.members[0].error = "timed out" }
    guard let step = planner?.planner.step(rollout, by: status, now: now) else { return }
    proposals.append(
      (step, rollout.revision, now + .seconds(isRough ? Int.random(in: 0...3, using: &random) : 0)))
    if rollout.hasHaltedReturn { seen.insert("resumed return") }
    if case .halt = step { return }
    if rollout.isFix, rollout.bake > .zero, rollout.cursor.batch > 0 {
      try require(now - electionTime >= rollout.bake, "a new leader has not restarted the bake of a fix")
    }
    guard rollout.phase == .advancing else { return }
    try judgeProgress(of: rollout, by: status)
    guard step == .finish else { return }
    let missed = hosts.indices.filter {
      isCounted($0) && started[$0]?.contains(rollout.content.version) != true
    }
    try require(missed.count <= rollout.policy.maximumFailures, "the release succeeds without \(missed)")
  }

  private func judgeProgress(of rollout: BatchRollout, by status: RolloutStatus) throws {
    try require(status.isComplete, "the rollout advances on an incomplete list")
    let failed = status.batches[0].counts[.failed] ?? 0
    try require(failed <= rollout.policy.maximumFailures, "the rollout advances after \(failed) failures")
    guard rollout.cursor.batch > 0 else { return }
    try require(now - electionTime >= rollout.bake, "a new leader has not restarted the bake")
    guard rollout.policy.maximumFailures == 0 else { return }
    for index in hosts.indices where isCounted(index) && hosts[index].running == rollout.content.version {
      guard hosts[index].serviceStart != nil else { continue }
      try require(hosts[index].service.longestHealth >= rollout.bake, "\(hosts[index].name) has not baked")
      if case .crashes(let time) = behaviors[rollout.content.version] {
        try require(time > rollout.bake, "a version that crashes has passed its bake")
      }
    }
  }
}

extension DeploymentMachine.Action {
  fileprivate var switches: Bool {
    if case .goBack = self { true } else { self == .switchTree || self == .fallBack }
  }
}
