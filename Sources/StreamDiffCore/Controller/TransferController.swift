/// A sender's controller: takes observations, returns decisions.
///
/// It is pure: the same inputs in the same order give the same decisions, bit for bit, so that a trace can be replayed.
///
/// The constants in this folder are tuned together on simulated links (`SweepTests`), and many have no test of their
/// own. The simulation shares the controller's assumptions about zstd, and ignores the cost of samples and of small
/// chunks, so check a change with `tools/bench controller`.
public struct TransferController: Sendable {
  /// Minimum that `AdaptationHint.chunkMaximum` can set, in plain bytes: a peer's number must not make chunks that cost
  /// the sender more than they save. (A `chunk-max` among its requested settings is an operator's, and may be smaller.)
  public static let minimumChunkLimit = 4 << 10
  /// Plain bytes of the first chunks, where the settings let them be so large.
  public static let firstChunkBytes = ChunkSizer.usual

  public private(set) var settings: AdaptationSettings
  public private(set) var link: LinkEstimate
  public private(set) var decision: Decision
  private var policy: any AdaptationPolicy
  private var congestion: CongestionRule
  /// What limits the session's speed at present.
  public private(set) var limit = SpeedLimit()
  /// Whether the sender has handed over its last chunk. It affects `limit`, and no `Decision`.
  package var awaitsSeal: Bool = false
  private var deltas = DeltaRule()
  private var patchLevels = PatchLevelRule()
  private var memberPatches = MemberPatchRule()
  private var hint = AdaptationHint()
  private var lastTime = Duration.zero

  /// - Parameter settings: must pass `check`.
  public init(_ settings: AdaptationSettings = AdaptationSettings()) {
    self.settings = settings
    link = LinkEstimate(window: settings.window)
    policy = Self.policy(settings, since: .zero)
    congestion = CongestionRule(settings)
    let bounds = AdaptationBounds(settings)
    decision = Decision(
      settings: ChunkSettings(
        bytes: bounds.clamped(chunk: Self.firstChunkBytes),
        encoding: bounds.clamped(ChunkEncoding(codec: .zstd, level: 1))),
      bytesInFlight: settings.inflightMax, reason: "start")
    if settings.policy == .fixed { decision = decide(after: Observation()) }
  }

  private static func policy(
    _ settings: AdaptationSettings, since start: Duration
  ) -> any AdaptationPolicy {
    switch settings.policy {
    case .fixed: FixedPolicy(settings: settings)
    case .threshold: ThresholdPolicy(settings)
    case .model: ModelPolicy(since: start)
    }
  }

  /// Takes new settings. Their limits apply at once, the rest from the next decision on. What is known of the link
  /// stays, and so does what the policy has learned, unless another policy takes over.
  public mutating func change(to settings: AdaptationSettings) {
    guard settings != self.settings else { return }
    let before = self.settings
    self.settings = settings
    if settings.policy == before.policy {
      policy.change(to: settings)
    } else {
      policy = Self.policy(settings, since: lastTime)
    }
    if (settings.policy, settings.congestion) != (before.policy, before.congestion) {
      congestion = CongestionRule(settings)
    }
    decision = clamped(decision)
  }

  /// Takes the receiver's hint. Its limits apply within the settings' own.
  public mutating func receive(_ hint: AdaptationHint) {
    self.hint = hint
    decision = clamped(decision)
  }

  /// - Returns: how to go on.
  public mutating func receive(_ observation: Observation) -> Decision {
    var observation = observation
    observation.time = max(observation.time, lastTime)
    let length = observation.time - lastTime
    lastTime = observation.time
    link.receive(observation, hint: hint, window: settings.window)
    limit.update(observation, link, over: length, awaitsSeal: awaitsSeal)
    deltas.update(observation, link)
    memberPatches.update(observation, link)
    decision = decide(after: observation)
    return decision
  }

