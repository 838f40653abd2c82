/// What a member finds when it connects to a peer again, after their control connection has ended.
package enum Reconnection: Hashable, Sendable {
  /// Something listens at the address. The peer may be healthy.
  case accepted
  /// The machine or the network is silent. Only the election timeout can tell more.
  case unanswered
  /// The machine answers that nothing listens there. A firewall can give the same answer.
  case refused
  /// Another process of the peer has answered.
  case restarted
  /// A connection carries messages again. Those that were sent without it are lost.
  case restored

  var indicatesCrash: Bool { self == .refused || self == .restarted }
}

/// Schedules a voter's pre-votes after its leader seems to have crashed.
///
/// The remaining voters take turns in the order of their ids, so that they do not split the vote. A turn fails if the others have
/// not noticed the crash yet, or have longer logs. The turns therefore repeat at growing intervals.
///
/// A crash thus costs about four round trips instead of an election timeout. It goes unnoticed while a proxy or a
/// socket unit keeps the leader's port open, until a new process answers there. Restarting such a proxy may cost one
/// election.
struct Succession: Sendable {
  /// Added to the round trip between the turns of two voters.
  private static let margin: Duration = .milliseconds(20)
  /// Time for the disk syncs of an election that has begun.
  private static let syncTime: Duration = .milliseconds(150)
  /// After so many turns, the member relies on its election timeout again.
  private static let maximumTurns: Int = 5

  private let step: Duration
  private let rank: Int
  private let voters: Int
  private var turns: Int = 0

  /// - Parameter voters: all but the leader.
  init(of member: NodeID, among voters: [NodeID], roundTrip: Duration) {
    step = roundTrip + Self.margin
    rank = voters.count { $0 < member }
    self.voters = voters.count
  }

  /// The time from the crash to the member's first turn.
  var firstDelay: Duration { step * rank }

  /// - Returns: `false` if no turn is left.
  mutating func takeTurn() -> Bool {
    turns += 1
    return turns <= Self.maximumTurns
  }

  /// The time until the member's next turn.
  /// - Parameter awaitsElection: whether an election may be under way, which the turn must not interrupt.
  func delay(awaitsElection: Bool) -> Duration {
    let round = step * voters + (awaitsElection ? Self.syncTime + step * 2 : .zero)
    return round * (1 << max(0, turns - 1)) + firstDelay
  }
}

extension RaftCore {
  /// Begins to replace a leader that has crashed, and repeats what a peer has missed, without waiting for the election timeout.
  ///
  /// A false report is safe. Reads use no lease, and voters that still hear the leader refuse the pre-vote.
  /// - Parameter roundTrip: the latency to a member.
  package mutating func reconnected(
    to peer: NodeID, _ result: Reconnection, roundTrip: (NodeID) -> Duration, now: Duration
  ) {
    if result == .restored {
      askIfBehind(peer)
      if campaign?.isPreVote == true { advanceElection(to: succession?.firstDelay, now: now) }
    }
    guard result.indicatesCrash, peer == leader, leaderContact != nil, !hasFailed else { return }
    leaderContact = nil
    let voters = members.allVoters.filter { $0 != peer }
    let farthest = voters.filter { $0 != id }.map(roundTrip).max() ?? .zero
    succession = Succession(of: id, among: voters, roundTrip: farthest)
    advanceElection(to: succession?.firstDelay, now: now)
  }

  /// Gives a candidate whose pre-vote this replica has granted the time to win. If two pre-votes cross, the lower id goes on.
  mutating func yieldTurn(to candidate: NodeID, now: Duration) {
    if campaign?.isPreVote == true, candidate < id { campaign = nil }
    if campaign == nil { restartElectionTimer(now: now) }
  }

  /// Shortens the election timeout to `delay`, unless this replica should not lead.
  mutating func advanceElection(to delay: Duration?, now: Duration) {
    guard let delay, let deadline = electionDeadline, !yieldsLeadership else { return }
    electionDeadline = min(deadline, now + delay)
  }
}
