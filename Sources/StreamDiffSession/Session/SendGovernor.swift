import StreamDiffCore

/// Makes sessions wait for what a `Governor` lets them send. One for all sending sessions of a server; one for those of a
/// client.
///
/// No task is suspended while nothing limits: what that costs is a lock and a reading of the clock for each chunk.
public final class SendGovernor: Sendable {
  /// A clock to wait by.
  public struct Time: Sendable {
    /// Time since any moment. It never moves back.
    public var now: @Sendable () -> Duration
    /// Returns at that time, or throws when cancelled.
    public var sleep: @Sendable (_ until: Duration) async throws -> Void

    public init(
      now: @escaping @Sendable () -> Duration,
      sleep: @escaping @Sendable (_ until: Duration) async throws -> Void
    ) {
      (self.now, self.sleep) = (now, sleep)
    }

    public static var continuous: Time {
      let start = ContinuousClock.now
      return Time {
        start.duration(to: .now)
      } sleep: {
        try await Task.sleep(until: start + $0, clock: .continuous)
      }
    }
  }

  private struct State {
    var governor = Governor()
    /// Flows that may not send yet, and whether what they asked for has been granted since.
    var waiting: [Governor.Flow: Bool] = [:]
    /// Asks the governor again at that time.
    var timer: (time: Duration, task: Task<Void, Never>)?
  }

  private let time: Time
  private let state = AsyncCondition(State())
  private let commitCount = Count()

  /// The governor that this one's sessions obey too. It applies their own caps.
  private let outer: SendGovernor?

  public init(time: Time = .continuous) {
    self.time = time
    outer = nil
  }

  /// Makes a governor for a part of the sessions of `outer`.
  package init(within outer: SendGovernor) {
    time = outer.time
    self.outer = outer
  }

  /// Limits what the sessions of this governor send together.
  package func limitSum(to rate: ByteRate?) {
    update { state, now in state.governor.limitSum(to: rate, now: now) }
  }

  /// Bytes per second of all sessions together while they are slowed for commits; `nil` while they are not.
  public var rate: Double? { state.withLock { $0.governor.rate } }

  /// Bytes per second that all sessions together sent lately.
  public var sentRate: Double { state.withLock { $0.governor.sentRate(now: time.now()) } }
  /// How often sessions were slowed for commits.
  public var slowdowns: UInt64 { state.withLock { $0.governor.slowdowns } }

  /// Whether others wait too long for their writes.
  public var areCommitsLate: Bool { state.withLock { $0.governor.areCommitsLate(now: time.now()) } }

  /// Open sessions, and how many of them wait.
  public var sessions: Int { state.withLock { $0.governor.count } }
  public var waiting: Int { state.withLock { $0.waiting.count } }
  /// How many commit latencies were reported.
  public var commits: UInt64 { commitCount.value }

  /// Reports the time from accepting to applying a write that is no part of a transfer.
  public func committed(in latency: Duration) {
    commitCount.add(1)
    update { state, now in state.governor.committed(in: latency, now: now) }
  }

  /// - Returns: the session's flow, until it leaves or is released.
  func join(rateMax: ByteRate?) -> Flow {
    let own = state.withLock { $0.governor.join(rateMax: outer == nil ? rateMax : nil, now: time.now()) }
    return Flow(self, own, outer: outer?.join(rateMax: rateMax))
  }

  /// What one session sends. Used by one task at a time.
  final class Flow: Sendable {
    private let governor: SendGovernor
    private let flow: Governor.Flow
    private let outer: Flow?

    fileprivate init(_ governor: SendGovernor, _ flow: Governor.Flow, outer: Flow?) {
      self.outer = outer
      (self.governor, self.flow) = (governor, flow)
    }

    deinit { leave() }

    /// Returns when so many bytes may be sent.
    /// - Throws: `CancellationError` when the flow has left.
    func wait(toSend bytes: Int) async throws {
      try await outer?.wait(toSend: bytes)
      try await governor.wait(flow, toSend: bytes)
    }

    /// Changes the cap, also for what waits now.
    func change(rateMax: ByteRate?) {
      if let outer { return outer.change(rateMax: rateMax) }
      governor.update { state, now in state.governor.change(flow, rateMax: rateMax, now: now) }
    }

    /// What has limited the flow since this was last called.
    func takeThrottle() -> Governor.Throttle? { governor.state.withLock { $0.governor.takeThrottle(flow) } }

    /// Like `takeThrottle`, but returns the text for a report, and includes the outer governor's limits.
    func takeThrottleNote() -> String? {
      guard let outer else { return takeThrottle().map { $0 == .rateMax ? "at rate-max" : "governed" } }
      let own = takeThrottle().map { _ in "at server-rate-max" }
      return outer.takeThrottleNote() ?? own
    }

    /// Ends the flow, and a wait.
    func leave() {
      outer?.leave()
      governor.update { state, _ in
        state.governor.leave(flow)
        state.waiting[flow] = nil
      }
    }
  }

  private func wait(_ flow: Governor.Flow, toSend bytes: Int) async throws {
    let isFree = try state.withLock { state in
      guard state.governor.contains(flow) else { throw CancellationError() }
      if state.governor.ask(flow, for: bytes, now: time.now()) { return true }
      state.waiting[flow] = false
      return false
    }
    if isFree { return }
    update { _, _ in }
    let isGranted: Bool = await state.wait { state in
      guard let isGranted = state.waiting[flow] else { return false }  // it has left
      if isGranted { state.waiting[flow] = nil }
      return isGranted ? true : nil
    }
    if !isGranted { throw CancellationError() }
  }

  /// Grants what may be sent now, and sets the timer for the next grant.
  private func update(_ body: (inout State, Duration) -> Void) {
    state.update { state in
      let now = time.now()
      body(&state, now)
      for flow in state.governor.grants(now: now) { state.waiting[flow] = true }
      schedule(&state)
    }
  }

  private func schedule(_ state: inout State) {
    guard let next = state.governor.nextGrant() else {
      state.timer?.task.cancel()
      state.timer = nil
      return
    }
    if let timer = state.timer, timer.time <= next { return }
    state.timer?.task.cancel()
    let task = Task { [weak self, time] in
      do { try await time.sleep(next) } catch { return }
      self?.timerFired(at: next)
    }
    state.timer = (next, task)
  }

  private func timerFired(at time: Duration) {
    state.withLock { state in if state.timer?.time == time { state.timer = nil } }
    update { _, _ in }
  }
}
