private import DequeModule

/// Estimates round-trip time, queueing, loss and rate of the whole path from a session's observations.
public struct LinkEstimate: Sendable {
  /// Window of the minimum round-trip time. After a route gets longer, the difference counts as queueing for as long.
  static let distanceWindow = Duration.seconds(10)
  /// Maximum of the distance beyond what the kernel sees. It is more than a satellite's hop and a way around the
  /// earth: a longer one is a queue, or a lie.
  static let maximumBeyond = Duration.seconds(2)
  /// Maximum window of loss, however long a peer makes the round trip.
  static let longestWindow = Duration.seconds(30)

  /// A socket with a shorter round trip than this may well end at a proxy or a relay.
  private static let nearRTT: Duration = .microseconds(500)
  /// Bytes per second from which a backlog at the far end is the receiver's. Hardly any path behind a relay is this fast.
  private static let fastestRelayedRate: Double = 125e6

  private struct Interval {
    var end: Duration
    var length: Duration
    var acknowledged: Double
    var sent: Double
    var retransmitted: Double
    /// Whether the path had something to carry throughout.
    var isBusy: Bool
  }

  private var window: Duration
  private var intervals: Deque<Interval> = []
  private var lastSample: LinkSample?
  private var lastTime: Duration?
  /// Payload over plain bytes in the latest interval with chunks.
  private var share = 1.0
  private var farEnd: FarEnd = FarEnd()
  /// The kernel's round-trip time; where it reports none, that of PINGs or acknowledgements.
  private var near: Duration?
  /// Minimum of `near`.
  private var distance = WindowedFilter<Duration>.minimum(over: Self.distanceWindow)
  /// Time by which a PING takes longer than the kernel's round trip, which ends at a proxy while a PING goes through
  /// it. Other things that delay a PING come and go, so the minimum of several is the distance.
  private var further = WindowedFilter<Duration>.minimum(over: Self.distanceWindow)
  /// Minimum time of a PING. On a busy machine the kernel's round trip beside a PING may be longer than usual, and
  /// `further` too short.
  private var pingRTT = WindowedFilter<Duration>.minimum(over: Self.distanceWindow)
  /// Minimum time of the PINGs of the session that did not wait behind anything.
  private var shortestPing: Duration?
  /// The number of PINGs that were observed beside the kernel's figures.
  private var pings = 0
  private var hasPings = false

  public private(set) var congestion: CongestionControl?
  /// The bytes that have arrived in the latest interval.
  private(set) var arrivedBytes: Double = 0

  public init(window: Duration) { self.window = window }

  private var beyond: Duration { further.value ?? .zero }

  /// Latest smoothed round-trip time to the peer; `nil` before the first.
  public var rtt: Duration? { near.map { max($0 + beyond, minRTT ?? .zero) } }

  /// Minimum round-trip time of the last 10 s. Where most of the distance is beyond what the kernel sees, it is never
  /// less than the minimum of PINGs.
  public var minRTT: Duration? {
    distance.value.map { near in beyond > near ? max(near + beyond, pingRTT.value ?? .zero) : near + beyond }
  }

  /// Whether the kernel's counters say little about the path, because the socket is near or because there are none.
  var reliesOnReceiver: Bool { lastSample.map { $0.minRTT > .zero && $0.minRTT < Self.nearRTT } ?? true }

  /// Whether bytes wait beyond the first hop, and not because the receiver is busy.
  var isFullBeyondSocket: Bool {
    farEnd.hasBacklog && !farEnd.isReceiverBusy && deliveredRate < Self.fastestRelayedRate
  }

  /// Whether the socket's other end, which may be a relay, is on this machine or as near: the kernel's shortest round trip took at most 0.1 ms, and a PING,
  /// which also passes a proxy, at most 2 ms. (On a busy machine the smoothed round trip is ten times as long.)
  var isLocal: Bool {
    guard isSocketLocal, let ping = shortestPing else { return false }
    return ping <= .milliseconds(2)
  }

  /// Whether another PING should follow soon, because the first ones may have waited for a processor and not for a network.
  package var mayBeLocal: Bool {
    isSocketLocal && !isLocal && pings < 8 && pingRTT.value ?? .zero <= .milliseconds(20)
  }

  /// Whether the other end of the TCP connection, which may be a proxy, is on this machine.
  private var isSocketLocal: Bool {
    guard let near = lastSample?.minRTT else { return false }
    return near > .zero && near <= .microseconds(100)
  }

  /// The part of the round-trip time that is spent in queues.
  public var queueing: Duration {
    guard let rtt, let minRTT else { return .zero }
    return max(.zero, rtt - minRTT)
  }

  /// Whether the kernel sees a long queue. Unlike `queueing`, this includes one that has stood for over 10 s.
  var hasLongQueue: Bool { lastSample?.queueing ?? .zero > QueueLimit.tolerated }

  /// Whether queueing exceeds the error of measurements.
  public var isQueueing: Bool { queueing > (minRTT ?? .zero) * 2 / 5 + .milliseconds(3) }

  /// Share of the bytes sent in the window that were retransmitted; `nil` before anything was sent.
  public var loss: Double? {
    let sent = intervals.reduce(0) { $0 + $1.sent }
    guard sent > 0 else { return nil }
    return min(1, intervals.reduce(0) { $0 + $1.retransmitted } / sent)
  }

  /// Bytes per second that the network took while there was always something to send; `nil` where that was not long
  /// enough.
  public var busyRate: Double? {
    var (bytes, time) = (0.0, Duration.zero)
    for interval in recent where interval.isBusy {
      bytes += interval.acknowledged
      time += interval.length
    }
    guard isBusy, time >= minimumBusy, bytes > 0 else { return nil }
    return bytes / time.seconds
  }

