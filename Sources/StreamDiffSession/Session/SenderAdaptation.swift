public import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Runs the controller of a sending session: gathers measurements from its tasks and its connection, asks the controller,
/// and carries out what it decides.
package final class SenderAdaptation: Sendable {
  /// Time between two samples of a connection. (One costs some microseconds.) The first ones follow each other sooner, each
  /// after twice the time: many sessions are over within a second.
  static let interval = Duration.milliseconds(50)
  private static let firstInterval = Duration.milliseconds(3)
  /// The interval after `samplesUntilIdle` samples in which nothing was sent: a session that begins, or waits for a
  /// response, is not idle yet.
  static let idleInterval = Duration.milliseconds(500)
  static let samplesUntilIdle = 60
  /// A thousand sessions at this interval cost as much as fifty at the usual one.
  private static let crowdInterval = Duration.seconds(1)

  private struct State {
    var controller: TransferController
    /// The interval that is not over.
    var tally = Observation()
    /// The encoding of the latest chunk or frame, which may be weaker than the controller's choice when memory is short.
    var used: ChunkEncoding?
    /// The congestion control that the kernel refused, and why. It is not tried again until another one was requested.
    var refusal: (control: CongestionControl, reason: String)?
    var reports = ReportSchedule()
    var hints = HintThrottle()
    /// Settings that the receiver requested and does not get.
    var rejected: [String] = []
    var probe: [Int32]?
    /// What a rate limit has done in the latest interval.
    var throttle: String?
    /// Until the receiver has said so, not even a report may name Snappy.
    var peerTakesSnappy = false
    var peerDeclinesCompression = false
    /// Number of the last round trip that an observation has included.
    var roundTrip: UInt64 = 0
    var advice: Set<LinkAdvice> = []
    var waiting: (reason: WaitReason, since: ContinuousClock.Instant)?

    mutating func countWait() {
      guard let (reason, since) = waiting else { return }
      let now = ContinuousClock.now
      switch reason {
      case .room: tally.sendWait += since.duration(to: now)
      case .rate:
        tally.sendWait += since.duration(to: now)
        tally.rateWait += since.duration(to: now)
      case .credit: tally.creditWait += since.duration(to: now)
      case .source, .seal: tally.sourceWait += since.duration(to: now)
      }
      waiting = (reason, now)
    }
  }

  private let tuning: SessionTuning
  private let resumeState: ResumeState
  private let meter: SyncMeter
  private let trace: AdaptationTrace?
  private let refusals: CongestionRefusals?
  /// Shares the sending rate with other sessions.
  let flow: SendGovernor.Flow
  private let start = ContinuousClock.now
  private let state: Mutex<State>

  package init(_ options: SenderOptions) {
    (tuning, resumeState, meter) = (options.tuning, options.resumeState, options.meter)
    (trace, refusals) = (options.controller.trace, options.controller.refusals)
    var settings = tuning.settings
    if settings.codec == .snappy { settings.codec = .zstd }
    flow = options.controller.governor.join(rateMax: settings.rateMax)
    state = Mutex(State(controller: TransferController(settings)))
    assume(options.controller.knownLink)
    trace?(.settings(settings, .zero))
    meter.update(report: AdaptationReport(of: state.withLock { $0.controller }))
  }

  private func assume(_ link: KnownLink?) { if let link { state.withLock { $0.controller.assume(link) } } }

  /// Time since the session began.
  var now: Duration { start.duration(to: .now) }

  // MARK: Measurements of the session's tasks

  /// How the next chunk is made, and how much may be in flight.
  var decision: Decision { state.withLock { $0.controller.decision } }

  package var deltaEffort: DeltaEffort { state.withLock { $0.controller.deltaEffort } }
  var leastDeltaShare: Double { state.withLock { $0.controller.leastDeltaShare } }
  var patchEffort: PatchEffort { state.withLock { $0.controller.patchEffort } }
  var wantsMemberPatches: Bool { state.withLock { $0.controller.wantsMemberPatches } }

  func deltaRefinement(changedBytes: Int) -> DeltaRefinement {
    state.withLock { $0.controller.deltaRefinement(changedBytes: changedBytes) }
  }

  func patchLevel(atLeast floor: Int32) -> Int32 {
    state.withLock { $0.controller.patchLevel(atLeast: floor) }
  }

  var patchPace: PatchPace {
    state.withLock { state in
      state.controller.patchPace(afterEncoding: state.tally.patchFrames.reduce(0) { $0 + $1.payloadBytes })
    }
  }

  func encoded(_ chunk: Chunk, as encoding: ChunkEncoding, in time: Duration) {
    encoded(
      plainBytes: Int(chunk.header.plainLength), payloadBytes: chunk.payload.count, as: encoding, in: time)
  }

  func encoded(plainBytes: Int, payloadBytes: Int, as encoding: ChunkEncoding, in time: Duration) {
    state.withLock { state in
      state.tally.encoding = encoding
      state.tally.chunks += 1
      state.tally.plainBytes += plainBytes
      state.tally.payloadBytes += payloadBytes
      state.tally.encodeTime += time
      note(used: encoding, isPatch: false, &state)
    }
  }

  /// Notes a small message that was sent plain whatever the controller has chosen. Reports name that until a chunk follows.
  func bypassedCodec() { state.withLock { if $0.used == nil { note(used: .plain, isPatch: false, &$0) } } }

  /// Tells the controller and the reports that a patch follows, and no chunks.
  package func beginPatch() { state.withLock { note(used: nil, isPatch: true, &$0) } }

  func encoded(patchFrame frame: CodecProbeResult) {
    state.withLock { state in
      state.tally.patchFrames.append(frame)
      note(used: ChunkEncoding(codec: .zstd, level: frame.level), isPatch: true, &state)
    }
  }

  /// Updates the report at once, because a short session may end before the next sample.
  private func note(used encoding: ChunkEncoding?, isPatch: Bool, _ state: inout State) {
    guard encoding != state.used || isPatch != state.tally.isPatch else { return }
    (state.used, state.tally.isPatch) = (encoding, isPatch)
    meter.update(report: report(of: state))
  }

  /// Sends a part of a patch within the rate limits. The controller learns how long that takes, but nothing about its codec.
  func sendPatchPart(of bytes: Int, _ send: () async throws -> Void) async throws {
    state.withLock { $0.tally.chunks += 1 }
    try await waitForRate(toSend: bytes)
    try await wait(for: .room, send)
  }

  /// Returns when the rate limits allow a message with so many bytes of payload.
  func waitForRate(toSend bytes: Int) async throws {
    try await wait(for: .rate) { try await flow.wait(toSend: bytes + SessionLimits.chunkEnvelope) }
  }

  /// What the sending task waits for: room to send, credit of the receiver, operations of the source, or the result of its
  /// last chunk.
  enum WaitReason { case room, rate, credit, source, seal }

  /// Measures how long `body` takes. A wait that is not over when an interval ends counts in it so far.
  func wait<Value>(for reason: WaitReason, _ body: () async throws -> Value) async rethrows -> Value {
    state.withLock { $0.waiting = (reason, .now) }
    defer {
      state.withLock { state in
        state.countWait()
        state.waiting = nil
      }
    }
    return try await body()
  }

  func acknowledged(_ bytes: Int, delay: Duration?) {
    state.withLock { state in
      state.tally.acknowledgedBytes += bytes
      guard let delay else { return }
      state.tally.acknowledgementDelay = min(delay, state.tally.acknowledgementDelay ?? delay)
    }
  }

  /// Returns compression levels to try on a sample, once.
  func takeProbe() -> [Int32]? { state.withLock { $0.probe.take() } }

  func probed(_ results: [CodecProbeResult]) { state.withLock { $0.tally.probes += results } }

  package func receive(_ hint: AdaptationHint) {
    state.withLock { state in
      guard let hint = state.hints.receive(hint) else { return }
      follow(hint, &state)
      negotiate(&state)
    }
  }

  private func follow(_ hint: AdaptationHint, _ state: inout State) {
    state.controller.receive(hint)
    // Under the lock: a trace has all in the order in which the controller has it.
    trace?(.hint(hint, now))
  }

  /// Applies the receiver's codecs, and a chunk limit that the session has kept from an earlier connection.
  /// - Parameter link: what the receiver remembers of it.
  func begin(peerTakesSnappy: Bool, peerDeclinesCompression: Bool = false, over link: KnownLink? = nil) {
    assume(link)
    state.withLock { state in
      state.peerTakesSnappy = peerTakesSnappy
      state.peerDeclinesCompression = peerDeclinesCompression
      negotiate(&state)
    }
  }

  /// Combines the settings of the operator and of the receiver with the session's chunk limit. Not only at the next
  /// sample: they hold for the first byte.
  private func negotiate(_ state: inout State) {
    let result = tuning.negotiating(state.hints.hint.settings, refused: state.refusal?.control)
    var settings = result.settings.limited(toChunks: resumeState.chunkLimit)
    state.rejected = result.rejected
    meter.negotiatedSettings = result.settings
    if settings.codec == .snappy, !state.peerTakesSnappy { settings.codec = .zstd }
    if state.peerDeclinesCompression { settings.codec = .none }
    guard settings != state.controller.settings else { return }
    if settings.congestion != state.controller.settings.congestion { state.refusal = nil }
    state.controller.change(to: settings)
    flow.change(rateMax: settings.rateMax)
    trace?(.settings(settings, now))
  }

  // MARK: Sampling and deciding

  /// Samples the connection and asks the controller, until cancelled.
  /// - Parameter isCrowded: whether so many sessions run that each has to sample rarely.
  /// - Parameter decided: continues tasks that waited for another decision, and sends a report if there is one.
  func run(
    _ link: ConnectionLink?, isCrowded: (@Sendable () -> Bool)? = nil,
    decided: @Sendable (AdaptationReport?) -> Void
  ) async throws {
    var holdsCongestion = false
    defer { if holdsCongestion { link?.releaseCongestion() } }
    // The first PING leaves before anything that it would have to queue behind: the distance tells how to begin.
    var (idleSamples, pause, next) = (0, Duration.zero, Self.firstInterval)
    while true {
      try await Task.sleep(for: pause)
      let (isSending, mayBeLocal) = state.withLock { ($0.tally.chunks > 0, $0.controller.link.mayBeLocal) }
      if holdsCongestion == state.withLock({ $0.controller.settings.leavesCongestionOpen }) {
        holdsCongestion.toggle()
        if holdsCongestion { link?.holdCongestion() } else { link?.releaseCongestion() }
      }
      let sample = await link?.sample(measuring: isSending || pause == .zero, isUrgent: mayBeLocal)
      // Waiting for credit or room is not idle.
      let isIdle = state.withLock { $0.tally.chunks == 0 && [.source, .seal].contains($0.waiting?.reason) }
      idleSamples = isIdle ? idleSamples + 1 : 0
      pause = idleSamples > Self.samplesUntilIdle ? Self.idleInterval : next
      if isCrowded?() == true { pause = Self.crowdInterval }
      next = min(Self.interval, next * 2)
      decided(await adapt(to: sample, link))
    }
  }

  /// Decides after `run`, when all requested settings have arrived: a short session may have ended before any sample.
  /// - Returns: how this side has sent, or `nil` if the receiver requested nothing.
  func lastReport(_ link: ConnectionLink?) async -> AdaptationReport? {
    guard state.withLock({ !$0.hints.hint.settings.isEmpty }) else { return nil }
    // The second decision knows what the system refused after the first.
    for _ in 0..<2 { _ = await adapt(to: await link?.sample(measuring: false), link) }
    return meter.report
  }

  /// - Returns: the report to send now, if one is due.
  private func adapt(
    to sample: ConnectionLink.Sample?, _ link: ConnectionLink?
  ) async -> AdaptationReport? {
    let (decision, report) = decide(after: sample)
    if let congestion = decision.congestion, let link { await use(congestion, on: link) }
    return report
  }

  private func decide(after sample: ConnectionLink.Sample?) -> (Decision, AdaptationReport?) {
    state.withLock { state in
      if let hint = state.hints.tick() { follow(hint, &state) }
      negotiate(&state)
      state.countWait()
      var observation = exchange(&state.tally, with: Observation())
      observation.time = now
      observation.link = sample?.kernel
      state.advice.formUnion(sample?.advice ?? [])
      if let control = sample?.kernel?.congestion, control == state.refusal?.control {
        // The connection has asked again, and the system now allows it.
        state.refusal = nil
        state.advice.remove(.bbr)
      }
      if let roundTrip = sample?.roundTrip, roundTrip.number != state.roundTrip {
        state.roundTrip = roundTrip.number
        observation.pingRTT = roundTrip.time
        observation.pingQueue = roundTrip.queued
      }
      observation.bytesInFlight = meter.bytesInFlight
      (state.tally.encoding, state.tally.isPatch) = (observation.encoding, observation.isPatch)
      state.controller.awaitsSeal = state.waiting?.reason == .seal
      let decision = state.controller.receive(observation)
      if !decision.probe.isEmpty { state.probe = decision.probe }
      trace?(.decision(observation, decision))
      return (decision, report(observation, &state))
    }
  }

  /// - Returns: the report to send now, if one is due.
  private func report(_ observation: Observation, _ state: inout State) -> AdaptationReport? {
    state.throttle = flow.takeThrottleNote()
    let report = report(of: state)
    meter.update(report: report)
    return state.reports.shouldSend(report, after: observation) ? report : nil
  }

  private func report(of state: State) -> AdaptationReport {
    let limit = resumeState.chunkLimit.map {
      "connections ended before chunks over \(ByteSize(UInt64($0))) got through"
    }
    let notes = [
      state.throttle ?? state.controller.limit.text(given: state.advice), state.refusal?.reason, limit,
    ]
    var report = AdaptationReport(
      of: state.controller, used: state.used, isPatch: state.tally.isPatch, notes: notes.compactMap(\.self),
      rejected: state.rejected)
    report.advice = state.advice
    return report
  }

  private func use(_ congestion: CongestionControl, on link: ConnectionLink) async {
    guard state.withLock({ $0.refusal?.control }) != congestion else { return }
    let refusal = await link.use(congestion)
    state.withLock { state in
      state.refusal = refusal.map { (congestion, "\(congestion.rawValue) is not available: \($0)") }
    }
    // A choice of the controller or of the peer is only mentioned in reports.
    if let refusal, case .bySystem = refusal, tuning.settings.congestion.rawValue == congestion.rawValue {
      refusals?.report(congestion, "\(refusal)")
    }
  }
}

