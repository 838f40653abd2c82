/// What a member knows of the other copies of its group's state. A repair needs a leader with a whole state, so learners do not
/// count.
package enum OtherCopies: UInt8, Sendable {
  /// This member has not heard from a leader, or leads during a change of the members.
  case unknown
  /// The leader has a whole state, or this leader can hand over to a voter that has one.
  case whole
  /// Neither this member's leader, nor a voter that answers this leader, can supply a whole state.
  case unusable
}

extension RaftCore {
  /// - Parameter time: earlier reports do not count.
  package func otherCopies(heardSince time: Duration) -> OtherCopies {
    guard let leadership else {
      guard leader != .none, let leaderHealth, leaderHealth.heard >= time else { return .unknown }
      return leaderHealth.isDamaged ? .unusable : .whole
    }
    // A learner whose promotion is not committed may never learn that it can lead.
    guard lists.last <= commit else { return .unknown }
    let hasWhole = leadership.peers.contains { peer in
      guard let health = peer.health, health.heard >= time, !health.isDamaged else { return false }
      return !peer.needsCopy && peer.state != .behindLog && peer.hasRoom && members.isVoter(peer.id)
    }
    return hasWhole ? .whole : .unusable
  }
}

/// Decides when a member that cannot read some of its state withdraws for a repair: only if another member is known to be whole.
///
/// The member first announces its damage, and then waits for a later report. Two members that find damage at the same time
/// therefore do not each count on the other.
///
/// The other member may have damage that no read has met yet. When `RepairProgress` finds the repair futile, the
/// withdrawn member therefore serves again, but only if it withdrew for unreadable bytes, and not for a wrong root. The
/// file `withdrawn` records that cause.
package struct WithdrawalRule: Sendable {
  private static let heartbeatsToAnnounce: Int = 2

  private var damagedSince: Duration?

  package init() {}

  package mutating func shouldWithdraw(isDamaged: Bool, _ raft: borrowing RaftCore, now: Duration) -> Bool {
    damagedSince = isDamaged ? damagedSince ?? now : nil
    guard let damagedSince else { return false }
    return raft.otherCopies(heardSince: damagedSince + raft.timers.heartbeat * Self.heartbeatsToAnnounce)
      == .whole
  }
}
