/// Decides for `--delta auto` whether the link is slow enough for signatures to save time.
struct DeltaRule: Sendable {
  /// Bytes per second on the wire above which sending a value is faster than hashing both of its versions.
  private static let breakEvenRate = 80e6
  /// The kernel's round-trip time from which a link counts as slow until its rate is measured.
  private static let distantRTT = Duration.microseconds(500)
  /// The same for a round trip through a proxy, which includes scheduling delays at both ends.
  private static let distantProxiedRTT = Duration.milliseconds(10)

  /// The rate below which fewer bytes count more than time: 100 Mbit/s, and a margin for the error of a measurement.
  static let savingRate: Double = 16e6
  /// The rate below which a high level pays for compressing literals against their blocks.
  private static let strongPackingRate = 1e6
  /// The rate assumed for a distant link that was never full.
  private static let assumedRate = 3e6
  /// Two block sizes save about one byte for this many bytes of changed pieces.
  private static let bytesPerSavedByte = 200.0
  /// On a fast link, fewer matches than this share take longer to find than their bytes take to send.
  private static let scatteredShare: Double = 0.5
  /// Bytes per second at which both ends together handle content that mostly matches.
  private static let matchingRate: Double = 160e6
  /// More than the buffers of a socket or a proxy take, which would show as a high rate.
  private static let bufferedBytes: Int = 8 << 20

  /// A burst of this size is more than a traffic shaper usually lets pass above its rate.
  private static let leastBurstBytes: Double = 64 * 1024

  /// The rate when the link was last full. It does not expire, because deltas often keep a slow link from filling up.
  private var measuredRate: Double?
  private var isDistant = false
  private var roundTrip = Duration.zero
  /// The highest rate of this session since the link was last full, or the rate at that time.
  private var provenRate: Double = 0
  private var sent: (plain: Int, payload: Int) = (0, 0)
  private var hasPing: Bool = false
  private var lastBurstRate: UInt64 = 0
  /// The highest rate at which the kernel has delivered a burst, if that shows a fast link; otherwise 0.
  private(set) var fastestBurst: Double = 0
  /// From an earlier session. It counts until this one has filled the link.
  var known: KnownLink?

  /// The rate that the link has at least; `nil` if nothing shows whether it is slow.
  var leastRate: Double? {
    guard measuredRate == nil else { return provenRate }
    let earlier = known.flatMap { hasPing && $0.matches(roundTrip: roundTrip) ? $0.rate : nil }
    let rate = max(provenRate, earlier ?? (hasPing && !isDistant ? KnownLink.slowRate : 0))
    return rate >= KnownLink.slowRate || earlier != nil ? rate : nil
  }

  func leastRate(_ settings: AdaptationSettings) -> Double {
    min(leastRate ?? 0, Self.cap(settings))
  }

  /// Whether this session has to treat its link as one of 100 Mbit/s or less. A distant link counts as such until it has
  /// carried more, because a sender that is short of processor time never fills it.
  func savesBytes(_ settings: AdaptationSettings) -> Bool {
    Self.cap(settings) < Self.savingRate || (measuredRate != nil || isDistant) && provenRate < Self.savingRate
  }

  /// Whether deltas put bytes before time. Unlike `savesBytes`, it also uses the rate from an earlier session.
  private func savesDeltaBytes(_ settings: AdaptationSettings) -> Bool {
    savesBytes(settings) && leastRate(settings) < Self.savingRate
  }

  private static func cap(_ settings: AdaptationSettings) -> Double {
    settings.rateMax.map { Double($0.bytesPerSecond) } ?? .infinity
  }

  func patchEffort(_ settings: AdaptationSettings) -> PatchEffort {
    settings.wantsFewestBytes || leastRate ?? 0 < KnownLink.slowRate ? .thorough : .quick
  }

  mutating func update(_ observation: Observation, _ link: LinkEstimate) {
    isDistant =
      (observation.link?.minRTT ?? .zero) >= Self.distantRTT
      || (link.minRTT ?? .zero) >= Self.distantProxiedRTT
    roundTrip = link.minRTT ?? .zero
    hasPing = hasPing || observation.pingRTT != nil
    sent = (sent.plain &+ observation.plainBytes, sent.payload &+ observation.payloadBytes)
    if let rate = link.busyRate {
      (measuredRate, provenRate) = (rate, rate)
    } else if link.deliveredRate > Self.breakEvenRate {
      (measuredRate, provenRate) = (link.deliveredRate, link.deliveredRate)
    } else if observation.time >= link.rateWindow || sent.payload >= Self.bufferedBytes {
      provenRate = max(provenRate, link.deliveredRate)
    }
    // Slow start may have made the link look full at a lower rate.
    if !link.isBusy, let burst = burstRate(observation.link), burst >= KnownLink.slowRate {
      provenRate = max(provenRate, burst)
      if burst > KnownLink.slowRate { fastestBurst = max(fastestBurst, burst) }
      measuredRate = measuredRate.map { max($0, burst) }
    }
    lastBurstRate = observation.link?.deliveryRate ?? 0
  }

