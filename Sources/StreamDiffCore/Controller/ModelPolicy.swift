/// Chooses the highest predicted goodput: for each encoding, the minimum of what network, encoder and both ends allow.
///
///     goodput(encoding) = min(network × ratio, encode speed, what the source delivers and the receiver takes)
///
/// Each part of a decision has its own type: the encoding (`EncodingSelector`), the chunk size (`ChunkSizer`), bytes in
/// flight (`InFlightTarget`), and the levels to sample (`ProbeSchedule`).
struct ModelPolicy: AdaptationPolicy {
  private var encoding: EncodingSelector
  private var chunk = ChunkSizer()
  private var flight: InFlightTarget
  private var probes = ProbeSchedule()
  private var isAnswered = false
  private var chunkReason: Reason?

  /// - Parameter start: when it takes over, since the session began.
  init(since start: Duration) {
    encoding = EncodingSelector(since: start)
    flight = InFlightTarget(since: start)
  }

  /// Ignores the settings: everything that it takes from them comes as bounds.
  mutating func change(to _: AdaptationSettings) {}

  mutating func decide(
    after observation: Observation, link: LinkEstimate, bounds: AdaptationBounds
  ) -> Decision {
    encoding.update(observation, link, bounds)
    let ratio = encoding.profile.estimate(encoding.current).ratio
    if observation.acknowledgedBytes > 0 { isAnswered = true }
    let moving = isAnswered ? encoding.network.certain : 0
    let before = chunk.bytes
    let hasRoom = !link.isBusy && !encoding.network.isMeasured
    let bytes = chunk.update(full: link.busyRate, moving: moving, ratio: ratio, hasRoom: hasRoom, bounds)
    let now = observation.time
    if let before, before != bytes { chunkReason = Self.reason(from: before, to: bytes, link, bounds, now) }
    if chunkReason?.text(at: now, rate: link.busyRate) == nil { chunkReason = nil }
    let reasons = [encoding.reason, chunkReason].compactMap { $0?.text(at: now) }
    var decision = Decision(
      settings: ChunkSettings(bytes: bytes, encoding: encoding.current),
      bytesInFlight: flight.update(observation, link, chunk: bytes), reason: reasons.joined(separator: "; "))
    decision.probe = probes.update(observation, encoding, bounds, isBusy: link.isBusy)
    return decision
  }

  private static func reason(
    from old: Int, to new: Int, _ link: LinkEstimate, _ bounds: AdaptationBounds, _ now: Duration
  ) -> Reason {
    let change = "chunks of \(ByteSize(UInt64(new))) for \(ByteSize(UInt64(old)))"
    guard bounds.chunk.contains(old), link.deliveredRate > 0 else {
      return Reason("\(change): the limits have changed", measuredAt: now)
    }
    let rate = link.busyRate ?? link.deliveredRate
    return Reason("\(change): the path carries \(ReasonText.rate(rate))", measuredAt: now, rate: rate)
  }
}

/// Chooses how many plain bytes may be unacknowledged: twice the bandwidth-delay product, so that growth is possible,
/// and a chunk each for the encoder, the socket, the decoder and the disk.
///
/// The target rises while the session waits for this limit alone, as when a receiver that flushes takes a moment
/// longer; it does not while the network's queue grows with it. A congestion control that keeps the queue short
/// itself (bbr) leaves room for another half second: for pauses of the receiver and for what waits behind a lost
/// segment.
struct InFlightTarget: Sendable {
  /// Minimum in bytes: small sessions need no bound.
  static let minimum = 1 << 20
  private static let window = Duration.seconds(2)
  /// Factors of the boost for each observation: while the session waits for the limit, while the network queues, and
  /// otherwise (slowly, since a receiver that paused will pause again).
  private static let (raise, retreat, decay) = (1.25, 0.95, 0.997)
  private static let maximumBoost = 16.0
  /// Chunks in flight before anything is known: without and with a control that keeps queues short.
  private static let (initialChunks, initialChunksWithBBR) = (64, 256)
  /// Seconds of the rate that are added with bbr.
  private static let slackWithBBR = 0.5
  /// Round trips that are added on a lossy link: nothing behind a lost segment is acknowledged before it has been sent again.
  private static let repairRoundTrips: Double = 2

  private var delay = WindowedFilter<Duration>.minimum(over: window)
  private var rate = WindowedFilter<Double>.maximum(over: window)
  private var boost = 1.0
  private var last = Duration.zero
  private var sent = 0.0
  private var since = Duration.zero
  private var acknowledged: Double = 0

  /// - Parameter start: when it takes over, since the session began.
  init(since start: Duration) { (last, since) = (start, start) }

  mutating func update(_ observation: Observation, _ link: LinkEstimate, chunk: Int) -> Int {
    let now = observation.time
    let length = now - last
    last = now
    // The buffers of a relay take megabytes at once, which would all be encoded before the path is known.
    sent += Double(link.reliesOnReceiver ? max(0, observation.acknowledgedBytes) : observation.plainBytes)
    acknowledged += Double(max(0, observation.acknowledgedBytes))
    if let delay = observation.acknowledgementDelay { self.delay.add(delay, now: now) }
    // Chunks leave in groups: measure the rate over one round trip at least.
    if now - since >= max(.milliseconds(100), min(Self.window, delay.value ?? .zero)) {
      rate.add(sent / (now - since).seconds, now: now)
      (sent, since) = (0, now)
    }
    // With a queue in the network, or a route that got longer, the kernel still has unsent bytes: that is no reason to
    // raise the limit.
    let isBacklogged =
      (observation.link?.bytesNotSent ?? 0) > 0 || observation.sendWait * 5 > length
      || link.reliesOnReceiver && link.isFullBeyondSocket
    if length > .zero, !isBacklogged, !link.isQueueing, observation.creditWait * 5 > length {
      boost = min(Self.maximumBoost, boost * Self.raise)
    } else {
      boost = max(1, boost * (link.isQueueing ? Self.retreat : Self.decay))
    }
    let hasBBR = link.congestion == .bbr
    guard let delay = delay.value, let rate = rate.value else {
      if link.reliesOnReceiver { return Self.minimum + Int(min(1e12, 2 * acknowledged)) }
      return max(Self.minimum, (hasBBR ? Self.initialChunksWithBBR : Self.initialChunks) * chunk)
    }
    // No acknowledgement is faster than the network, whatever the peer claims.
    let covered =
      2 * boost * max(delay, link.minRTT ?? .zero).seconds + (hasBBR ? Self.slackWithBBR : 0)
      + (link.loss ?? 0 > 0 ? Self.repairRoundTrips * (link.minRTT ?? .zero).seconds : 0)
    return max(Self.minimum, Int(min(1e12, rate * covered)) + 4 * chunk)
  }
}
