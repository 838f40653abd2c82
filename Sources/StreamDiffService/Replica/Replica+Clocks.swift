import StreamDiffCore
import StreamDiffReplica

/// The time of day, as far as the other members confirm it.
extension Replica {
  /// Covers the first reports after a start, and a handover. Clients repeat a write after 5 s.
  private static let originWait = Duration.seconds(3)

  var clockVerdict: ClockVerdict? { clocks.read(now: now)?.verdict }

  /// The time by which keys count as due outside the expiry worker. It is never earlier than the worker's.
  var expiryTime: KeyDeadline {
    guard let (own, verdict) = clocks.read(now: now) else { return .now }
    return verdict.standing == .agreed ? own : verdict.passed ?? KeyDeadline(clamping: 0)
  }

  /// Waits for a time from which a TTL may count. A leader whose clock is outvoted hands over meanwhile.
  /// - Throws: that this member no longer leads, or why it has no such time.
  func waitForOrigin() async throws -> KeyDeadline {
    let end: Duration = now + Self.originWait
    while true {
      try await requireLeadership()
      guard let verdict = clockVerdict else { return .now }
      if let origin = verdict.origin { return origin }
      guard now < end else {
        let problem: String? = verdict.standing.alarm(ofLeader: raft.id)?.problem
        throw ReplicaError(
          .unavailable, problem ?? "too few members have reported their clocks to set a deadline: try again")
      }
      yieldIfOutvoted(verdict)
      try await Task.sleep(for: .milliseconds(50))
    }
  }
}
