import StreamDiffCore

/// Runs the state machine, the leader's planner and the machines against each other, one second at a time. It judges by what
/// the machines really do, not by their reports.
struct BatchSimulation {
  struct Violation: Error, CustomStringConvertible { let description: String }

  static let timeout = Duration.seconds(90)

  var group: BatchGroup
  var hosts: [BatchHost] = []
  var behaviors: [UInt64: ServiceBehavior] = [:]
  /// Whether machines are slow, and reports and proposals are late or lost.
  var isRough = false
  var noQuorumUntil = Duration.zero
  var incompleteUntil = Duration.zero
  var random: SplitMix64
  var seen: Set<String> = []
  /// The hosts that the leader cannot count in this phase: they have joined, restarted or returned during it.
  var latecomers: Set<Int> = []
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
  private var dropped: Set<UInt64> = []
  /// The hosts that have used a turn and whose service is not up yet, with their rollouts.
  private var switching: [Int: LogIndex] = [:]
  private var largestBatch = 0

  init(seed: UInt64, machines: Int) throws {
    random = SplitMix64(seed: seed)
    group = try BatchGroup()
    for _ in 0..<machines { addHost() }
    try run(for: 6)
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
    if let candidate = before?.candidate, group.rollout?.candidate != candidate, named != candidate.version {
      dropped.insert(candidate.version)
    }
    if let candidate = group.rollout?.candidate {
      dropped.remove(candidate.version)
      try require(group.retains(candidate.version), "the candidate is forgotten")
    }
    try require(!dropped.contains(named), "the channel names the dropped v\(named)")
    guard let rollout = group.rollout else { return }
    if rollout.id != before?.id {
      largestBatch = 0
      latecomers = latecomers.filter { !isListed($0) }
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
    try run { $0.group.rollout?.isRunning != true && $0.now >= $0.noQuorumUntil }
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
    let view = now >= noQuorumUntil ? group.view : nil
    for index in hosts.indices where hosts[index].isUp {
      if let view, view != hosts[index].view, !isRough || chance(50) { hosts[index].observe(view) }
      hosts[index].checkHealth(behaviors, now: now)
      for _ in 0..<4 { guard try step(index, view) else { break } }
      report(index)
    }
    deliverReports()
    guard view != nil else { return }
    try plan()
    for proposal in proposals where proposal.arrival <= now {
      try change { try $0.take(proposal.step, at: proposal.revision) }
    }
    proposals.removeAll { [now] in $0.arrival <= now }
  }

  // MARK: Machines

  /// - Returns: whether the host goes on within this second.
  private mutating func step(_ index: Int, _ view: ChannelView?) throws -> Bool {
    let action = hosts[index].machine.action
    if isRough, chance(action == .exec ? 60 : 15) { return false }
    let wasServing = hosts[index].serviceStart != nil && hosts[index].machine.trialFailure == nil
    if case .goBack = action, hosts[index].serviceStart != nil {
      try require(
        hosts[index].site.activated != hosts[index].site.current, "a health check reverts a good tree")
    }
    if action == .exec {
      try require(
        hosts[index].serviceStart == nil || hosts[index].site.activated == nil,
        "a service restarts without a switch")
    }
    guard hosts[index].step(view, behaviors, now: now) else { return false }
    if let good = hosts[index].site.activated?.offer.content.version {
      try require(everNamed.contains(good), "the unproven v\(good) has become a good tree")
    }
    if action == .exec { switching[index] = nil }
    if hosts[index].machine.action == .switchTree, wasServing {
      try judgeSwitch(of: index, hasQuorum: view != nil)
    }
    return hosts[index].machine.action != .exec
  }

  private mutating func judgeSwitch(of index: Int, hasQuorum: Bool) throws {
    let target = hosts[index].machine.target!.content
    try require(hasQuorum, "a machine switches without a quorum")
    let isCandidate = target == group.rollout?.candidate
    try require(
      isCandidate || everNamed.contains(target.version), "a machine switches to a dropped candidate")
    guard let rollout = group.rollout, rollout.holdsMachines, isCandidate || rollout.phase != .advancing
    else { return }
    try require(rollout.phase != .halted, "a machine switches in a halted rollback")
    switches.append((index, target.version))
    switching[index] = rollout.id
    largestBatch = max(largestBatch, rollout.policy.size.count(of: hosts.count))
    let counted = switching.filter { $0.value == rollout.id && isCounted($0.key) }
    try require(counted.count <= largestBatch, "\(counted.keys.sorted()) are switching at once")
  }

  /// The leader sees only one of several clones, so the others may lag.
  private func isCounted(_ index: Int) -> Bool {
    hosts[index].isUp && !latecomers.contains(index) && hosts.count { $0.name == hosts[index].name } == 1
  }

  private func isListed(_ index: Int) -> Bool {
    guard let held = reports[hosts[index].name], held.report.running != nil else { return false }
    return held.report.process == sent[index]?.report.process && now - held.time < .seconds(10)
  }

  // MARK: Reports

  mutating func report(_ index: Int) {
    let report = hosts[index].report()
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
    if case .halt = step { return }
    if rollout.phase == .advancing { try judgeProgress(of: rollout, by: status) }
  }

  private func judgeProgress(of rollout: BatchRollout, by status: RolloutStatus) throws {
    try require(status.isComplete, "the rollout advances on an incomplete list")
    let failed = status.batches[0].counts[.failed] ?? 0
    try require(failed <= rollout.policy.maximumFailures, "the rollout advances after \(failed) failures")
    guard rollout.cursor.batch > 0 else { return }
    try require(now - electionTime >= rollout.bake, "a new leader has not restarted the bake")
    guard rollout.policy.maximumFailures == 0 else { return }
    for index in hosts.indices where isCounted(index) && hosts[index].running == rollout.content.version {
      guard let start = hosts[index].serviceStart else { continue }
      try require(now - start >= rollout.bake, "\(hosts[index].name) has not baked")
      if case .crashes(let time) = behaviors[rollout.content.version] {
        try require(time > rollout.bake, "a version that crashes has passed its bake")
      }
    }
  }
}
