/// Changes from BBR to cubic when another flow fills a deep queue. BBR keeps about two round trips of the idle link in flight,
/// which is a small part of such a queue.
///
/// A connection that loses packets all the time keeps BBR, because cubic would get even less.
struct CompetitionRule: Sendable {
  /// Cubic takes over above both of these queueing delays: a time, and a multiple of the shortest round trip.
  private static let deepQueue: Duration = QueueLimit.tolerated * 2
  private static let deepRoundTrips: Int = 3

  /// One bit for each of the latest seconds, which is set if it had a retransmission.
  private var lossySeconds: UInt32 = 0
  private var seconds: Int = 0
  private var second: (start: Duration, retransmitted: UInt64)?
  private var hasChanged: Bool = false

  /// - Returns: `.cubic` at most once in each competition, and otherwise `nil`.
  mutating func update(_ sample: SocketSample, isCompeting: Bool, now: Duration) -> CongestionControl? {
    countLoss(sample.link.bytesRetransmitted, now: now)
    hasChanged = hasChanged && isCompeting
    let isDeep = sample.link.queueing > max(Self.deepQueue, sample.link.minRTT * Self.deepRoundTrips)
    let isLossy = lossySeconds.nonzeroBitCount * 2 >= seconds
    guard isCompeting, !hasChanged, sample.link.congestion == .bbr, isDeep, !isLossy else { return nil }
    hasChanged = true
    return .cubic
  }

  private mutating func countLoss(_ retransmitted: UInt64, now: Duration) {
    if let second {
      guard now - second.start >= .seconds(1) else { return }
      lossySeconds = lossySeconds << 1 | (retransmitted > second.retransmitted ? 1 : 0)
      seconds = min(seconds + 1, lossySeconds.bitWidth)
    }
    second = (now, retransmitted)
  }
}