  private mutating func decide(after observation: Observation) -> Decision {
    var bounds = bounds
    bounds.savesBytes = deltas.savesBytes(settings)
    if settings.rateMax == nil { bounds.burstRate = deltas.fastestBurst }
    var decision = clamped(policy.decide(after: observation, link: link, bounds: bounds))
    if observation.isPatch {
      decision.patchLevel = patchLevels.update(observation, link, settings)
      decision.reason = decision.patchLevel.map { "patch: the link leaves time for zstd \($0)" } ?? "patch"
    }
    decision.congestion = congestion.update(link, now: observation.time)
    if let reason = congestion.reason?.text(at: observation.time) { decision.reason += "; \(reason)" }
    return decision
  }

  /// Brings a decision within the bounds: new bounds apply to the next chunk, before the next decision.
  private func clamped(_ decision: Decision) -> Decision {
    let bounds = bounds
    var decision = decision
    decision.settings.bytes = bounds.clamped(chunk: decision.settings.bytes)
    decision.settings.encoding = bounds.clamped(decision.settings.encoding)
    decision.bytesInFlight = min(bounds.bytesInFlight, decision.bytesInFlight)
    return decision
  }

  /// How much work deltas are worth on this link.
  package var deltaEffort: DeltaEffort { deltas.effort(settings) }
  /// The share of a batch that must match for its signatures to save time.
  package var leastDeltaShare: Double { deltas.leastShare(settings) }

  package func deltaRefinement(changedBytes: Int) -> DeltaRefinement {
    deltas.refinement(settings, encoding: decision.settings.encoding, changedBytes: changedBytes)
  }

  /// The level for the next frame of a patch.
  /// - Parameter floor: what `RootPatchPolicy` gives it. The machines get the same patch, so a fast link does not lower it.
  package func patchLevel(atLeast floor: Int32) -> Int32 {
    if settings.policy == .fixed, settings.codec.hasLevels { return settings.level }
    return min(settings.levelMax, max(settings.levelMin, floor, decision.patchLevel ?? floor))
  }

  /// - Parameter bytes: those of the frames since the last observation.
  package func patchPace(afterEncoding bytes: Int) -> PatchPace {
    guard settings.policy == .model, patchLevel(atLeast: settings.levelMin) < settings.levelMax else {
      return .free
    }
    return patchLevels.pace(afterEncoding: bytes, leastRate: deltas.leastRate(settings))
  }

  /// What a patch that is sent over this link is worth.
  package var patchEffort: PatchEffort { deltas.patchEffort(settings) }
  /// Bytes per second that the link carries at least; `nil` while it may be slow or fast.
  package var leastLinkRate: Double? { deltas.leastRate }

  /// Takes what an earlier session has found. It affects deltas and patches, and no `Decision`.
  package mutating func assume(_ link: KnownLink) { deltas.known = link }

  /// Whether a follower behind this link should get patches.
  package var wantsMemberPatches: Bool { memberPatches.pays(settings) }

  /// The settings' bounds, narrowed by the receiver's hint.
  public var bounds: AdaptationBounds {
    var bounds = AdaptationBounds(settings)
    let (minimum, maximum) = (Int(hint.chunkMinimum), Int(hint.chunkMaximum))
    // Ignore a minimum above the maximum.
    guard minimum <= maximum || maximum == 0 else { return bounds }
    var (lower, upper) = (bounds.chunk.lowerBound, bounds.chunk.upperBound)
    if maximum > 0 { upper = min(upper, max(Self.minimumChunkLimit, maximum)) }
    if minimum > 0 { lower = max(lower, min(upper, minimum)) }
    bounds.chunk = min(lower, upper)...upper
    let rates = [hint.decodeBytesPerSecond, hint.applyBytesPerSecond].filter { $0 > 0 }
    bounds.receiverRate = rates.min().map { Double($0) }
    return bounds
  }
}

/// How a sender goes on.
public struct Decision: Hashable, Sendable {
  public var settings: ChunkSettings
  /// Maximum of unacknowledged plain bytes, within the receiver's credit.
  public var bytesInFlight: Int
  /// The congestion control that the connection should change to; `nil` for no change.
  public var congestion: CongestionControl?
  /// Levels to try on one sample of recent plain bytes; mostly empty.
  public var probe: [Int32] = []
  /// The highest level for the frames of a patch that does not make the link wait; `nil` unless the link is the limit.
  package var patchLevel: Int32?
  /// One line that explains the last change.
  public var reason: String

