/// Spreads out the retries of the clients that a server turns away (server pushback, gRPC proposal A6).
///
/// A client cannot tell whether it waits for a leader alone or with thousands of others, but the server can. The pacer gives
/// each client the next free slot on a time line, and asks it to wait only if that slot is later than its next poll would
/// be. So up to 100 clients poll at their own rate, and a larger crowd is slowed down.
package struct RetryPacer: Sendable {
  /// The time between two slots: a server invites 1,000 retries a second.
  package static let spacing = Duration.milliseconds(1)
  /// The longest delay. It bounds how late a client in a crowd finds a new leader.
  package static let maximumDelay = Duration.milliseconds(500)

  private var lastSlot = Duration.zero

  package init() {}

  /// Counts one client that is turned away.
  /// - Parameter now: the time on a monotonic clock.
  /// - Returns: how long the client should wait; `nil` if it may follow its own schedule.
  package mutating func delay(now: Duration) -> Duration? {
    lastSlot = min(max(lastSlot, now) + Self.spacing, now + Self.maximumDelay)
    return lastSlot - now > Failover<Int>.pollInterval ? lastSlot - now : nil
  }
}
