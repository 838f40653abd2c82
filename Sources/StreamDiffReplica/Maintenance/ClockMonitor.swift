import Logging
package import StreamDiffCore
import Synchronization

/// Judges a replica's time of day by the clocks that the other members report. Any thread may use it.
package final class ClockMonitor: Sendable {
  private struct State {
    var clocks: MemberClocks
    var outvotedSince: Duration?
    var nextHandover = Duration.zero
  }

  /// How long a leader must be outvoted before it hands over, and the pause between its attempts. Reports that waited during
  /// a pause of the process are replaced within this time.
  private static let confirmation = Duration.seconds(1)

  private let wallClock: (@Sendable () -> KeyDeadline)?
  private let status: ReplicaStatus
  private let logger: Logger
  private let state: Mutex<State>

  init(
    wallClock: (@Sendable () -> KeyDeadline)?, tolerance: Duration, status: ReplicaStatus, logger: Logger
  ) {
    (self.wallClock, self.status, self.logger) = (wallClock, status, logger)
    state = Mutex(State(clocks: MemberClocks(tolerance: tolerance)))
  }

  package func heard(_ time: KeyDeadline, from member: NodeID, now: Duration) {
    state.withLock { $0.clocks.heard(time, from: member, now: now) }
  }

  /// - Returns: this member's time of day, and what it may do with it; `nil` if the replica has no clock.
  package func read(now: Duration) -> (own: KeyDeadline, verdict: ClockVerdict)? {
    guard let own = wallClock?() else { return nil }
    let (node, voters) = (status.raft.id, status.voting)
    return state.withLock { state in
      let verdict: ClockVerdict = state.clocks.verdict(on: own, of: node, among: voters, now: now)
      if case .outvoted = verdict.standing {
        state.outvotedSince = state.outvotedSince ?? now
      } else {
        state.outvotedSince = nil
      }
      return (own, verdict)
    }
  }

  /// - Returns: the member that should take over from this leader now, if its clock is outvoted.
  fileprivate func successor(after verdict: ClockVerdict, now: Duration) -> NodeID? {
    guard case .outvoted = verdict.standing,
      let successor = status.peers.filter({ !verdict.outvoted.contains($0.id) }).successor(now: now)
    else { return nil }
    let isDue: Bool = state.withLock { state in
      guard let since = state.outvotedSince, now >= max(since + Self.confirmation, state.nextHandover) else {
        return false
      }
      state.nextHandover = now + Self.confirmation
      return true
    }
    guard isDue else { return nil }
    logger.warning(
      "transferring leadership to member \(successor.rawValue): this member's clock disagrees with the majority's"
    )
    return successor
  }
}

extension SteppedReplica {
  /// Hands leadership over if this member's clock is outvoted. Call it repeatedly while deadlines are in use.
  package func yieldIfOutvoted(_ verdict: ClockVerdict, now: Duration) {
    guard leads, let successor = clocks.successor(after: verdict, now: now) else { return }
    transferLeadership(to: successor) { _ in }
  }
}
