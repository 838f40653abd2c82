/// Chooses codec and level: the fastest among the encodings with the highest predicted goodput.
///
/// It changes only for a clear gain, which must be larger if the new encoding sends more bytes. It checks the result: an encoding with less goodput than the one before is
/// undone and banned for a while, longer each time (`EncodingTrials`).
struct EncodingSelector: Sendable {
  /// Share by which an encoding must be predicted better than the present one.
  static let hysteresis = 0.03
  /// Share that is added to `hysteresis` for each recent change.
  static let hysteresisPerChange = 0.04
  /// Seconds in which the count of recent changes halves.
  static let changeMemory = 10.0
  /// Factor by which an encoding may grow the bytes on the wire without a further gain.
  static let freeGrowth = 1.25
  /// Share of goodput that it must gain for each further multiple of the bytes.
  static let gainPerGrowth = 0.3
  /// The most that this demands. A network that has not shown `fastRate` bytes per second is more likely the limit than
  /// the encoder.
  static let maximumDemandedGain = (slow: 0.6, fast: 0.12)
  static let fastRate = 8e6
  /// Share of the highest goodput that counts as equal to it; the fastest of these encodings is taken.
  static let tolerance = 0.99
  /// Also switch to an encoding that is this many times as fast, if its predicted goodput is `headroom` times what is
  /// needed.
  static let speedGain = 2.0
  static let headroom = 1.6
  /// Compression ratio below which data counts as incompressible: encoding it only costs time, at both ends.
  static let minimumRatio = 1.01
  /// The ratio from which data has clearly shrunk. Keys and lists alone shrink a transfer by less.
  static let shrinkingRatio: Double = 1.1
  /// Plain bytes per second from which a sender is not short of processor time. It may then use the levels below 1 on a link
  /// that seems slow, because data that shrinks very well would otherwise never show a faster link.
  static let unstarvedRate: Double = 32e6
  /// Share of the time below which encoding is not worth saving.
  static let minimumWork = 0.2
  /// Share of the time spent waiting above which source or receiver are the limit.
  static let waitingShare = 0.8
  /// Minimum time between two changes, and two round trips at least.
  static let dwell = Duration.milliseconds(300)
  /// Minimum time of a trial that fills the network: it has shown what it can.
  static let busyDwell = Duration.milliseconds(100)
  /// Highest level before the processor's speed is known.
  static let maximumLevelAtStart: Int32 = 9

  private(set) var profile = CodecProfile()
  private(set) var current: ChunkEncoding
  private(set) var reason = Reason("start")
  private(set) var network = NetworkRate()
  /// Count of changes that halves in `changeMemory`.
  private var recentChanges = 0.0
  private var changed = Duration.zero
  private var last = Duration.zero
  private var goodput = DecayingAverage()
  /// Share of the time in which there was nothing to send, or the receiver took nothing.
  private var waiting = DecayingAverage()
  /// Share of the time spent encoding.
  private var working = DecayingAverage()
  /// Share of the time spent neither encoding nor waiting for network or receiver: reading the source, and everything
  /// that shares the processor.
  private var others = DecayingAverage(memory: 1)
  /// Plain bytes per second in that same time.
  private var encoded = DecayingAverage(memory: 1)
  private var trials = EncodingTrials()

  /// Whether anything was encoded in this session.
  private var hasBegun: Bool
  private var wasLinkFull = false
  /// All bytes of the session before and after their encoding.
  private var sent: (plain: Double, payload: Double) = (0, 0)

  /// - Parameter start: when it takes over, since the session began.
  init(since start: Duration) {
    current = ChunkEncoding(codec: .zstd, level: 1)
    (last, changed, hasBegun) = (start, start, start > .zero)
  }

