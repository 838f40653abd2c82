/// A circuit breaker that stops a replica from taking snapshots while they keep failing.
package struct SnapshotBreaker: Sendable {
  package enum State: String, Sendable {
    case closed, open
    /// The next attempt closes or reopens the breaker.
    case halfOpen = "half-open"
    /// Open until an operator resets it.
    case locked
  }

  private static let failuresToOpen = 3
  private static let failuresToLock = 5
  private static let pause = Duration.seconds(60)
  /// The failure rate is taken over this many attempts within `window`.
  private static let sampleSizes = 5...20
  private static let window = Duration.seconds(600)
  private static let toleratedPercent = 60

  private var attempts: [(time: Duration, hasFailed: Bool)] = []
  private var consecutiveFailures = 0
  private var opened: Duration?
  private var lastFailure = ""

  package init() {}

  package func state(now: Duration) -> State {
    guard consecutiveFailures < Self.failuresToLock else { return .locked }
    guard let opened else { return .closed }
    return now - opened < Self.pause ? .open : .halfOpen
  }

  /// Why no snapshot may start; `nil` if one may.
  package func refusal(now: Duration) -> String? {
    switch state(now: now) {
    case .closed, .halfOpen: return nil
    case .open:
      let seconds = Int(((opened ?? now) + Self.pause - now).seconds.rounded(.up))
      return
        "the snapshot breaker is open for \(seconds) s more, or until `snapshot reset`; last failure: \(lastFailure)"
    case .locked: return "the snapshot breaker is locked until `snapshot reset`; last failure: \(lastFailure)"
    }
  }

  package mutating func succeeded(now: Duration) {
    if opened != nil { self = Self() }
    consecutiveFailures = 0
    record(hasFailed: false, now)
  }

  package mutating func failed(_ reason: String, now: Duration) {
    lastFailure = reason
    consecutiveFailures += 1
    record(hasFailed: true, now)
    let failures = attempts.count { $0.hasFailed }
    let isFrequent =
      Self.sampleSizes.contains(attempts.count) && 100 * failures > Self.toleratedPercent * attempts.count
    if opened != nil || isFrequent || consecutiveFailures >= Self.failuresToOpen { opened = now }
  }

  private mutating func record(hasFailed: Bool, _ now: Duration) {
    attempts.append((now, hasFailed))
    attempts = attempts.suffix(Self.sampleSizes.upperBound).filter { now - $0.time <= Self.window }
  }
}
