/// What a leader can expect of its group, from what it knows of each member now.
public struct GroupOutlook: Sendable {
  private let members: Members
  private let leader: NodeID
  private let peers: [PeerStatus]
  private let now: Duration

  /// - Parameters:
  ///   - peers: all other members.
  ///   - now: on the clock of `PeerStatus.lastContact`.
  public init(_ members: Members, leader: NodeID, peers: [PeerStatus], now: Duration) {
    (self.members, self.leader, self.peers, self.now) = (members, leader, peers, now)
  }

  /// - Parameter own: the leader's own answer.
  private func isMajority(of members: Members, own: Bool, _ agrees: (PeerStatus) -> Bool) -> Bool {
    members.isMajority { id in id == leader ? own : peers.first { $0.id == id }.map(agrees) ?? false }
  }

  /// Whether entries can be committed at all: a member without room still takes one at a time. One that also needs a copy
  /// may take none, because it cannot trim its log before the repair.
  public var canCommit: Bool {
    isMajority(of: members, own: true) {
      $0.answers(now: now) && !$0.isLeftBehind && ($0.hasRoom || !$0.needsCopy)
    }
  }

  /// The time since a majority last answered; `nil` if the leader is the only voter.
  package var quorumSilence: Duration? {
    guard members.allVoters != [leader] else { return nil }
    let contact: Duration? = members.majorityValue { id in
      id == leader ? now : peers.first { $0.id == id }?.lastContact ?? .zero
    }
    return contact.map { now - $0 }
  }

  /// Whether a quorum has the disk space for deletions, provided that the leader has.
  package var takesDeletions: Bool {
    isMajority(of: members, own: true) {
      $0.answers(now: now) && !$0.isLeftBehind && ($0.hasRoom || $0.takesDeletions)
    }
  }

  /// Voters that cannot take data, if therefore none can be written; else `nil`.
  /// - Parameter ownRoom: whether the leader's own disk has room.
  public func withoutRoom(ownRoom: Bool) -> [PeerStatus]? {
    let able = isMajority(of: members, own: ownRoom) { $0.takesData(now: now) }
    return able ? nil : peers.filter { members.isVoter($0.id) && !$0.takesData(now: now) }
  }

  /// Voters whose roots nobody can expect: they do not answer, or have to be replaced by a copy.
  public var unable: [NodeID] { peers.filter { !$0.isWhole(now: now) }.map(\.id) }

  /// Whether a member may be out of service until it has a copy: the leader is whole, and so is somebody else, who could repair the
  /// leader meanwhile.
  /// - Parameter isWhole: whether the leader's own state can be copied.
  public func canSpare(_ member: NodeID, isWhole: Bool) -> Bool {
    isWhole && peers.contains { $0.id != member && $0.isWhole(now: now) }
  }

  /// Checks that the voters after a change form a healthy quorum. To remove voters that are unhealthy themselves, it is enough
  /// that a quorum of the others answers.
  /// - Parameters:
  ///   - next: the next list. What counts is how the change ends.
  ///   - start: when the change was asked for. Only who has answered since is there: with one that has died a moment before, the
  ///     group could neither finish the change nor elect a leader.
  /// - Throws: who is missing.
  public func check(_ next: GroupMembers, since start: Duration) throws(MemberRefusal) {
    let after = Members(next.settled)
    let removed = members.voters.filter { !after.isVoter($0) }
    let addsVoter = after.voters.contains { !members.isVoter($0) }
    guard addsVoter || !removed.isEmpty else { return }
    let removesHealthy = removed.contains { id in
      id == leader || peers.contains { $0.id == id && $0.isWhole(now: now) }
    }
    func counts(_ peer: PeerStatus) -> Bool {
      guard let contact = peer.lastContact, contact > start else { return false }
      return addsVoter || removesHealthy ? peer.isWhole(now: now) : peer.answers(now: now)
    }
    guard !isMajority(of: after, own: true, counts) else { return }
    let missing = peers.filter { after.isVoter($0.id) && !counts($0) }
    let unknown = after.voters.filter { id in id != leader && !peers.contains { $0.id == id } }
    let names =
      missing.map { "member \($0.id.rawValue) (\($0.condition(now: now).rawValue))" }
      + unknown.map { "member \($0.rawValue)" }
    throw MemberRefusal(
      .unsafe, "too few healthy voters would remain for a quorum: \(names.joined(separator: ", "))")
  }
}
