/// Measures how fast a receiver can take data: plain bytes over the time spent decoding them, and over the time spent
/// waiting for whoever applies them. A stage that took almost no time reports 0 (unknown).
public struct ReceiverPace: Sendable {
  /// Minimum time between two reports; half of what was measured before one is forgotten after it.
  public static let interval = Duration.milliseconds(500)
  /// The time before the first report, which doubles up to `interval`. A sender that waits must learn soon for whom.
  private static let firstInterval: Duration = .milliseconds(50)
  /// Minimum time of a stage: less says more about the clock, and about who else uses the processor.
  static let minimumTime = Duration.milliseconds(5)
  /// Share by which a rate must differ to be reported anew.
  static let precision = 0.125

  private struct Work {
    var bytes = 0.0
    var seconds = 0.0

    mutating func add(_ bytes: Int, _ time: Duration) {
      self.bytes += Double(bytes)
      seconds += time.seconds
    }

    /// - Returns: plain bytes per second; 0 where that is unknown.
    mutating func takeRate() -> UInt64 {
      defer { (bytes, seconds) = (bytes / 2, seconds / 2) }
      return seconds >= ReceiverPace.minimumTime.seconds ? UInt64(min(1e15, bytes / seconds)) : 0
    }
  }

  /// Plain bytes per second of decoding, as reported last; 0 while unknown.
  public private(set) var decode: UInt64 = 0
  /// Plain bytes per second of applying, as reported last; 0 while unknown.
  public private(set) var apply: UInt64 = 0
  private var decoding = Work()
  private var applying = Work()
  private var last: Duration?
  private var pause: Duration = Self.firstInterval

  public init() {}

  /// Takes the times of one chunk.
  /// - Returns: whether there is a new rate to report.
  public mutating func took(_ bytes: Int, decoding: Duration, applying: Duration, now: Duration) -> Bool {
    self.decoding.add(bytes, decoding)
    self.applying.add(bytes, applying)
    guard let last else {
      self.last = now
      return false
    }
    guard now - last >= pause else { return false }
    self.last = now
    pause = min(Self.interval, pause * 2)
    let (decode, apply) = (self.decoding.takeRate(), self.applying.takeRate())
    guard Self.differs(decode, self.decode) || Self.differs(apply, self.apply) else { return false }
    (self.decode, self.apply) = (decode, apply)
    return true
  }

  private static func differs(_ rate: UInt64, _ reported: UInt64) -> Bool {
    guard rate > 0, reported > 0 else { return rate != reported }
    return abs(Double(rate) - Double(reported)) > precision * Double(reported)
  }
}

/// Throttles a receiver's hints: the first takes effect at once; of later ones only the latest, at the next controller
/// tick. However many a peer sends, they cost no more work, and no more lines of a trace, than ticks do.
public struct HintThrottle: Sendable {
  /// The hint in effect.
  public private(set) var hint = AdaptationHint()
  private var waiting: AdaptationHint?
  /// Whether one took effect since the last tick.
  private var hasPassed = false

  public init() {}

  /// - Returns: the hint that takes effect now.
  public mutating func receive(_ hint: AdaptationHint) -> AdaptationHint? {
    waiting = hint == self.hint ? nil : hint
    return hasPassed ? nil : pass()
  }

  /// - Returns: the hint that takes effect now.
  public mutating func tick() -> AdaptationHint? {
    hasPassed = false
    return pass()
  }

  private mutating func pass() -> AdaptationHint? {
    guard let next = waiting.take() else { return nil }
    (hint, hasPassed) = (next, true)
    return next
  }
}

/// Decides when a sender reports to its receiver: at each change, once a second while it sends chunks, and every two seconds
/// while it waits for a rate limit.
public struct ReportSchedule: Sendable {
  /// Time between two reports that bring new measurements alone.
  public static let interval = Duration.seconds(1)
  /// Time between two reports while the sender waits for a rate limit. These reports reset the idle timeouts of both sides.
  private static let throttledInterval: Duration = .seconds(2)

