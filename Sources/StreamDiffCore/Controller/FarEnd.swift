private import DequeModule

/// Follows what the receiver acknowledges. The kernel sees only the first hop, whereas acknowledgements have passed every
/// proxy and relay.
///
/// Bytes that wait for their acknowledgement count against the network, unless the receiver reports that it is busy
/// with them. Some kernels report no statistics, so a session begins compressed. It turns compression off only when a
/// receiver on the same host has kept up.
struct FarEnd: Sendable {
  /// Intervals whose bytes are kept apart until they are acknowledged. Later ones are added to the last.
  private static let maximumIntervals: Int = 256
  /// An acknowledgement has waited in a queue if it takes this much longer than half as long again as the quickest one.
  private static let queueingMargin: Duration = .milliseconds(20)

  private var unacknowledged: Deque<(plain: Double, payload: Double)> = []
  private var shortestDelay: Duration?
  private var latestDelay: Duration = .zero
  /// The last time at which something was acknowledged, or nothing was in flight.
  private var lastProgress: Duration = .zero
  private var plainRate: DecayingAverage = DecayingAverage(memory: 0.1)

  /// Whether bytes wait somewhere between this socket and the receiver's disk.
  private(set) var hasBacklog: Bool = false
  /// Whether the receiver says that it spends most of its time on what has arrived. A backlog then says nothing about the path.
  private(set) var isReceiverBusy: Bool = false

  /// - Parameter hint: the receiver's latest.
  /// - Returns: the acknowledged bytes, as they were on the wire.
  mutating func update(_ observation: Observation, over length: Duration, hint: AdaptationHint) -> Double {
    add(plain: Double(observation.plainBytes), payload: Double(observation.payloadBytes))
    let taken = take(plain: Double(max(0, observation.acknowledgedBytes)))
    plainRate.add(taken.plain, over: length)
    if let delay = observation.acknowledgementDelay {
      latestDelay = delay
      shortestDelay = min(delay, shortestDelay ?? delay)
    }
    let isEmpty = observation.bytesInFlight == 0
    if taken.plain > 0 || isEmpty { lastProgress = observation.time }
    if isEmpty { latestDelay = .zero }
    let delay = max(latestDelay, observation.time - lastProgress)
    hasBacklog = shortestDelay.map { delay > $0 * 3 / 2 + Self.queueingMargin } ?? false
    let rates = [hint.decodeBytesPerSecond, hint.applyBytesPerSecond].filter { $0 > 0 }
    let secondsPerByte = rates.reduce(0) { $0 + 1 / Double($1) }
    if taken.plain > 0 { isReceiverBusy = secondsPerByte * plainRate.value > 0.5 }
    return taken.payload
  }

  private mutating func add(plain: Double, payload: Double) {
    guard plain > 0 else { return }
    let last =
      unacknowledged.count == Self.maximumIntervals ? unacknowledged.removeLast() : (plain: 0, payload: 0)
    unacknowledged.append((last.plain + plain, last.payload + payload))
  }

  /// A peer that acknowledges more than was sent is not believed.
  private mutating func take(plain wanted: Double) -> (plain: Double, payload: Double) {
    var taken = (plain: 0.0, payload: 0.0)
    while taken.plain < wanted, let oldest = unacknowledged.popFirst() {
      let share = min(1, (wanted - taken.plain) / oldest.plain)
      taken = (taken.plain + oldest.plain * share, taken.payload + oldest.payload * share)
      guard share == 1 else {
        unacknowledged.prepend((oldest.plain * (1 - share), oldest.payload * (1 - share)))
        break
      }
    }
    return taken
  }
}
