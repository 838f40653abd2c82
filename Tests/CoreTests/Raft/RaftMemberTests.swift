import StreamDiffCore
import Testing

/// The rules of Ongaro §4, with replica 1 before the test's other members.
@Suite("Raft, changes of members")
struct RaftMemberTests {
  private typealias Group = GroupFixture

  /// Replica 1 leads this group, and has committed its first entry.
  private static func leader(_ nodes: Int) -> ModelReplica {
    var leader = ModelReplica(memberOf: nodes)
    leader.lead()
    for peer in 2..<UInt64(max(nodes, 2)) + 1 where nodes > 1 { leader.acknowledge(1, from: peer) }
    leader.work()
    return leader
  }

  private static func payload(_ list: GroupMembers) -> [UInt8] { Command.members(list).encode() }

  @Test("a list is in force as soon as it is in the log, and the former one again when its entry is removed")
  func inForce() throws {
    var follower = ModelReplica(memberOf: 3)
    let (old, new) = (Group.members(1, 2, 3), Group.members(1, 2, 3, 4, version: 1))
    let entries =
      [LogEntry(index: LogIndex(1), term: Term(1), payload: Self.payload(old))]
      + [LogEntry(index: LogIndex(2), term: Term(1), payload: Self.payload(new))]
    follower.receive(
      .append(Append(term: Term(1), previous: .zero, commit: LogIndex(1), entries: entries)), from: 2)
    follower.work()
    #expect(follower.core?.members == Members(new))
    #expect(follower.core?.settledGroup == old, "only what is committed is settled")
    follower.receive(
      .append(Append(term: Term(2), previous: EntryID(1, 1), commit: LogIndex(1), entries: [LogEntry(2, 2)])),
      from: 3)
    follower.work()
    #expect(follower.core?.members == Members(old))
  }

  @Test("one change at a time, and none before an entry of the own term is committed")
  func order() throws {
    var leader = ModelReplica(memberOf: 3)
    leader.lead()
    func propose(_ list: GroupMembers) -> MemberRefusal.Code? {
      do throws(MemberRefusal) { _ = try leader.core?.propose(list, now: .zero) } catch { return error.code }
      return nil
    }
    #expect(propose(Group.members(1, 2, 3)) == .unavailable, "nothing of this term is committed")
    leader.acknowledge(1, from: 2)
    #expect(propose(Group.members(1, 2, 3)) == nil)
    #expect(propose(Group.members(1, 2, 3, 4, version: 1)) == .unavailable, "the former is not committed")
    leader.work()
    leader.acknowledge(2, from: 2)
    #expect(propose(Group.members(1, 2, version: 2)) == .unavailable, "somebody else has changed the members")
    #expect(propose(Group.members(1, 2, 3, 4, version: 1)) == nil)
    leader.work()
    // Two of four are no majority.
    leader.acknowledge(3, from: 2)
    #expect(leader.status.commit == LogIndex(2))
    leader.acknowledge(3, from: 4)
    #expect(leader.status.commit == LogIndex(3))
  }

