/// The latency and loss between two members, or between a member and its nearest quorum.
public struct LinkQuality: Hashable, Sendable {
  /// The p99 round-trip time that each of the last three periods has reached.
  public var latency: Duration
  /// The share of lost packets, from 0 to 1.
  public var loss: Double

  public init(latency: Duration, loss: Double) {
    self.latency = latency
    self.loss = loss
  }
}

/// Measures one connection between members: latency from probes that the peer echoes, loss from the kernel's counters.
package struct LinkMeter: Sendable {
  /// Counts of TCP segments with data. They wrap around, as the kernel's do.
  package struct Segments: Sendable {
    var sent: UInt32
    var lost: UInt32

    package init(sent: UInt32, lost: UInt32) {
      self.sent = sent
      self.lost = lost
    }
  }

  package static let period = Duration.milliseconds(500)
  private static let latencyPeriods = 3
  /// Loss is a share of at least so many segments. Far fewer could not tell 1 % from 3 %.
  private static let lossSegments = 1000
  /// A quiet link forgets a loss after a minute.
  private static let lossPeriods = 120
  /// Probing is fast from the lower bound of `excessLosses` on. The upper bound lets it slow down soon after a recovery.
  private static let suspicion = 1.25...8.0
  private static let maximumOutstanding = 256

  private var lastProbe: UInt64 = 0
  private var outstanding: [(number: UInt64, sent: Duration)] = []
  private var samples: [Duration] = []
  private var percentiles: [Duration] = []
  /// The counters at the ends of the periods in the loss window.
  private var counts = [Segments(sent: 0, lost: 0)]
  /// A running sum (CUSUM) of the losses beyond half the threshold.
  private var excessLosses = 0.0
  private var shortest = WindowedFilter<Duration>.minimum(over: .seconds(300))
  /// From the shortest round trip of the last minutes to the latest one; `nil` before the first echo.
  package private(set) var roundTrips: ClosedRange<Duration>?

  package init() {}

  /// - Returns: the number of the probe to send; `nil` while too many are unanswered.
  package mutating func probe(now: Duration) -> UInt64? {
    guard outstanding.count < Self.maximumOutstanding else { return nil }
    lastProbe += 1
    outstanding.append((lastProbe, now))
    return lastProbe
  }

  package mutating func echoed(_ number: UInt64, now: Duration) {
    guard let position = outstanding.firstIndex(where: { $0.number == number }) else { return }
    let roundTrip = now - outstanding[position].sent
    add(roundTrip: roundTrip)
    shortest.add(roundTrip, now: now)
    roundTrips = (shortest.value ?? roundTrip)...roundTrip
    outstanding.removeFirst(position + 1)
  }

  package mutating func add(roundTrip: Duration) { samples.append(roundTrip) }

  /// - Parameter segments: `nil` if the kernel reports none.
  package mutating func endPeriod(segments: Segments?, lossThreshold: Double, now: Duration) {
    // A probe that is still unanswered takes at least this long.
    if let oldest = outstanding.first { add(roundTrip: now - oldest.sent) }
    if !samples.isEmpty {
      percentiles.append(samples.sorted()[samples.count * 99 / 100])
      percentiles = percentiles.suffix(Self.latencyPeriods)
      samples = []
    }
    guard let segments else { return }
    counts.append(segments)
    let latest = since(counts.count - 2)
    let excess = Double(latest.lost) - Double(latest.sent) * lossThreshold / 2
    excessLosses = min(max(0, excessLosses + excess), Self.suspicion.upperBound)
    while counts.count > Self.lossPeriods + 1 || since(1).sent >= Self.lossSegments { counts.removeFirst() }
  }

  /// `nil` before the first measurement. The loss is that of the sending direction.
  package var quality: LinkQuality? {
    let window = since(0)
    let loss = min(1, Double(window.lost) / Double(max(window.sent, Self.lossSegments)))
    return percentiles.min().map { LinkQuality(latency: $0, loss: loss) }
  }

  /// Whether the latency covers enough periods to be compared with a threshold.
  package var isSettled: Bool { percentiles.count == Self.latencyPeriods }

  /// Whether recent losses call for more probes: heartbeats alone take a minute to fill the loss window. A link with little
  /// loss gets none, because each lost probe delays the messages behind it.
  package var needsFastProbes: Bool { excessLosses >= Self.suspicion.lowerBound }

  private func since(_ position: Int) -> (sent: Int, lost: Int) {
    let first = counts[position]
    let last = counts[counts.count - 1]
    // The count of losses falls when a retransmission turns out to be spurious.
    return (Int(last.sent &- first.sent), max(0, Int(Int32(bitPattern: last.lost &- first.lost))))
  }
}
