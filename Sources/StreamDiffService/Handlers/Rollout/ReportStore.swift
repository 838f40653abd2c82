import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// A server's `ReportLedger` with its clock, its files, and the calls that wait for it. It outlives the server's replicas.
final class ReportStore: Sendable {
  /// A report whose answer waits for a majority.
  private struct PendingReport: Sendable {
    let machine: MachineKey
    let position: Int
    let isNameShared: Bool
    let answer: @Sendable (ReportResponse?) -> Void

    /// - Returns: `nil` while the report has to wait; else a function that sends the answer.
    func reply(by ledger: ReportLedger) -> (@Sendable () -> Void)? {
      switch ledger.progress(of: position) {
      case .waiting: return nil
      case .cutOff: return { answer(nil) }
      case .acknowledged:
        let response = ReportResponse(
          isNameShared: isNameShared, retry: ledger.pendingRetry(of: machine) ?? 0)
        return { answer(response) }
      }
    }
  }

  private struct RetryListener: Sendable {
    let report: MachineReport
    let isDue: AsyncCondition<Bool> = AsyncCondition(false)
  }

  private struct State: Sendable {
    var ledger: ReportLedger = ReportLedger(source: .random(in: 1 ... .max))
    var pending: [PendingReport] = []
    var listeners: [MachineKey: [RetryListener]] = [:]
    /// Whether a file was loaded. It then has to stay up to date, even if the ledger is empty.
    var hasFiles: Bool = false
  }

  /// The pause between two saves grows with the tables, because each writes all of them.
  private static let shortestPause: Duration = .seconds(1)
  private static let pausePerReport: Duration = .milliseconds(1)

  private let state: AsyncCondition<State> = AsyncCondition(State())
  let revisions: ReportRevisions = ReportRevisions()
  private let start: ContinuousClock.Instant = .now
  private let files: [ReportFile]
  private let saver: Mutex<Task<Void, any Error>?> = Mutex(nil)

  init(directory: String, files: any FileSystem, logger: Logger) {
    self.files = ReportFile.Part.allCases.map { ReportFile($0, in: directory, files: files, logger: logger) }
  }

  var now: Duration { start.duration(to: .now) }

  /// Reads the ledger, or changes it in a way that no call waits for.
  func withLedger<Value: Sendable>(_ body: (inout ReportLedger, _ now: Duration) throws -> Value) rethrows
    -> Value
  {
    try state.withLock { try body(&$0.ledger, now) }
  }

  /// Changes the ledger, and answers the calls that have waited for that.
  /// - Parameter orders: those that the change may add.
  @discardableResult
  func update<Value: Sendable>(
    adding orders: [MachineOrder] = [], _ change: (inout ReportLedger, _ now: Duration) -> Value
  ) -> Value {
    let (value, replies) = state.update { state in
      let value = change(&state.ledger, now)
      var replies: [@Sendable () -> Void] = []
      state.pending = state.pending.filter { report in
        guard let reply = report.reply(by: state.ledger) else { return true }
        replies.append(reply)
        return false
      }
      for order in orders where !state.listeners.isEmpty {
        for listener in state.listeners[order.machine] ?? []
        where state.ledger.orders.pendingRetry(for: listener.report, of: order.machine) != nil {
          replies.append { listener.isDue.update { $0 = true } }
        }
      }
      return (value, replies)
    }
    for reply in replies { reply() }
    return value
  }

  func configure(for replica: Replica) {
    guard let group = replica.members else { return }
    let node = replica.raft.id
    update { $0.configure(group, as: node, now: $1) }
  }

  func report(to report: inout StatusReport) {
    withLedger { ledger, _ in
      let table = ledger.own
      report.add(.gauge("rollout_reports", "Reports of pulls that this member holds."), table.count)
      report.add(.counter("rollout_reports_received", "Reports that pulls have sent."), table.received)
      report.add(
        .counter("rollout_reports_refused", "Reports of new machines that were refused at a limit."),
        table.refused)
      report.add(
        .counter("rollout_reports_evicted", "Old reports that gave way to new ones of the same identity."),
        table.evicted)
    }
  }

  // MARK: Machines

