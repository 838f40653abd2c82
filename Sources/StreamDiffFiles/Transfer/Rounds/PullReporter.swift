import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Tells the server what a pull has deployed, on the connection that the pull already has. No failure here fails the pull.
///
/// A machine sends a report again until a majority has it. A pull that ends waits only half a second, so its last
/// report may be on one member only.
package final class PullReporter: Sendable {
  /// How often a follower looks at the progress of a transfer.
  private static let pollInterval: Duration = .seconds(1)
  /// How often a follower reports a download, once that has more bytes than the heartbeats of a queued pull.
  private static let downloadInterval: Duration = .seconds(3)
  private static let smallestDownload: UInt64 = 16 << 10
  /// The pauses before a report is sent again that no member has acknowledged.
  private static let resending: Backoff = Backoff(from: .seconds(1), to: .seconds(5))
  private static let callTimeout: Duration = .seconds(5)
  /// How long a pull that has ended waits for the answer to its last report. The report does not depend on the answer.
  private static let lastTimeout: Duration = .milliseconds(500)
  private static let refusals: Set<GRPCStatusCode> = [.resourceExhausted, .invalidArgument, .unimplemented]

  private let keyspace: KeyspaceName
  private let warn: @Sendable (String) -> Void
  private let state: AsyncCondition<State>
  private let sequence: Count = Count()
  /// Counts the reasons to look whether a report is due, other than changes of `state`.
  private let wakeups: Count = Count()
  private let warnings: Mutex<[String]> = Mutex([])
  /// Whether the latest round has something to report, or an earlier one had.
  private let hasOutcome: Atomic<Bool> = Atomic(false)
  private let hasServer: Atomic<Bool> = Atomic(false)
  private let building: Mutex<Build?> = Mutex(nil)
  private let client: Mutex<StreamDiffClient?> = Mutex(nil)

  /// Each change is a reason for a report.
  private struct State: Equatable {
    /// Its sequence and its durations are set only in the copies that are sent.
    var described: MachineReport
    /// When the machine switches, while it waits for `--spread`.
    var switchTime: ContinuousClock.Instant?
    var checkFailureStart: ContinuousClock.Instant?
    var retry: RetryProgress = RetryProgress()
    /// How often a member has said that a report would now get a retry.
    var prompts: Int = 0

    var report: MachineReport {
      var report = described
      retry.describe(in: &report)
      return report
    }

    /// How long the changes since `sent` may wait; `nil` if they are urgent.
    func delay(after sent: State) -> Duration? {
      var rest = self
      rest.described.turn = sent.described.turn
      return rest == sent ? described.turn?.delay(after: sent.described.turn) : nil
    }
  }

  /// What became of one report.
  private enum Delivery { case acknowledged, unacknowledged, refused }

  /// What a follower has reported, and when it reports again.
  private struct Repetition {
    var listener: RetryListener
    var sent: State?
    /// A strong reference would keep a replaced connection open.
    weak var used: RPCClient?
    var due: ContinuousClock.Instant = .now
    var downloadDue: ContinuousClock.Instant = .now
    var resending: Backoff = PullReporter.resending
    let start: ContinuousClock.Instant = .now
    var work: WorkMeter = WorkMeter()
  }

  /// The transfer that is running.
  private struct Build {
    var offer: SourceOffer?
    let start: ContinuousClock.Instant = .now
    let receivedBefore: UInt64
  }

  /// - Parameters:
  ///   - name: `nil` for the host's name. The report then also names the destination, since a host may have several.
  ///   - channel: the tag that the pull reads.
  package init(
    name: String?, of keyspace: KeyspaceName, channel: VersionTag?, to destination: TransferLocation,
    follows: Bool, warn: @escaping @Sendable (String) -> Void
  ) {
    self.keyspace = keyspace
    self.warn = warn
    let host: String = MachineReport.fit(WriterName.machine, into: RolloutLimits.nameBytes)
    var report: MachineReport = MachineReport(name: name ?? (host.isEmpty ? "(none)" : host))
    report.channel = channel?.description ?? ""
    report.process = .random(in: 1 ... .max)
    report.follows = follows
    report.isStarting = follows
    report.takesRetries = follows
    if name == nil {
      let place = if case .path(let path) = destination { Self.absolute(path) } else { destination.name }
      report.destination = Self.label(of: PathText.bytes(place))
    }
    state = AsyncCondition(State(described: report))
  }

  /// `nil` until `identifyMachine` is called.
  package var machineID: UInt64? { state.withLock(\.described.machineID) }

  package func identifyMachine(as id: UInt64) { state.update { $0.described.machineID = id } }

  /// Names the channel that a pull without a version has turned out to read.
  func follow(_ channel: VersionTag?) { state.update { $0.described.channel = channel?.description ?? "" } }

  /// Whether the group has acknowledged the latest report.
  package var isAcknowledged: Bool { hasServer.load(ordering: .relaxed) }

  /// Identifies this pull's own report in a status.
  package var process: UInt64 { state.withLock(\.described.process) }

  /// Decides the machine's place in a rollout in batches. Machines with one name but different tokens are no clones.
  package var turnName: String {
    let label = state.withLock(\.described.label)
    guard let token = client.withLock({ $0 })?.tls?.files.token else { return label }
    return "\(label) \(SHA256.digest(token.value.certificate))"
  }

  /// Runs all rounds of a pull. A follower reports meanwhile, and any pull reports how it has ended, except a single
  /// one that was cancelled.
  package nonisolated(nonsending) func reporting<Value>(
    to client: StreamDiffClient, _ body: nonisolated(nonsending) () async throws -> Value
  ) async throws -> Value {
    self.client.withLock { $0 = client }
    let repetition: Task<Void, any Error>? =
      state.withLock(\.described.follows) ? Task { try await self.repeatReports(to: client) } : nil
    let result: Result<Value, any Error>
    do { result = .success(try await body()) } catch { result = .failure(error) }
    repetition?.cancel()
    _ = await repetition?.result
    if let last = lastReport(after: result.map { _ in }) {
      // In a new task, because this one may be cancelled.
      _ = await Task {
        try await withDeadline(.now + Self.lastTimeout) { await self.send(last, on: client.reads.connection) }
      }.result
    }
    return try result.get()
  }

  private func lastReport(after result: Result<Void, any Error>) -> MachineReport? {
    guard hasOutcome.load(ordering: .relaxed) || sequence.value > 0 else { return nil }
    var last: MachineReport = state.withLock(\.report)
    guard !Task.isCancelled else {
      last.hasEnded = true
      return last.follows ? last : nil
    }
    let wasFollowing = exchange(&last.follows, with: false)
    guard case .failure(let error) = result else { return last }
    let failure: ClientFailure = ClientFailure(error)
    // The pull that holds the lock reports for this destination.
    guard failure.cause != .destinationLocked else { return nil }
    last.hasStopped = wasFollowing
    last.isRetrying = false
    let end = MachineReport.Failure(.pull, at: last.commandFailure?.content, fitting: failure.detail)
    if last.failure?.message != end.message { last.failure = end }
    return last
  }

  /// Takes the machine's state after each step.
  /// - Parameter clockStart: the instant from which the machine's times count.
  package func note(_ machine: some PullMachine, clockStart: ContinuousClock.Instant) {
    building.withLock { building in
      guard machine.phase == .transferring else { return building = nil }
      building = building ?? Build(receivedBefore: receivedBytes)
      building?.offer = machine.offer
    }
    wakeups.add(1)
    let hasFinishedRound = if case .finished = machine.phase { true } else { false }
    state.update { state in
      machine.describe(in: &state.described)
      state.switchTime = machine.switchTime.map { clockStart + $0 }
      state.checkFailureStart = machine.checkFailureStart.map { clockStart + $0 }
      state.retry.observe(isRequested: machine.isRetryRequested, hasFinishedRound: hasFinishedRound)
      let hasPulled = machine.phase == .finished(.pulled)
      let hasResult = hasPulled || machine.phase == .awaitingTurn
      if hasResult || state.described.commandFailure != nil { state.described.isStarting = false }
      if hasPulled || state.described.failure != nil { hasOutcome.store(true, ordering: .relaxed) }
    }
  }

  /// Sends the present state and waits for the answer, because the process may die in its next step.
  package func reportNow() async {
    guard let client = client.withLock({ $0 }) else { return }
    let report = state.withLock(\.report)
    let connection = report.follows ? client.connection : client.reads.connection
    _ = try? await withDeadline(.now + Self.callTimeout) { await self.send(report, on: connection) }
  }

  /// Returns once for each `rollout retry`. The caller then has to call `RoundDriver.retry`, and start a round.
  func waitForRetry() async throws {
    try await state.waitUnlessCancelled { $0.retry.take() ? () : nil }
  }

  /// - Parameter interval: what the server has accepted; `nil` for the usual one.
  func repeatReports(every interval: Duration?) {
    state.update { $0.described.interval = interval }
  }

  private var receivedBytes: UInt64 { client.withLock { $0 }?.bytesReceived ?? 0 }

  /// All bytes that this process has read and written; 0 if the kernel does not count them.
  private static func processedBytes() -> UInt64 {
    let counters = ProcFileSystem.counters(in: "self/io")
    return counters["rchar", default: 0] + counters["wchar", default: 0]
  }

  /// The build, once it has run for long enough to be reported.
  private var longBuild: Build? {
    building.withLock { $0 }.flatMap { $0.start.duration(to: .now) >= Self.downloadInterval ? $0 : nil }
  }

  private var download: MachineReport.Download? {
    guard let build = longBuild else { return nil }
    let received = max(receivedBytes, build.receivedBefore) - build.receivedBefore
    guard received >= Self.smallestDownload else { return nil }
    return .init(
      version: build.offer?.content.version ?? 0, receivedBytes: received,
      contentBytes: build.offer?.bytes ?? 0)
  }

  private func repeatReports(to client: StreamDiffClient) async throws {
    let connection = client.connection
    async let _ = wakeAtEachConnection(of: connection)
    var repetition = Repetition(
      listener: RetryListener(keyspace: keyspace) { [state] in state.update { $0.prompts += 1 } })
    defer { repetition.listener.stop() }
    while true {
      // On the connection's loop and with its timer, a report wakes no other thread.
      let home = connection.current.map { (executor: $0.executor, loop: $0.loop) }
      try await withTaskExecutorPreference(home?.executor) {
        repeat {
          let seen = wakeups.value
          let noted: State = state.withLock { $0 }
          await reportIfDue(noted, on: connection, &repetition)
          let loop = home?.loop ?? connection.dialer.loops.next()
          let timer = loop.scheduleTask(in: TimeAmount(pause(in: repetition))) { self.wake() }
          defer { timer.cancel() }
          try await state.waitUnlessCancelled { $0 != noted || self.wakeups.value != seen ? () : nil }
          try Task.checkCancellation()
        } while connection.current?.executor === home?.executor
      }
    }
  }

  private func wake() { state.update { _ in wakeups.add(1) } }

  private func wakeAtEachConnection(of connection: FailoverConnection) async throws {
    var count = 0
    while true {
      count = try await connection.waitForConnection(after: count)
      wake()
    }
  }

  private func pause(in repetition: Repetition) -> Duration {
    guard repetition.sent != nil else { return RolloutLimits.repetition }
    let rest = max(ContinuousClock.now.duration(to: repetition.due), .zero)
    return building.withLock { $0 == nil } ? rest : min(rest, Self.pollInterval)
  }

  private func reportIfDue(_ noted: State, on connection: FailoverConnection, _ repetition: inout Repetition)
    async
  {
    let sent = repetition.sent
    var next = noted
    next.described.download = download.map {
      .now < repetition.downloadDue ? sent?.described.download ?? $0 : $0
    }
    if let build = longBuild {
      let now = repetition.start.duration(to: .now)
      repetition.work.observe(building: build.offer?.content, now: now, readBytes: Self.processedBytes)
    }
    next.described.workSteps = repetition.work.steps
    let rpc: RPCClient? = connection.current
    let isNewConnection: Bool = rpc != nil && rpc !== repetition.used
    var hasNews: Bool = next != sent
    if hasNews, let delay = sent.flatMap(next.delay(after:)) {
      repetition.due = min(repetition.due, .now + delay)
      hasNews = false
    }
    // The pull makes the first connection. Later its watch may stay on another one, so a report has to replace a broken one.
    guard isNewConnection || sent != nil && (hasNews || .now >= repetition.due) else { return }
    var report = next.report
    report.remainingDelay = next.switchTime.map { max(ContinuousClock.now.duration(to: $0), .zero) }
    if let start = next.checkFailureStart { report.failingCheck?.duration = start.duration(to: .now) }
    let delivery = await send(report, on: connection)
    hasServer.store(delivery == .acknowledged, ordering: .relaxed)
    if report.download != sent?.described.download { repetition.downloadDue = .now + Self.downloadInterval }
    repetition.sent = next
    // After a failure, the report has already tried the connections that it has made.
    repetition.used = delivery == .unacknowledged ? connection.current : rpc
    let interval = report.interval ?? RolloutLimits.repetition
    if delivery != .unacknowledged { repetition.resending.reset() }
    let pause =
      switch delivery {
      case .acknowledged: interval
      case .unacknowledged: min(repetition.resending.next(), interval)
      case .refused: RolloutLimits.repetition
      }
    repetition.due = .now + pause * Double.random(in: 0.8...0.9)
    if delivery == .acknowledged {
      repetition.listener.update(after: report, on: connection.current)
    } else {
      repetition.listener.stop()
    }
  }

  @discardableResult
  private func send(_ report: MachineReport, on connection: FailoverConnection) async -> Delivery {
    var request: ReportRequest = ReportRequest(keyspace: keyspace.description, report)
    sequence.add(1)
    request.report.sequence = sequence.value
    request.report.certificate = connection.dialer.tls?.expiry
    do {
      let bytes: ByteBuffer = try await connection.run(isPatient: false, classify: Self.classify) { rpc in
        try await rpc.unary(
          StreamDiffClient.path("Rollout/Report"), request.encode(),
          timeout: rpc.timeout(allowing: Self.callTimeout))
      }
      let response = try ReportResponse(decoding: bytes)
      if response.isNameShared {
        complain(
          "another pull reports as \(printable(report.name.utf8)), and each hides the other: give each its own --name"
        )
      }
      state.update { $0.retry.acknowledged(report, retry: response.retry) }
      return .acknowledged
    } catch RPCError.status(let status, _) where Self.refusals.contains(status.code) {
      complain("the server refuses the report of this pull: \(ClientFailure(status).detail)")
      return .refused
    } catch {
      return .unacknowledged
    }
  }

  /// A late answer must not move the followers of a busy member to another one.
  private static func classify(_ error: any Error) -> ServerFailure? {
    ServerFailure(error).flatMap { $0 == .silent ? nil : $0 }
  }

  private func complain(_ message: String) {
    let isNew = warnings.withLock { recent in
      guard !recent.contains(message) else { return false }
      recent = recent.suffix(3) + [message]
      return true
    }
    if isNew { warn(message) }
  }

  /// The host and the destination, which identify a pull that has no name. Blocks.
  package static func defaultName(for path: String) -> String {
    "\(printable(WriterName.machine)) \(absolute(path))"
  }

  /// The same text before and after a pull has created the path.
  private static func absolute(_ path: String) -> String {
    if let resolved = PathText.resolved(path) { return resolved }
    let (parent, name): (String, [UInt8]) = PathText.split(path)
    guard parent != path else { return path }
    let start: String = absolute(parent)
    return name.isEmpty ? start : "\(start == "/" ? "" : start)/\(PathText.string(name))"
  }

  /// Long paths stay distinct.
  private static func label(of path: [UInt8]) -> String {
    let text: String = printable(path)
    guard text.utf8.count > RolloutLimits.destinationBytes else { return text }
    let suffix: String = "…\(SHA256.digest(path).description.prefix(12))"
    return MachineReport.fit(path, into: RolloutLimits.destinationBytes - suffix.utf8.count) + suffix
  }
}
