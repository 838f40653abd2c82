import StreamDiffCore

/// The ledgers of a group, with the steps that a server takes for them. Each process has its own clock.
struct SimulatedReportGroup {
  static let version = VersionLog.Version(number: 2, root: SHA256.digest([2]))
  static let content = MachineReport.Content(version)

  private(set) var group: GroupMembers
  private(set) var ledgers: [Int: ReportLedger] = [:]
  var time: Duration = .zero
  /// Members that nobody reaches, and that reach nobody.
  var isolated: Set<Int> = []
  private var starts: [Int: Duration] = [:]
  private var processes: UInt64 = 0

  init(voters: Int) {
    group = GroupMembers(group: GroupID(high: 1, low: 1), members: [])
    setMembers(voters: Array(1...voters))
  }

  var nodes: [Int] { group.members.map { Int($0.node.rawValue) } }

  static func report(_ name: String = "m", process: UInt64 = 1, sequence: UInt64 = 1, hasFailed: Bool = false)
    -> MachineReport
  {
    var report = MachineReport(name: name)
    report.follows = true
    report.takesRetries = true
    report.process = process
    report.sequence = sequence
    report.running = content
    report.failure = hasFailed ? .init(.exec, at: content, message: "") : nil
    return report
  }

  static func key(_ name: String = "m") -> MachineKey {
    MachineKey(report(name), in: .default, from: .anonymous)
  }

  mutating func setMembers(voters: [Int], learners: [Int] = []) {
    let members = (voters + learners).map { node in
      var member = GroupMember(
        node: Self.id(node), directory: DirectoryID(high: 0, low: UInt64(node)), address: "")
      member.role = voters.contains(node) ? .voter : .learner
      return member
    }
    group = GroupMembers(group: group.group, members: members)
    for node in nodes {
      if ledgers[node] == nil { restart(node) }
      with(node) { [group] in $0.configure(group, as: Self.id(node), now: $1) }
    }
  }

  /// Starts a new process from what the last one has saved.
  mutating func restart(_ node: Int, losingFiles: Bool = false) {
    processes += 1
    var next = ReportLedger(source: processes)
    if !losingFiles, var last = ledgers[node] {
      let now = clock(of: node)
      next.reload(last.ownReports(in: nil, now: now)[.default] ?? [], in: .default, age: .zero, now: .zero)
      for batch in last.copies.batches(now: now) { next.reload(batch, age: .zero, now: .zero) }
      next.reload(last.orders.all(now: now), age: .zero, now: .zero)
    }
    next.configure(group, as: Self.id(node), now: .zero)
    ledgers[node] = next
    starts[node] = time
  }

  @discardableResult
  mutating func with<Value>(_ node: Int, _ body: (inout ReportLedger, Duration) -> Value) -> Value {
    guard var ledger = ledgers.removeValue(forKey: node) else { preconditionFailure("no node \(node)") }
    defer { ledgers[node] = ledger }
    return body(&ledger, clock(of: node))
  }

  /// - Returns: the position of the report.
  @discardableResult
  mutating func store(_ report: MachineReport, at node: Int) -> Int {
    time += .milliseconds(10)
    return with(node) { $0.store(report, of: Self.key(report.name), now: $1).position }
  }

  func progress(of position: Int, at node: Int) -> ReportLedger.Progress? {
    ledgers[node]?.progress(of: position)
  }

  /// Makes one call.
  mutating func send(from sender: Int, to receiver: Int) {
    guard let batch = with(sender, { $0.nextBatch(for: Self.id(receiver), now: $1) }) else { return }
    let isReachable = isolated.isDisjoint(with: [sender, receiver])
    if isReachable, let receipt = with(receiver, { $0.receive(batch, now: $1) }) {
      with(sender) { $0.received(receipt, from: Self.id(receiver), now: $1) }
    } else {
      with(sender) { ledger, _ in ledger.failed(toReach: Self.id(receiver)) }
    }
  }

  /// Sends a heartbeat on each link, and then all that is urgent.
  mutating func settle() {
    let pairs = nodes.flatMap { sender in nodes.map { (sender, $0) } }
    var due = pairs
    while !due.isEmpty {
      for (sender, receiver) in due { send(from: sender, to: receiver) }
      due = pairs.filter { ledgers[$0]?.isUrgent(Self.id($1)) == true }
    }
  }

  /// The status of all machines, as `node` finds it.
  mutating func status(at node: Int) -> RolloutStatus {
    let reached = isolated.contains(node) ? [node] : nodes.filter { !isolated.contains($0) }
    guard var scope = ledgers[node]?.scope else { preconditionFailure("no node \(node)") }
    scope.sources = scope.sources.filter { source in reached.contains { ledgers[$0]?.source == source } }
    var answers = nodes.map { other in
      var member = RolloutStatus.Member(node: UInt64(other), address: "")
      member.error = reached.contains(other) ? nil : "down"
      member.isStarting = member.error == nil && clock(of: other) < RolloutLimits.silence
      guard member.error == nil else { return MemberReports(member) }
      return with(other) { $0.answer(as: member, about: .default, scope, now: $1) }
    }
    answers.markCovered(in: group)
    return with(node) { ledger, now in
      ledger.reconcile(&answers, start: now, now: now)
      var status = RolloutStatus(
        answers.reports(in: .default), versions: [Self.version],
        RolloutGate.query(for: .all, awaiting: Self.content, on: nil),
        awaitsRetry: { ledger.orders.awaitsRetry($0, in: .default, now: now) })
      status.members = answers.map(\.member)
      return status
    }
  }

  mutating func verdict(at node: Int) -> RolloutGate.Verdict {
    RolloutGate(.all, awaiting: Self.content, status(at: node)).verdict
  }

  mutating func forget(_ name: String, at node: Int) {
    time += .milliseconds(10)
    let machines = status(at: node).machines.map(\.held).filter { $0.report.name == name }
    let id = UInt64(time / .milliseconds(1))
    with(node) { $0.forget(machines, in: .default, age: .zero, id: id, now: $1) }
  }

  @discardableResult
  mutating func retry(at node: Int, id: UInt64) -> RetrySelection.Outcome {
    let (machines, outcome) = RetrySelection(names: [], channel: nil).select(from: status(at: node))
    with(node) { ledger, now in
      let orders = machines.compactMap { ledger.orders.nextRetry(for: $0, in: .default, id: id) }
      ledger.add(orders, now: now)
    }
    return outcome
  }

  private func clock(of node: Int) -> Duration { time - (starts[node] ?? time) }

  static func id(_ node: Int) -> NodeID { NodeID(UInt64(node)) }
}