  public init(settings: ChunkSettings, bytesInFlight: Int, reason: String) {
    (self.settings, self.bytesInFlight, self.reason) = (settings, bytesInFlight, reason)
  }
}

/// Bounds of a decision: the operator's settings, and the receiver's limits within them.
public struct AdaptationBounds: Hashable, Sendable {
  /// Plain bytes of a chunk.
  public var chunk: ClosedRange<Int>
  public var levels: ClosedRange<Int32>
  public var codec: AdaptationSettings.CodecChoice
  /// Maximum of unacknowledged plain bytes, the receiver's credit included.
  public var bytesInFlight: Int
  /// Plain bytes per second that the receiver reports to decode and apply; `nil` where it reports nothing.
  public var receiverRate: Double?
  /// Whether the link is so slow that data which shrinks stays compressed, even if the encoder then limits the speed.
  var savesBytes: Bool = false
  /// Bytes per second at which the link has carried a burst; 0 if that is unknown.
  var burstRate: Double = 0

  /// Takes the bounds from the settings alone.
  public init(_ settings: AdaptationSettings) {
    // At a low rate-max a chunk is one second's worth: whoever waits for it must see that something arrives. Its
    // minimum is 4 KiB, four seconds at 1 KiB/s: smaller ones would be mostly framing.
    let second = settings.rateMax.map { max(4 << 10, Int(clamping: $0.bytesPerSecond)) } ?? .max
    chunk = settings.chunkMin...max(settings.chunkMin, min(settings.chunkMax, second))
    levels = settings.levelMin...max(settings.levelMin, settings.levelMax)
    codec = settings.codec
    bytesInFlight = settings.inflightMax
  }

  public func clamped(chunk bytes: Int) -> Int { min(chunk.upperBound, max(chunk.lowerBound, bytes)) }

  /// - Returns: the nearest encoding that is allowed.
  public func clamped(_ encoding: ChunkEncoding) -> ChunkEncoding {
    guard codec != .snappy else { return .snappy }
    guard codec != .none, encoding.codec == .zstd || codec == .zstd else { return .plain }
    let level = min(levels.upperBound, max(levels.lowerBound, encoding.codec == .zstd ? encoding.level : 1))
    return ChunkEncoding(codec: .zstd, level: level == 0 ? (levels.upperBound > 0 ? 1 : -1) : level)
  }
}

extension AdaptationSettings {
  /// Whether a connection may choose its congestion control.
  package var leavesCongestionOpen: Bool { congestion == .auto && policy == .model }
}

/// Chooses the congestion control: bbr where loss comes without queueing, or where the queue is long. Distance and
/// random loss then do not slow the connection, and its queue stays short.
struct CongestionRule: Sendable {
  private let settings: AdaptationSettings
  private(set) var reason: Reason?
  private var hasSeenBBR: Bool = false

  init(_ settings: AdaptationSettings) { self.settings = settings }

  /// - Returns: the control to change to; `nil` to keep the present one. If a change had no effect, it returns the same
  ///   again: the caller reports the failure once.
  mutating func update(_ link: LinkEstimate, now: Duration) -> CongestionControl? {
    guard let present = link.congestion else { return nil }
    switch settings.congestion {
    case .bbr: return present == .bbr ? nil : .bbr
    case .cubic: return present == .cubic ? nil : .cubic
    case .auto: break
    }
    hasSeenBBR = hasSeenBBR || present == .bbr
    guard settings.policy == .model, present != .bbr, let minRTT = link.minRTT else { return nil }
    if hasSeenBBR, link.hasLongQueue {
      // `CompetitionRule` has left BBR.
      reason = nil
      return nil
    }
    let isQueueing = link.queueing > max(.milliseconds(5), minRTT)
    if isQueueing {
      reason = Reason("bbr: \(ReasonText.milliseconds(link.queueing)) of queueing", measuredAt: now)
      return .bbr
    }
    guard let loss = link.loss, loss >= 0.001, link.queueing * 4 < minRTT + .milliseconds(4) else {
      return nil
    }
    reason = Reason("bbr: loss of \(ReasonText.percent(loss)) without queueing", measuredAt: now)
    return .bbr
  }
}