  mutating func update(_ observation: Observation, _ link: LinkEstimate, _ bounds: AdaptationBounds) {
    let now = observation.time
    let length = now - last
    last = now
    measure(observation, over: length)
    network.update(link, now: now)
    if link.busyRate != nil { wasLinkFull = true }
    if reason.text(at: now, rate: link.busyRate) == nil {
      reason = Reason("\(current) stays: nothing else is predicted to be faster")
    }

    if observation.plainBytes > 0 { hasBegun = true }
    if !hasBegun, let guess = NetworkRate.guess(link) { return begin(guess, bounds, now) }
    let allowed = bounds.clamped(current)
    if allowed != current { return change(to: allowed, now, "the limits leave no other") }
    let floor = floor(bounds)
    if let floor, !current.compresses(atLeastAs: floor) {
      trials = EncodingTrials()
      return change(to: floor, now, "at 100 Mbit/s and below, fewer bytes come first")
    }
    if floor == nil, bounds.codec == .auto, isPathFree(link), trials.allow(.plain, now) {
      if current != .plain { change(to: .plain, now, "the receiver is on this machine, and keeps up") }
      return
    }
    let dwell = trials.isOpen && link.busyRate != nil ? Self.busyDwell : Self.dwell
    guard now - changed >= max(dwell, (link.minRTT ?? .zero) * 2), let assumed = network.assumed else {
      return
    }
    // A slow first level leaves the link mostly idle. Doubling the delivered rate would take several changes to fill it.
    let rate = wasLinkFull ? assumed : max(assumed, bounds.burstRate)
    // Without a measurement of the data there is nothing to predict from.
    guard profile.isMeasured || current == .plain else { return }
    if trials.isOpen {
      guard link.isBusy || goodput.isKnown else { return }
      if let before = trials.conclude(current, goodput: goodput.value, isBusy: link.isBusy, now),
        before.encoding.compresses(atLeastAs: floor)
      {
        let why = "\(ReasonText.rate(goodput.value)) were less than \(ReasonText.rate(before.goodput))"
        return change(to: before.encoding, now, why, hasFigures: true)
      }
    }
    if isIncompressible, floor == nil, bounds.codec == .auto, trials.allow(.plain, now) {
      return change(to: .plain, now, "the data does not shrink")
    }
    let elsewhere = elsewhere(link.isBusy, bounds)
    let candidates = Self.candidates(bounds).filter {
      trials.allow($0, now) && $0.compresses(atLeastAs: floor)
    }
    let present = predict(current, rate, elsewhere)
    // Where the session waits for its source or its receiver, no encoding has more goodput.
    let better =
      link.isBusy || waiting.value <= Self.waitingShare
      ? better(than: present, candidates, rate, elsewhere) : nil
    // Less work alone is no reason to multiply the bytes.
    let cheaper =
      link.isBusy ? nil : cheaper(candidates.filter { demandedGain(from: current, to: $0) == 1 }, elsewhere)
    if let better = better ?? cheaper {
      trials.begin(
        from: current, goodput: goodput.value, demandedGain: demandedGain(from: better, to: current))
      return change(to: better, now, why(better, rate, elsewhere), hasFigures: true, rate: link.busyRate)
    }
    network.assumeMore(over: length, link)
  }

  /// Whether acknowledgements have shown that bytes cost nothing. A near socket alone does not, because a slow link may follow.
  private func isPathFree(_ link: LinkEstimate) -> Bool {
    link.isLocal && !wasLinkFull && !link.isFullBeyondSocket && link.deliveredRate >= DeltaRule.savingRate
  }

  /// The weakest encoding that a slow link gets. It also holds while a transfer that has shrunk passes data that does not:
  /// zstd costs little there, and a change back would come megabytes late.
  private func floor(_ bounds: AdaptationBounds) -> ChunkEncoding? {
    let usual = bounds.clamped(ChunkEncoding(codec: .zstd, level: 1))
    guard bounds.savesBytes, usual.codec == .zstd, profile.isMeasured,
      max(sent.plain / max(1, sent.payload), profile.estimate(usual).ratio) >= Self.shrinkingRatio
    else { return nil }
    guard sent.plain >= Self.unstarvedRate * last.seconds else { return usual }
    // A link that carries almost the limit without being full is a faster one.
    guard network.certain < DeltaRule.savingRate else { return nil }
    return bounds.clamped(ChunkEncoding(codec: .zstd, level: bounds.levels.lowerBound))
  }

