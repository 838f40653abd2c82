/// Derives a member's `ReplicationPressure` from the round trips to the members that its commits depend on.
///
/// The `Governor` cannot make downloads yield to replication. It would slow clients on other links too, and whole
/// chunks would still overflow a short queue.
package struct PressureGauge: Sendable {
  private static let threshold: Duration = .milliseconds(15)
  /// How long each level outlasts its cause. Yielding removes the delay, which would come back at once.
  private static let delayHold: Duration = .seconds(10)
  private static let transferHold: Duration = .seconds(1)

  private var delayedUntil: Duration = .zero
  private var transferringUntil: Duration = .zero
  /// The shortest round trip to the members that commits depend on.
  package private(set) var distance: Duration = .zero

  package init() {}

  /// - Parameter roundTrips: for each connected peer, from the shortest to the present one.
  package mutating func update(
    _ raft: RaftCore.Status, members: Members, roundTrips: [NodeID: ClosedRange<Duration>],
    isTransferring: Bool,
    now: Duration
  ) -> ReplicationPressure {
    // A leader waits for its nearest quorum, and a follower for its leader.
    func awaited(_ bound: (ClosedRange<Duration>) -> Duration) -> Duration {
      guard raft.role == .leader else { return roundTrips[raft.leader].map(bound) ?? .zero }
      return roundTrips.values.map(bound).sorted().first { time in
        members.isMajority { $0 == raft.id || roundTrips[$0].map { bound($0) <= time } == true }
      } ?? .zero
    }
    distance = awaited(\.lowerBound)
    if awaited(\.upperBound) - distance > Self.threshold { delayedUntil = now + Self.delayHold }
    if isTransferring { transferringUntil = now + Self.transferHold }
    return now >= delayedUntil ? .low : now < transferringUntil ? .transferring : .delayed
  }
}
