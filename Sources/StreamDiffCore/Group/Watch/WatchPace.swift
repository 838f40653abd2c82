/// Learns from the progress messages of a watch how long its server may be silent.
///
/// A server with many watchers reports less often (`CrowdInterval`). If each of them sent a PING after a second of silence,
/// the server would save nothing.
package struct WatchPace: Sendable {
  /// A server with few watchers reports more often than this.
  private static let longestUsualGap = Duration.seconds(2)

  private var last: Duration
  private var gap = Duration.zero

  package init(now: Duration) { last = now }

  /// The silence after which to send a PING, if messages arrive at an agreed interval.
  package static func silence(at interval: Duration) -> Duration { interval * 5 / 4 }

  /// Notes an update. A short gap lowers the result only gradually, since an event may come at any time.
  /// - Returns: the silence after which to send a PING; `nil` for the connection's usual one.
  package mutating func updated(now: Duration) -> Duration? {
    gap = max(min(now - last, CrowdInterval.longest), gap * 3 / 4)
    last = now
    return gap > Self.longestUsualGap ? Self.silence(at: gap) : nil
  }
}
