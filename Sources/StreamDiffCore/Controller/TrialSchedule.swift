/// Tracks changes of encoding that still have to prove themselves, and bans encodings that did not: for a while,
/// twice as long each time.
struct EncodingTrials: Sendable {
  /// Share of the earlier goodput below which a change is undone.
  static let failure = 0.93
  private static let firstBan = Duration.seconds(5)
  private static let longestBan = Duration.seconds(120)

  /// The encoding before a change, and its goodput in plain bytes per second.
  struct Before: Sendable {
    var encoding: ChunkEncoding
    var goodput: Double
    /// The factor by which it must have been faster to be worth its additional bytes.
    var demandedGain: Double
  }

  private struct Ban: Sendable {
    var until: Duration
    var length: Duration
  }

  private var open: Before?
  private var bans: [ChunkEncoding: Ban] = [:]

  var isOpen: Bool { open != nil }

  func allow(_ encoding: ChunkEncoding, _ now: Duration) -> Bool {
    bans[encoding].map { $0.until <= now } ?? true
  }

  mutating func begin(from encoding: ChunkEncoding, goodput: Double, demandedGain: Double) {
    open = Before(encoding: encoding, goodput: goodput, demandedGain: demandedGain)
  }

  /// Ends the open trial and judges it.
  ///
  /// Where the network is full, its rate and the compression ratio say enough, and the change stays. Elsewhere an
  /// encoding can cost what no estimate shows, for example processor time that the receiver needs.
  /// - Returns: what to go back to; `nil` if `encoding` stays.
  mutating func conclude(
    _ encoding: ChunkEncoding, goodput: Double, isBusy: Bool, _ now: Duration
  ) -> Before? {
    guard let before = open.take() else { return nil }
    guard !isBusy, goodput * before.demandedGain < Self.failure * before.goodput else {
      bans[encoding] = nil
      return nil
    }
    let length = min(Self.longestBan, bans[encoding].map { $0.length * 2 } ?? Self.firstBan)
    bans[encoding] = Ban(until: now + length, length: length)
    return before
  }
}

/// Chooses which levels to try on a sample, and when: those that could beat the present one, longest unmeasured
/// first, as often as costs little.
struct ProbeSchedule: Sendable {
  /// New plain bytes that a sample needs.
  private static let newBytes = 64 << 10
  /// Share of the time that samples may take where the network is the limit: the processor has time to spare.
  private static let costWhileBusy = 0.1
  /// Share of the time that samples may take elsewhere.
  private static let costOtherwise = 0.01
  /// Seconds that one sample with several levels may take.
  private static let sampleTime = 0.02
  /// Age up to which a measurement of a level counts.
  private static let fresh = Duration.seconds(5)
  /// Minimum time between two samples.
  private static let interval = Duration.milliseconds(250)

  private var next = Duration.zero
  private var plainBytes = 0

  /// - Returns: levels for one sample, the present one included; empty while none is due.
  mutating func update(
    _ observation: Observation, _ selector: EncodingSelector, _ bounds: AdaptationBounds, isBusy: Bool
  ) -> [Int32] {
    let now = observation.time
    plainBytes += observation.plainBytes
    guard bounds.codec != .none, now >= next, plainBytes >= Self.newBytes else { return [] }
    let profile = selector.profile
    func seconds(_ level: Int32) -> Double {
      Double(CodecProbe.sampleBytes) / profile.estimate(ChunkEncoding(codec: .zstd, level: level)).speed
    }
    var levels: [Int32] = selector.current.codec == .zstd ? [selector.current.level] : []
    var cost = levels.reduce(0) { $0 + seconds($1) }
    let base = levels.count
    for level in Self.worthwhile(selector, bounds, now: now) {
      guard levels.count == base || isBusy && cost + seconds(level) <= Self.sampleTime else { continue }
      levels.append(level)
      cost += seconds(level)
    }
    guard levels.count > base else { return [] }
    next =
      now + max(Self.interval, Duration(rounding: cost / (isBusy ? Self.costWhileBusy : Self.costOtherwise)))
    plainBytes = 0
    return levels
  }

  /// - Returns: levels that could turn out better and have no fresh measurement, the oldest measurement first.
  private static func worthwhile(
    _ selector: EncodingSelector, _ bounds: AdaptationBounds, now: Duration
  ) -> [Int32] {
    // A slow link must notice soon when the data begins to shrink, whatever that does to the goodput.
    if bounds.savesBytes, selector.current == .plain {
      return [bounds.clamped(ChunkEncoding(codec: .zstd, level: 1)).level]
    }
    let network = selector.network.assumed ?? .infinity
    let present = selector.predict(selector.current, network, .infinity)
    var ages: [(level: Int32, age: Duration)] = []
    for encoding in EncodingSelector.candidates(bounds)
    where encoding.codec == .zstd && encoding != selector.current {
      let age = selector.profile.age(of: encoding.level, now: now) ?? .seconds(1 << 20)
      let estimate = selector.profile.estimate(encoding)
      let best = min(network * (1 + (estimate.ratio - 1) * 1.5), estimate.speed * 1.5)
      if age >= fresh, best > present { ages.append((encoding.level, age)) }
    }
    return ages.sorted { ($1.age, $0.level) < ($0.age, $1.level) }.map(\.level)
  }
}