  private mutating func measure(_ observation: Observation, over length: Duration) {
    profile.used(
      observation.encoding, plainBytes: observation.plainBytes, payloadBytes: observation.payloadBytes,
      time: observation.encodeTime, now: observation.time)
    profile.sampled(observation.probes, reference: observation.encoding, now: observation.time)
    sent.plain += Double(observation.plainBytes)
    sent.payload += Double(observation.payloadBytes)
    goodput.add(Double(observation.plainBytes), over: length)
    recentChanges *= Self.changeMemory / (Self.changeMemory + length.seconds)
    waiting.add(observation.sourceWait + observation.receiverWait, over: length)
    working.add(observation.encodeTime, over: length)
    // An idle session, such as a follower's between two pushes, does no other work either.
    guard observation.chunks > 0 || observation.bytesInFlight > 0 else { return }
    let spent = observation.encodeTime + observation.sendWait + observation.creditWait
    others.add(max(.zero, length - spent), over: length)
    encoded.add(Double(observation.plainBytes), over: length)
  }

  /// Chooses the first encoding from the distance alone: it says how slowly TCP begins. Nothing was sent yet, so
  /// nothing is lost by changing.
  private mutating func begin(_ rate: Double, _ bounds: AdaptationBounds, _ now: Duration) {
    let lowest = max(bounds.levels.lowerBound, 1)
    let levels = lowest...max(lowest, Self.maximumLevelAtStart)
    let candidates = Self.candidates(bounds).filter { $0.codec == .zstd && levels.contains($0.level) }
    guard let first = best(of: candidates, rate, .infinity).fastest, first != current else { return }
    current = first
    let text = "\(first) to begin with: \(ReasonText.rate(rate)) expected in slow start"
    reason = Reason(text, measuredAt: now, rate: rate)
  }

  /// - Returns: the encoding that is predicted clearly better, if there is one.
  private func better(
    than present: Double, _ candidates: [ChunkEncoding], _ rate: Double, _ elsewhere: Double
  ) -> ChunkEncoding? {
    let affordable = candidates.filter {
      let demanded = demandedGain(from: current, to: $0)
      return demanded == 1 || predict($0, rate, elsewhere) >= present * demanded
    }
    let best = best(of: affordable, rate, elsewhere)
    let needed = present * (1 + Self.hysteresis + Self.hysteresisPerChange * recentChanges)
    return best.goodput * Self.tolerance > needed ? best.fastest : nil
  }

  /// The factor by which a change must raise the goodput to be worth its bytes. Bytes cost money and other users' time, and
  /// a prediction of a few per cent is unreliable on a busy machine.
  private func demandedGain(from old: ChunkEncoding, to new: ChunkEncoding) -> Double {
    let growth = profile.estimate(old).ratio / profile.estimate(new).ratio
    let maximum =
      network.certain < Self.fastRate ? Self.maximumDemandedGain.slow : Self.maximumDemandedGain.fast
    return 1 + min(maximum, Self.gainPerGrowth * max(0, growth - Self.freeGrowth))
  }

  /// - Returns: the highest predicted goodput, and the fastest encoding that comes near it.
  private func best(
    of candidates: [ChunkEncoding], _ rate: Double, _ elsewhere: Double
  ) -> (goodput: Double, fastest: ChunkEncoding?) {
    let goodput = candidates.lazy.map { predict($0, rate, elsewhere) }.max() ?? 0
    return (goodput, fastest(candidates.filter { predict($0, rate, elsewhere) >= goodput * Self.tolerance }))
  }

  private var isIncompressible: Bool {
    current.codec == .zstd && profile.estimate(current).ratio < Self.minimumRatio
  }