  private var last: (time: Duration, report: AdaptationReport)?

  public init() {}

  /// - Parameter observation: the latest, which `report` takes into account.
  /// - Returns: whether to send the report: it then counts as sent.
  public mutating func shouldSend(_ report: AdaptationReport, after observation: Observation) -> Bool {
    if let (time, last) = last {
      let isNew =
        last.chunk != report.chunk || last.encoding != report.encoding || last.reason != report.reason
      let hasAdvice = report.advice != last.advice
      let isDue = observation.chunks > 0 && observation.time - time >= Self.interval
      let isHeldBack = observation.rateWait > .zero && observation.time - time >= Self.throttledInterval
      // The receiver keeps the last rate for the next session.
      let (low, high) = (min(last.linkRate, report.linkRate), max(last.linkRate, report.linkRate))
      let isMeasured = observation.chunks > 0 && high > UInt64(KnownLink.slowRate) && high - low > high / 4
      guard isNew || isDue || isHeldBack || isMeasured || hasAdvice else { return false }
    }
    last = (observation.time, report)
    return true
  }
}

extension AdaptationReport {
  /// Maximum of a reported rate, in bytes per second.
  private static let rateLimit = 1e15

  /// - Parameters:
  ///   - notes: remarks that follow the decision's reason, such as what keeps the sender from it.
  ///   - rejected: requested settings that the receiver does not get.
  public init(of controller: TransferController, notes: [String] = [], rejected: [String] = []) {
    self.init()
    let (link, decision) = (controller.link, controller.decision)
    chunk = UInt32(clamping: decision.settings.bytes)
    encoding = decision.settings.encoding
    bytesInFlight = UInt64(decision.bytesInFlight)
    rtt = link.rtt ?? .zero
    minRTT = link.minRTT ?? .zero
    loss = link.loss ?? 0
    wireRate = UInt64(min(Self.rateLimit, link.deliveredRate))
    plainRate = UInt64(min(Self.rateLimit, link.deliveredPlainRate))
    linkRate = UInt64(min(Self.rateLimit, controller.leastLinkRate ?? 0))
    limit = controller.limit.part
    policy = controller.settings.policy.rawValue
    congestion = link.congestion?.rawValue ?? ""
    reason = ([decision.reason] + notes + rejected).joined(separator: "; ")
    rejectedSettings = rejected.joined(separator: "; ")
  }

  /// - Parameter used: the encoding of the latest chunk or frame; `nil` before the first, and for a stored patch.
  package init(
    of controller: TransferController, used: ChunkEncoding?, isPatch: Bool, notes: [String],
    rejected: [String]
  ) {
    self.init(of: controller, notes: notes, rejected: rejected)
    encoding = used ?? (isPatch ? .plain : encoding)
    guard isPatch else { return }
    (chunk, bytesInFlight) = (0, 0)
    if !reason.hasPrefix("patch") { reason = (["patch"] + notes + rejected).joined(separator: "; ") }
  }

  /// Replaces the rates by those that the receiver has measured. Reports travel behind the data, so on a slow link they
  /// arrive late.
  /// - Parameter age: the time since this one has arrived.
  package func corrected(wireRate: UInt64, plainRate: UInt64, age: Duration) -> AdaptationReport {
    var report = self
    (report.wireRate, report.plainRate) = (wireRate, plainRate)
    if wireRate > 0, age > ReportSchedule.interval * 3 {
      report.reason = "the sender's latest report is out of date"
    }
    return report
  }

  /// Whether the sender sends a patch. The empty report of a server whose queue is full has no policy.
  package var isPatch: Bool { chunk == 0 && !policy.isEmpty }
  /// `nil` for a stored patch, whose level the sender does not know.
  package var level: Int32? { isPatch && encoding.codec == .none ? nil : encoding.level }
  package var codecName: String { isPatch ? "patch" : "\(encoding.codec)" }
}