  @Test("a joint change needs both majorities, and whoever leads ends it")
  func joint() throws {
    var leader = Self.leader(1)
    _ = try leader.core?.propose(Group.members(1), now: .zero)
    leader.work()
    let three = try #require(
      try Group.members(1).list(after: .add([2, 3].map { Group.members($0).members[0] })))
    _ = try leader.core?.propose(three, now: .zero)
    leader.work()
    #expect(leader.status.commit == LogIndex(3), "learners do not count")
    let joint = try #require(try three.list(after: .promote([NodeID(2), NodeID(3)])))
    _ = try leader.core?.propose(joint, now: .zero)
    leader.work()
    #expect(leader.status.commit == LogIndex(3), "one of three")
    #expect(leader.core?.endOfJointChange == nil)
    leader.acknowledge(4, from: 3)
    #expect(leader.status.commit == LogIndex(4))
    #expect(leader.core?.endOfJointChange == joint.settled)
  }

  @Test("a leader that is removed does not count itself, and leads until that is committed")
  func removedLeader() throws {
    var leader = Self.leader(3)
    _ = try leader.core?.propose(Group.members(1, 2, 3), now: .zero)
    leader.work()
    leader.acknowledge(2, from: 2)
    _ = try leader.core?.propose(Group.members(2, 3, version: 1), now: .zero)
    leader.work()
    leader.acknowledge(3, from: 2)
    #expect(leader.status.commit == LogIndex(2))
    leader.acknowledge(3, from: 3)
    #expect(leader.status.commit == LogIndex(3))
    #expect(leader.status.role == .leader)
    #expect(leader.core?.peers.map(\.id) == [NodeID(2), NodeID(3)])
  }

  @Test(
    "who is being removed stands for election until that is committed, and does not count itself (Ongaro §4.2.2)"
  )
  func removedCandidate() throws {
    var leader = Self.leader(2)
    _ = try leader.core?.propose(Group.members(1, 2), now: .zero)
    leader.work()
    leader.acknowledge(2, from: 2)
    // Nobody else has this entry, so nobody else can win an election.
    _ = try leader.core?.propose(Group.members(2, version: 1), now: .zero)
    leader.work()
    leader.lead(until: .seconds(5), answeredBy: [])
    #expect(leader.status.role == .follower)
    let deadline = try #require(leader.core?.deadline)
    leader.core?.tick(now: deadline)
    leader.work(now: deadline)
    #expect(leader.status.role == .candidate, "it waits for the vote of replica 2")
    leader.lead()
    #expect(leader.status.role == .leader)
  }

  @Test("a leader whose demotion is committed steps down, and stands for no election")
  func demotedLeader() throws {
    var leader = Self.leader(3)
    _ = try leader.core?.propose(Group.members(1, 2, 3), now: .zero)
    leader.work()
    leader.acknowledge(2, from: 2)
    let next = try #require(try Group.members(1, 2, 3).list(after: .demote([NodeID(1)])))
    _ = try leader.core?.propose(next, now: .zero)
    leader.work()
    for peer in [2, 3] as [UInt64] { leader.acknowledge(3, from: peer) }
    leader.work()
    leader.lead(until: .seconds(5), answeredBy: [2, 3])
    #expect(leader.status.role == .follower)
    #expect(leader.core?.deadline == nil)
  }

  @Test("a transfer ends when its target has no vote any more")
  func lostTarget() throws {
    var leader = Self.leader(2)
    _ = try leader.core?.propose(Group.members(1, 2), now: .zero)
    leader.work()
    leader.acknowledge(2, from: 2)
    _ = leader.core?.propose([[1]])
    leader.work()
    #expect(leader.core?.transfer(to: NodeID(2), now: .zero) == true)
    _ = try leader.core?.propose(Group.members(1, version: 1), now: .zero)
    // There is nobody left for whom this leader would wake.
    #expect(leader.take().transfer == .targetBehind)
  }

  @Test("the log is kept for members, and no longer for who was removed")
  func keptLog() throws {
    var leader = Self.leader(2)
    _ = try leader.core?.propose(Group.members(1, 2), now: .zero)
    leader.work()
    leader.acknowledge(2, from: 2)
    #expect(leader.core?.sharedLog ?? .zero < LogIndex(2))
    _ = try leader.core?.propose(Group.members(1, version: 1), now: .zero)
    leader.work()
    #expect(leader.core?.sharedLog == LogIndex(3))
  }

  @Test("reads that wait for others are confirmed when nobody else votes any more")
  func lastVoter() throws {
    var leader = Self.leader(2)
    _ = try leader.core?.propose(Group.members(1, 2), now: .zero)
    leader.work()
    leader.acknowledge(2, from: 2)
    #expect(leader.core?.read(ReadID(1)) == true)
    #expect(leader.take().reads.isEmpty)
    _ = try leader.core?.propose(Group.members(1, version: 1), now: .zero)
    #expect(leader.take().reads.map(\.id) == [ReadID(1)])
  }
}