  /// - Returns: an encoding that is certain to have the same goodput for much less work.
  private func cheaper(_ candidates: [ChunkEncoding], _ elsewhere: Double) -> ChunkEncoding? {
    // With headroom: at the network's limit it would have to change back.
    let needed = Self.headroom * min(elsewhere, goodput.value)
    guard goodput.isKnown, working.value > Self.minimumWork else { return nil }
    return fastest(
      candidates.filter {
        speed($0) > Self.speedGain * speed(current) && predict($0, network.certain, elsewhere) >= needed
      })
  }

  private func fastest(_ encodings: [ChunkEncoding]) -> ChunkEncoding? {
    encodings.max { speed($0) < speed($1) }
  }

  private func why(_ encoding: ChunkEncoding, _ rate: Double, _ elsewhere: Double) -> String {
    let estimate = profile.estimate(encoding)
    let limit =
      elsewhere < min(rate * estimate.ratio, estimate.speed)
      ? "the rest \(ReasonText.rate(elsewhere))"
      : "network \(ReasonText.rate(rate)), ratio \(ReasonText.tenths(estimate.ratio))"
    let (next, present) = (predict(encoding, rate, elsewhere), predict(current, rate, elsewhere))
    return "\(limit): \(ReasonText.rate(next)) instead of \(ReasonText.rate(present))"
  }

  // MARK: Prediction

  /// - Parameters:
  ///   - network: bytes per second on the wire.
  ///   - elsewhere: plain bytes per second that source and receiver allow.
  /// - Returns: plain bytes per second.
  func predict(_ encoding: ChunkEncoding, _ network: Double, _ elsewhere: Double) -> Double {
    let estimate = profile.estimate(encoding)
    return min(network * estimate.ratio, 1 / (1 / estimate.speed + overhead), elsewhere)
  }

  /// Seconds per plain byte that no encoding saves.
  private var overhead: Double { encoded.value > 0 ? others.value / encoded.value : 0 }

  private func speed(_ encoding: ChunkEncoding) -> Double { profile.estimate(encoding).speed }

  /// Plain bytes per second that everything but network and encoder allows.
  ///
  /// Where the network is not full and the session mostly waits for its source or for acknowledgements, that is not
  /// much more than the present goodput. A receiver that reports less than it takes is not believed.
  private func elsewhere(_ isBusy: Bool, _ bounds: AdaptationBounds) -> Double {
    let reachable = 1.5 * goodput.value
    let isElsewhere = !isBusy && waiting.value > Self.waitingShare / 2
    let reported = bounds.receiverRate.map { max($0, reachable) } ?? .infinity
    return isElsewhere && reachable > 0 ? min(reachable, reported) : reported
  }

  static func candidates(_ bounds: AdaptationBounds) -> [ChunkEncoding] {
    guard bounds.codec != .snappy else { return [.snappy] }
    var candidates: [ChunkEncoding] = bounds.codec == .zstd ? [] : [.plain]
    guard bounds.codec != .none else { return candidates }
    candidates += CodecProfile.levels.lazy.filter { bounds.levels.contains($0) }
      .map { ChunkEncoding(codec: .zstd, level: $0) }
    return candidates
  }

  // MARK: Change

  /// - Parameter rate: the path's, if the change relies on it.
  private mutating func change(
    to encoding: ChunkEncoding, _ now: Duration, _ why: String, hasFigures: Bool = false, rate: Double? = nil
  ) {
    reason = Reason("\(encoding) for \(current): \(why)", measuredAt: hasFigures ? now : nil, rate: rate)
    (current, changed) = (encoding, now)
    recentChanges += 1
    (goodput, waiting, working) = (DecayingAverage(), DecayingAverage(), DecayingAverage())
  }
}

extension ChunkEncoding {
  fileprivate func compresses(atLeastAs floor: ChunkEncoding?) -> Bool {
    floor.map { codec == .zstd && level >= $0.level } ?? true
  }
}

extension ChunkEncoding: CustomStringConvertible {
  public var description: String { codec == .zstd ? "zstd \(level)" : "\(codec)" }
}
