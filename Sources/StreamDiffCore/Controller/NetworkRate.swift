/// Estimates what the network takes, in bytes per second: a measurement while it is full, otherwise an assumption.
struct NetworkRate: Sendable {
  /// How long a measured rate stays valid once the network is no longer full.
  static let memory = Duration.seconds(2)
  /// Maximum of that time, which doubles while new measurements confirm the old.
  static let longestMemory = Duration.seconds(16)
  /// Factor by which a network that is not full may take more than it does now: at first.
  static let minimumHeadroom = 2.0
  /// Maximum of that factor, which grows while nothing better is found.
  static let maximumHeadroom = 64.0
  /// Factor by which a network that is not full takes more for certain, or little is lost.
  static let certainHeadroom = 1.4
  /// Factor from which a rate counts as another one.
  static let difference = 1.25

  /// Bytes that TCP's slow start carries in each of its first six round trips, on average.
  static let slowStart = 150_000.0

  /// A fall below this share of the recent maximum must last before it counts: bbr sends almost nothing for 200 ms
  /// every ten seconds to measure the distance (ProbeRTT), and a lost segment holds up what is behind it.
  static let fall = 0.7
  /// How long such a fall must last, plus one rate window.
  static let pause = Duration.milliseconds(400)
  /// Window of the recent maximum.
  static let recent = Duration.seconds(2)

  private var measured: (rate: Double, time: Duration)?
  /// The previous measurement, dropped to find out whether it still holds.
  private var expired: Double?
  private var memory = Self.memory
  private var headroom = Self.minimumHeadroom
  private var delivered = 0.0
  private var usual = WindowedFilter<Double>.maximum(over: recent)
  private var lowSince: Duration?

  /// An optimistic rate, to be tried out; `nil` before anything was sent.
  private(set) var assumed: Double?

  /// A rate that the network takes for certain.
  var certain: Double { measured?.rate ?? Self.certainHeadroom * delivered }

  /// Whether the network was full so recently that its rate is still known.
  var isMeasured: Bool { measured != nil }

  /// - Returns: before anything was sent, what the network takes at the beginning, whatever it takes later.
  static func guess(_ link: LinkEstimate) -> Double? {
    guard let rtt = link.minRTT, rtt > .zero else { return nil }
    return slowStart / rtt.seconds
  }

  mutating func update(_ link: LinkEstimate, now: Duration) {
    delivered = link.deliveredRate
    usual.add(delivered, now: now)
    if let rate = link.busyRate {
      guard !isPausing(rate, link, now) else { return }
      measured = (rate, now)
      (headroom, assumed) = (Self.minimumHeadroom, rate)
      return
    }
    lowSince = nil
    guard delivered > 0 else { return }
    if let (rate, time) = measured {
      let isDisproved = delivered >= rate * Self.difference
      guard isDisproved || now - time >= memory else { return assumed = max(rate, delivered) }
      // The previous one was confirmed, too: test less and less often.
      let isSame = expired.map { rate < $0 * Self.difference && $0 < rate * Self.difference } ?? false
      memory = isSame && !isDisproved ? min(Self.longestMemory, memory * 2) : Self.memory
      (measured, expired) = (nil, isDisproved ? nil : rate)
    }
    // With a queue the network is nearly full, or the route got longer: assume little more than it takes now.
    assumed = (link.isQueueing ? Self.certainHeadroom : headroom) * delivered
  }

  private mutating func isPausing(_ rate: Double, _ link: LinkEstimate, _ now: Duration) -> Bool {
    guard rate < Self.fall * max(measured?.rate ?? 0, usual.value ?? 0) else {
      lowSince = nil
      return false
    }
    let since = lowSince ?? now
    lowSince = since
    return now - since < Self.pause + link.rateWindow
  }

  /// Raises the headroom: at the assumed rate no encoding is better than the present one.
  mutating func assumeMore(over length: Duration, _ link: LinkEstimate) {
    guard measured == nil, !link.isBusy, !link.isQueueing else { return }
    headroom = min(Self.maximumHeadroom, headroom * (1 + length.seconds))
  }
}
