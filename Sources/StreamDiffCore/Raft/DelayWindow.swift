/// How many bytes may be in flight so that they are acknowledged within a target delay: the measured rate times that delay.
///
/// Acknowledgements come in order, so each one shows that all bytes ahead of it passed within its delay. The window follows the best
/// recent measurement, and falls by at most half in a period, so that one slow disk sync or lost packet does not close it.
struct DelayWindow: Sendable {
  /// The window grows by at most this multiple of the acknowledged bytes, because a short burst can overstate the rate.
  private static let growth: Int = 3

  private let bounds: ClosedRange<Int>
  /// The best estimates of the current period, and of the one before.
  private var current: Int
  private var previous: Int = 0
  private var periodEnd: Duration = .zero

  init(bytes: Int, within bounds: ClosedRange<Int>) {
    self.bounds = bounds
    current = bytes
  }

  var bytes: Int { min(max(current, previous, bounds.lowerBound), bounds.upperBound) }

  /// - Parameter flight: the bytes that were in flight when these had been sent, including them.
  mutating func acknowledged(
    _ size: Int, of flight: Int, after delay: Duration, target: Duration, now: Duration
  ) {
    let measured = Double(flight) * target.seconds / max(delay.seconds, 1e-6)
    var estimate = Int(min(measured, Double(bytes + Self.growth * size)))
    // A sender that used little of the window has not shown that it is too large.
    if delay <= target, flight * 2 < bytes { estimate = max(estimate, bytes - size) }
    if now >= periodEnd {
      previous = current
      current /= 2
      periodEnd = now + target * 2
    }
    current = max(current, estimate)
  }
}
