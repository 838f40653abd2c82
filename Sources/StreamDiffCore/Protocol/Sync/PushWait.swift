/// Decides how long a continuous pull postpones a round because a push has not finished.
///
/// After the limit, a follower copies the content of a push that is still running, because the end of that push causes
/// another round. After a push that has stopped, it keeps its destination as it is.
package struct PushWait: Sendable {
  package static let defaultLimit = Duration.seconds(60)
  /// How long a round waits for a push that has stopped. A client that finds a changed file leaves, reads it and comes back.
  package static let restartTime = Duration.seconds(2)

  package let limit: Duration
  /// When the round was first postponed, and when a push was last seen running.
  private var times: (start: Duration, running: Duration)?

  package init(limit: Duration) { self.limit = limit }

  /// Takes the state of the keyspace at `now`. All pushes before a round share the limit, so that the round cannot starve.
  package mutating func postpones(_ state: PushState, now: Duration) -> Bool {
    guard state.isUnfinished else { return false }
    var times = times ?? (start: now, running: now)
    if state == .running { times.running = now }
    self.times = times
    return now - times.start < limit && now - times.running < Self.restartTime
  }

  package mutating func roundEnded() { times = nil }
}