  /// - Parameter answer: is called once if the report is stored: when a majority has it, or with `nil` if none is in reach.
  func store(
    _ report: MachineReport, of machine: MachineKey, answer: @escaping @Sendable (ReportResponse?) -> Void
  )
    -> ReportTable.Outcome
  {
    var hasChanged = false
    let (outcome, reply) = state.update { state -> (ReportTable.Outcome, (@Sendable () -> Void)?) in
      let before = state.ledger.position
      let (outcome, position) = state.ledger.store(report, of: machine, now: now)
      hasChanged = state.ledger.position != before
      guard case .stored(let isNameShared) = outcome else { return (outcome, nil) }
      let pending = PendingReport(
        machine: machine, position: position, isNameShared: isNameShared, answer: answer)
      if let reply = pending.reply(by: state.ledger) { return (outcome, reply) }
      guard state.pending.count < RolloutLimits.reports else { return (outcome, { answer(nil) }) }
      state.pending.append(pending)
      return (outcome, nil)
    }
    reply?()
    if hasChanged { revisions.advance(in: machine.keyspace) }
    return outcome
  }

  /// Returns when the sender of `report` has to take a retry.
  func waitForRetry(after report: MachineReport, of machine: MachineKey) async throws {
    let listener = RetryListener(report: report)
    let isDue = state.withLock { state in
      state.listeners[machine, default: []].append(listener)
      return state.ledger.orders.pendingRetry(for: report, of: machine) != nil
    }
    defer {
      state.withLock { state in
        state.listeners[machine]?.removeAll { $0.isDue === listener.isDue }
        if state.listeners[machine]?.isEmpty == true { state.listeners[machine] = nil }
      }
    }
    if !isDue { try await listener.isDue.waitUnlessCancelled { $0 ? () : nil } }
  }

  // MARK: Members

  /// Returns when the next batch for `node` is due.
  func waitToSend(to node: NodeID) async throws {
    let pause = withLedger { ledger, _ in ledger.pause(before: node) }
    guard let pause else {
      return try await state.waitUnlessCancelled {
        $0.ledger.isUrgent(node) || $0.ledger.pause(before: node) != nil ? () : nil
      }
    }
    if withLedger({ ledger, _ in ledger.isUrgent(node) }) { return }
    try await withDeadline(.now + pause) { [state] in
      try await state.waitUnlessCancelled { $0.ledger.isUrgent(node) ? () : nil }
    }
  }

  /// Saves an operator's orders before it answers.
  /// - Returns: `nil` if the batch is for another member, or from a stranger.
  func receive(_ batch: ReportBatch) async -> ReportReceipt? {
    let (receipt, hasChanged) = update(adding: batch.orders) { ledger, now in
      let before = ledger.copies.position
      let receipt = ledger.receive(batch, now: now)
      return (receipt, ledger.copies.position != before)
    }
    if hasChanged { Set(batch.reports.map(\.keyspace)).forEach(revisions.advance) }
    if batch.orders.contains(where: { !$0.isDone }) { await save([.orders]) }
    return receipt
  }

  /// - Parameter start: when the survey began.
  func findings(of answers: [MemberReports], start: Duration) -> RolloutSurvey.Findings {
    update(adding: answers.flatMap(\.orders)) { ledger, now in
      var answers = answers
      ledger.reconcile(&answers, start: start, now: now)
      return RolloutSurvey.Findings(answers: answers, orders: ledger.orders, start: start)
    }
  }

  /// Waits until a majority has all changes so far.
  /// - Returns: `false` if none is in reach.
  func waitForMajority() async throws -> Bool {
    let position = withLedger { ledger, _ in ledger.position }
    return try await state.waitUnlessCancelled { state in
      let progress = state.ledger.progress(of: position)
      return progress == .waiting ? nil : progress == .acknowledged
    }
  }

  // MARK: The files

  /// Blocks.
  func load() {
    for file in files where file.load(into: self) { state.update { $0.hasFiles = true } }
  }

  func startSaving() {
    let task = Task {
      try await state.waitUnlessCancelled { Self.needsFiles($0) ? () : nil }
      while true {
        await save(ReportFile.Part.allCases)
        let count = withLedger { ledger, _ in ledger.own.count + ledger.copies.count }
        try await Task.sleep(for: Self.shortestPause + Self.pausePerReport * count)
      }
    }
    saver.withLock { $0 = task }
  }

  func stop() async {
    guard let task = saver.withLock({ $0.take() }) else { return }
    task.cancel()
    _ = await task.result
    if state.withLock({ Self.needsFiles($0) }) { await save(ReportFile.Part.allCases, isLast: true) }
  }

  /// Writes those of the files that are out of date.
  func save(_ parts: [ReportFile.Part], isLast: Bool = false) async {
    await FileThreads.run {
      for file in self.files where parts.contains(file.part) { file.save(from: self, isLast: isLast) }
    }
  }

  /// A group that deploys nothing writes no files.
  private static func needsFiles(_ state: State) -> Bool {
    state.hasFiles || !state.ledger.isEmpty || state.ledger.own.received > 0
  }
}