  /// Window of rates: four round trips, and 300 ms at least. It is shorter than that of loss, so that rates follow
  /// the link sooner.
  var rateWindow: Duration { max(.milliseconds(300), (minRTT ?? .zero) * 4) }

  private var recent: some Sequence<Interval> {
    let (length, end) = (rateWindow, intervals.last?.end ?? .zero)
    return intervals.lazy.reversed().prefix { end - $0.end < length }
  }

  /// Bytes per second that the network took.
  public var deliveredRate: Double {
    let (bytes, time) = recent.reduce((0.0, Duration.zero)) { ($0.0 + $1.acknowledged, $0.1 + $1.length) }
    return time > .zero ? bytes / time.seconds : 0
  }

  /// Plain bytes per second that the network took, by the latest compression ratio.
  public var deliveredPlainRate: Double { share > 0 ? deliveredRate / share : 0 }

  /// Whether there was something to send most of the time: the network is the limit.
  public var isBusy: Bool {
    let (busy, all) = recent.reduce((Duration.zero, Duration.zero)) {
      ($0.0 + ($1.isBusy ? $1.length : .zero), $0.1 + $1.length)
    }
    return busy * 2 > all
  }

  /// Minimum time for `busyRate`: two round trips, since bytes acknowledged within one were sent in the one before.
  private var minimumBusy: Duration { max(.milliseconds(100), (minRTT ?? .zero) * 2) }

  /// - Parameter hint: the receiver's latest.
  public mutating func receive(
    _ observation: Observation, hint: AdaptationHint = AdaptationHint(), window: Duration
  ) {
    let now = observation.time
    let length = now - (lastTime ?? now)
    self.window = max(window, min(Self.longestWindow, (minRTT ?? .zero) * 4))
    let acknowledged = farEnd.update(observation, over: length, hint: hint)
    var interval = Interval(
      end: now, length: length, acknowledged: acknowledged, sent: Double(observation.payloadBytes),
      retransmitted: 0, isBusy: length > .zero && isFull(in: observation, over: length))
    if let link = observation.link {
      congestion = link.congestion
      if link.rtt > .zero { note(rtt: link.rtt, now: now) }
      Self.count(from: lastSample ?? link, to: link, into: &interval)
      lastSample = link
      // Nobody acknowledges the bytes of a patch.
      let awaitsReceiver = observation.bytesInFlight > 0 || acknowledged > 0
      if reliesOnReceiver, awaitsReceiver { interval.acknowledged = acknowledged }
      if observation.pingRTT != nil { pings += 1 }
      if link.rtt > .zero, let ping = pingTime(observation) {
        if observation.pingQueue == 0 { shortestPing = min(ping, shortestPing ?? ping) }
        let beyond = min(Self.maximumBeyond, max(.zero, ping - link.rtt))
        further.add(beyond, now: now)
        pingRTT.add(link.rtt + beyond, now: now)
      }
    } else {
      // An acknowledgement includes the time of applying: a PING is better.
      if let ping = pingTime(observation) {
        hasPings = true
        note(rtt: min(Self.maximumBeyond, ping), now: now)
      } else if !hasPings, let delay = observation.acknowledgementDelay {
        note(rtt: delay, now: now)
      }
    }
    if length > .zero { intervals.append(interval) }
    arrivedBytes = interval.acknowledged
    if let now = Self.share(observation) { share = now }
    lastTime = now
    while let first = intervals.first, now - first.end > self.window { intervals.removeFirst() }
  }

  /// Whether the path has held the sender back, on any hop.
  private func isFull(in observation: Observation, over length: Duration) -> Bool {
    let hasUnsent = observation.link?.bytesNotSent ?? 0 > 0
    if hasUnsent, lastSample?.bytesNotSent ?? 0 > 0 { return true }
    // A proxy that has everything holds the sender back by flow control. On this machine, what was sent has arrived.
    let hasArrived = observation.link?.hasAllArrived == true || isLocal && !hasUnsent
    var wait = hasArrived ? observation.rateWait : observation.sendWait
    if isFullBeyondSocket {
      wait = observation.sendWait + (reliesOnReceiver ? observation.creditWait : .zero)
    }
    return wait * 5 > length
  }

  /// Time of a PING without that of the bytes queued before it; `nil` where their rate is unknown.
  private func pingTime(_ observation: Observation) -> Duration? {
    guard let ping = observation.pingRTT else { return nil }
    guard observation.pingQueue > 0 else { return ping }
    let rate = deliveredRate
    guard rate > 0 else { return nil }
    return max(.zero, ping - Duration(rounding: min(1e6, Double(observation.pingQueue) / rate)))
  }

  private mutating func note(rtt: Duration, now: Duration) {
    near = rtt
    distance.add(rtt, now: now)
  }

  /// Payload over plain bytes in this interval; `nil` without chunks.
  private static func share(_ observation: Observation) -> Double? {
    observation.plainBytes > 0 ? Double(observation.payloadBytes) / Double(observation.plainBytes) : nil
  }

  /// Takes the difference of two samples. Totals that fall come from another connection, and count as zero.
  private static func count(from before: LinkSample, to after: LinkSample, into interval: inout Interval) {
    func rise(_ field: KeyPath<LinkSample, UInt64>) -> Double {
      after[keyPath: field] > before[keyPath: field]
        ? Double(after[keyPath: field] - before[keyPath: field]) : 0
    }
    interval.acknowledged = rise(\.bytesAcknowledged)
    interval.sent = rise(\.bytesSent)
    interval.retransmitted = rise(\.bytesRetransmitted)
  }
}
