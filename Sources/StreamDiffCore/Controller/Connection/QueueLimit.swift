private import DequeModule

/// Limits a connection's pacing rate while its packets wait long in the network, so that other traffic does not wait behind them.
///
/// The limit steers the bytes in flight toward what the link carries in a round trip and `target`. If the queue is this
/// connection's own, it drains and the link stays full. If it is another flow's, the delivered rate falls instead. Slowing down
/// would then not shorten the queue, so the connection lifts the limit for `competition`.
///
/// `InFlightTarget` cannot do this job. It must allow a chunk of full size and all that waits behind a lost segment,
/// which is far more than a slow link should queue.
package struct QueueLimit: Sendable {
  /// The queueing delay from which the limit applies, and the delay for which it aims.
  static let tolerated: Duration = .milliseconds(150)
  static let target: Duration = .milliseconds(80)
  /// Seconds in which the limit corrects a difference in the bytes in flight.
  private static let correctionSeconds: Double = 0.5
  /// Segments that may always wait. They keep a very slow link full, and make two limited flows converge to equal shares.
  private static let spareSegments: Int = 4
  /// The least time and the fewest segments from which a rate is computed, and the longest wait for those segments.
  private static let rateWindow: Duration = .milliseconds(300)
  private static let rateSegments: UInt32 = 32
  private static let longestRateWindow: Duration = .seconds(4)
  /// A delivered rate below this share of the one a round earlier has fallen.
  private static let fall: Double = 0.9
  /// A queue above this share of the one a round earlier has not drained.
  private static let drained: Double = 0.85
  /// A link that slows down can cause so many such rounds, since a new queue shows only after its own length. One more means that
  /// the queue is another flow's.
  private static let doubts: Int = 2
  /// How long the connection competes before it checks again whose queue it is.
  package static let competition: Duration = .seconds(30)
  /// The share of its best rate that a connection keeps while it `yields`.
  private static let yieldingShare: Double = 0.1

  private struct Limiting {
    var pacingRate: Double
    /// The highest recent delivered rate. BBR pauses every ten seconds, which says nothing about the link.
    var peak: WindowedFilter<Double>
    var round: Round
    var lastQueued: Duration
  }

  /// The time in which a change of the pacing rate shows in the delivered rate.
  private struct Round {
    let start: Duration
    let rate: Double
    let queueing: Duration
    /// How many more rounds may pass in a row in which the rate falls or the queue stays.
    let doubtsLeft: Int
  }

  private enum State {
    case free
    case limiting(Limiting)
    case competing(until: Duration)
  }

  private var state = State.free
  private var deliveries: Deque<(time: Duration, segments: UInt32)> = []
  private let delays: (tolerated: Duration, target: Duration)
  /// Whether the connection slows down even if the queue is another flow's.
  var yields: Bool = false
  /// The highest rate that the connection has delivered.
  private var bestRate: Double = 0

  package init() { self.init(tolerated: Self.tolerated, target: Self.target) }

  private init(tolerated: Duration, target: Duration) {
    delays = (tolerated, target)
  }

  /// A connection that yields aims far below the queue that the other flow keeps.
  private var strictness: Int { yields ? 4 : 1 }
  private var tolerated: Duration { delays.tolerated / strictness }
  private var target: Duration { delays.target / strictness }
  private var spareSegments: Int { Self.spareSegments / strictness }

  /// A limit that keeps the queue too short to overflow, so that replication on the same link loses no packets.
  static var besideReplication: QueueLimit {
    QueueLimit(tolerated: .milliseconds(45), target: .milliseconds(15))
  }

  /// Bytes per second; `nil` for no limit.
  package var pacingRate: Double? {
    guard case .limiting(let limiting) = state else { return nil }
    return max(limiting.pacingRate, yields ? bestRate * Self.yieldingShare : 0)
  }

  /// Whether the limit is lifted because the queue is another flow's.
  var isCompeting: Bool {
    if case .competing = state { true } else { false }
  }

  /// - Parameter isEnforced: `false` only measures the rate, so that the limit can apply at once later.
  package mutating func update(_ sample: SocketSample, isEnforced: Bool = true, now: Duration) {
    defer { if !isEnforced { state = .free } }
    guard !sample.isIdle else {
      deliveries.removeAll()
      if case .limiting = state { state = .free }
      return
    }
    guard let rate = deliveredRate(sample, now: now) else { return }
    bestRate = max(bestRate, rate)
    switch state {
    case .free: state = begin(sample, rate: rate, doubts: Self.doubts, now: now)
    case .competing(let end):
      if now >= end || yields { state = begin(sample, rate: rate, doubts: 1, now: now) }
    case .limiting(let limiting): state = steer(limiting, sample, rate: rate, now: now)
    }
  }

  /// - Returns: bytes per second over the last round trip or more; `nil` while that is unknown or zero.
  private mutating func deliveredRate(_ sample: SocketSample, now: Duration) -> Double? {
    func suffices(_ start: (time: Duration, segments: UInt32)) -> Bool {
      let hasSegments = sample.segmentsDelivered &- start.segments >= Self.rateSegments
      return now - start.time
        >= max(hasSegments ? Self.rateWindow : Self.longestRateWindow, sample.link.minRTT)
    }
    deliveries.append((now, sample.segmentsDelivered))
    while deliveries.count > 1, suffices(deliveries[1]) { deliveries.removeFirst() }
    guard let start = deliveries.first, suffices(start), start.segments != sample.segmentsDelivered else {
      return nil
    }
    return Double(sample.segmentsDelivered &- start.segments) * Double(sample.segmentBytes)
      / (now - start.time).seconds
  }

  private func begin(_ sample: SocketSample, rate: Double, doubts: Int, now: Duration) -> State {
    guard hasLongQueue(sample) else { return .free }
    var peak = WindowedFilter<Double>.maximum(over: sample.link.minRTT * 4 + .seconds(1))
    peak.add(rate, now: now)
    let round = Round(start: now, rate: rate, queueing: sample.link.queueing, doubtsLeft: doubts)
    return .limiting(
      Limiting(pacingRate: correctedRate(sample, rate: rate), peak: peak, round: round, lastQueued: now))
  }

  private func hasLongQueue(_ sample: SocketSample) -> Bool {
    sample.link.queueing > tolerated && sample.segmentsInFlight > 2 * spareSegments
  }

  private func steer(_ limiting: Limiting, _ sample: SocketSample, rate: Double, now: Duration)
    -> State
  {
    var next = limiting
    let distance = sample.link.minRTT
    if sample.link.queueing > target / 2 { next.lastQueued = now }
    guard now - next.lastQueued < distance * 3 + .milliseconds(500) else { return .free }
    let round = limiting.round
    if now - round.start >= sample.link.rtt + max(Self.rateWindow, distance) {
      let hasFallen = rate < Self.fall * round.rate && sample.link.queueing > target
      let hasStayed = hasLongQueue(sample) && sample.link.queueing > round.queueing * Self.drained
      let doubtsLeft = (hasFallen || hasStayed) && !yields ? round.doubtsLeft - 1 : Self.doubts
      guard doubtsLeft >= 0 else { return .competing(until: now + Self.competition) }
      next.round = Round(start: now, rate: rate, queueing: sample.link.queueing, doubtsLeft: doubtsLeft)
    }
    next.peak.add(rate, now: now)
    let peak = next.peak.value ?? rate
    let isOverfull =
      Double(sample.segmentsInFlight * sample.segmentBytes) > peak * (distance + target / 2).seconds
    next.pacingRate = correctedRate(sample, rate: isOverfull || hasLongQueue(sample) ? rate : peak)
    return .limiting(next)
  }

  private func correctedRate(_ sample: SocketSample, rate: Double) -> Double {
    let wanted = rate * (sample.link.minRTT + target).seconds
    let present = Double((sample.segmentsInFlight - spareSegments) * sample.segmentBytes)
    let least = Double(Self.spareSegments * sample.segmentBytes) / Self.correctionSeconds
    let seconds = wanted > present ? refillSeconds : Self.correctionSeconds
    return max(least, rate / 2, min(rate * 1.25, rate + (wanted - present) / seconds))
  }

  /// Seconds in which the limit makes up for too few bytes in flight.
  ///
  /// Loss and BBR's slow phases keep the delivered rate some percent below the limit. An empty queue must raise the limit by more
  /// than that, however short the target is. Otherwise each lower rate would lead to a lower limit.
  private var refillSeconds: Double {
    yields ? Self.correctionSeconds : Self.correctionSeconds * (target / Self.target)
  }
}