  /// The rate at which the kernel has delivered its latest burst. One frame of a patch suffices to show a fast link.
  ///
  /// Slow start sends at twice the delivered rate, so a new rate without a queue counts twice, up to `KnownLink.slowRate`.
  /// - Returns: `nil` for a small burst, and where the socket may end at a proxy.
  private func burstRate(_ sample: LinkSample?) -> Double? {
    guard let sample, hasPing, roundTrip <= sample.minRTT * 3 / 2 + .milliseconds(2) else { return nil }
    let rate = Double(sample.deliveryRate)
    guard isDistant, rate * sample.minRTT.seconds >= Self.leastBurstBytes else { return nil }
    let isUnqueued = sample.deliveryRate > lastBurstRate && sample.queueing < sample.minRTT / 8
    return isUnqueued ? max(rate, min(rate * 2, KnownLink.slowRate)) : rate
  }

  func effort(_ settings: AdaptationSettings) -> DeltaEffort {
    switch settings.delta {
    case .never: return .off
    case .always: return .full
    case .auto:
      let isCapped = settings.rateMax.map { Double($0.bytesPerSecond) < Self.breakEvenRate } ?? false
      let isSlow =
        measuredRate.map { $0 < Self.breakEvenRate } ?? (isDistant && leastRate ?? 0 < Self.breakEvenRate)
      return isCapped || isSlow ? .whileMatching : .renames
    }
  }

  /// The share of the searched bytes that must match. The faster the link, the sooner whole values win.
  func leastShare(_ settings: AdaptationSettings) -> Double {
    guard settings.delta == .auto, !savesDeltaBytes(settings) else { return 0 }
    guard sent.payload > 0 else { return Self.scatteredShare }
    // A match saves only the time in which its bytes would have been sent, after compression.
    let plainRate = leastRate(settings) * Double(sent.plain) / Double(sent.payload)
    return max(Self.scatteredShare, min(0.95, plainRate / Self.matchingRate))
  }

  /// What a push spends on smaller deltas.
  /// - Parameter changedBytes: the new values that the comparison has found so far.
  func refinement(_ settings: AdaptationSettings, encoding: ChunkEncoding, changedBytes: Int)
    -> DeltaRefinement
  {
    let link =
      measuredRate
      ?? (roundTrip >= Self.distantProxiedRTT ? max(Self.assumedRate, leastRate ?? 0) : .infinity)
    let rate = min(link, Self.cap(settings))
    guard savesDeltaBytes(settings) || settings.delta == .always else { return DeltaRefinement() }
    let packing =
      settings.policy == .fixed
      ? encoding
      : AdaptationBounds(settings).clamped(
        ChunkEncoding(codec: .zstd, level: rate < Self.strongPackingRate ? 9 : 3))
    let level = packing.codec == .zstd ? packing.level : nil
    if settings.delta != .always, leastRate(settings) >= KnownLink.slowRate {
      return DeltaRefinement(packingLevel: level, packingEffort: .quick)
    }
    // The second size costs a round trip.
    let savedSeconds = Double(changedBytes) / Self.bytesPerSavedByte / min(rate, Self.assumedRate)
    return DeltaRefinement(packingLevel: level, usesTwoSizes: savedSeconds > roundTrip.seconds)
  }
}

/// The two ways in which a sender trades time for fewer bytes.
///
/// Only a push uses them. A server sends to many receivers, and has patches for those. The controller ignores packed
/// chunks, because they would look incompressible.
package struct DeltaRefinement: Hashable, Sendable {
  /// The zstd level at which literals are compressed against the matched blocks; `nil` for no packing.
  package var packingLevel: Int32?
  /// Quick packing leaves out the literals of earlier groups.
  package var packingEffort: PatchEffort
  /// Whether it signs coarse blocks, and then fine ones where those did not match.
  package var usesTwoSizes = false

  package init(packingLevel: Int32? = nil, packingEffort: PatchEffort = .thorough, usesTwoSizes: Bool = false)
  {
    self.packingEffort = packingEffort
    self.packingLevel = packingLevel
    self.usesTwoSizes = usesTwoSizes
  }
}