/// Takes a session's inputs and decisions, from any task, in order.
public typealias AdaptationTrace = @Sendable (TraceLine) -> Void

/// An input or a decision of a sending session's controller. Times are since the session began; at time 0 it begins.
public enum TraceLine: Hashable, Sendable {
  case settings(AdaptationSettings, Duration)
  /// The receiver's hint.
  case hint(AdaptationHint, Duration)
  /// An observation, and what the controller decided after it.
  case decision(Observation, Decision)
  /// What a receiver knows: the sender's latest report, if it has sent one, and the bytes that have arrived.
  case report(AdaptationReport?, payloadBytes: UInt64, Duration)
}

/// Reports which congestion control the system refuses, and why: once each, however many sessions request it.
public final class CongestionRefusals: Sendable {
  private struct Refusal: Hashable {
    var control: CongestionControl
    var reason: String
  }

  private let reported = Mutex<Set<Refusal>>([])
  private let onRefusal: @Sendable (_ control: String, _ reason: String) -> Void

  /// - Parameter onRefusal: called on any thread.
  public init(_ onRefusal: @escaping @Sendable (_ control: String, _ reason: String) -> Void) {
    self.onRefusal = onRefusal
  }

  /// - Parameter reason: in the system's words.
  package func report(_ control: CongestionControl, _ reason: String) {
    let isNew = reported.withLock { $0.insert(Refusal(control: control, reason: reason)).inserted }
    if isNew { onRefusal(control.rawValue, reason) }
  }
}

extension Duration {
  /// Rounded towards zero.
  package var nanoseconds: Int64 {
    let (seconds, attoseconds) = components
    return seconds * 1_000_000_000 + attoseconds / 1_000_000_000
  }
}

extension CodecProbeResult {
  /// Compresses `sample` at `level`.
  /// - Returns: `nil` where there is no memory for it.
  init?(of sample: [UInt8], level: Int32) {
    let start = ContinuousClock.now
    guard !sample.isEmpty, let bytes = try? CodecProbe().measure(sample.span.bytes, level: level) else {
      return nil
    }
    self.init(
      level: level, plainBytes: sample.count, payloadBytes: bytes, time: start.duration(to: .now))
  }
}
