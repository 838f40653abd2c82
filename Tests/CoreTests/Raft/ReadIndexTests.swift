import StreamDiffCore
import Testing

@Suite("Raft, reads on followers")
struct ReadIndexTests {
  private static func answers(_ messages: [Envelope]) -> [ReadIndexAnswer] {
    messages.compactMap { if case .readIndexAnswer(let answer) = $0.message { answer } else { nil } }
  }

  @Test("a follower gets its read index only after a quorum has answered a later heartbeat")
  func confirmation() {
    var leader = ReplicationTests.leader()
    leader.receive(.readIndex(ReadID(1)), from: 3)
    let first = leader.work()
    leader.receive(.readIndex(ReadID(2)), from: 3)
    #expect(Self.answers(first + leader.work()).isEmpty)

    leader.receive(ReadTests.answer(first.heartbeats), from: 2)
    let second = leader.work()
    #expect(Self.answers(second) == [ReadIndexAnswer(id: ReadID(1), entry: EntryID(1, 1))])
    leader.receive(ReadTests.answer(second.heartbeats), from: 2)
    #expect(Self.answers(leader.work()).map(\.id) == [ReadID(2)])
  }

  @Test(
    "a follower refuses, and so does a leader that has committed nothing in its term",
    arguments: [false, true])
  func refusal(leads: Bool) {
    var replica = ModelReplica(memberOf: 3, log: [1, 1])
    if leads { replica.lead() }
    replica.receive(.readIndex(ReadID(1)), from: 3)
    #expect(Self.answers(replica.work()) == [ReadIndexAnswer(id: ReadID(1), entry: nil)])
  }

  @Test(
    "a read index commits only entries that the follower shares with the leader",
    arguments: [(EntryID(2, 2), 2), (EntryID(2, 3), 0), (EntryID(4, 2), 0)] as [(EntryID, UInt64)])
  func commit(entry: EntryID, committed: UInt64) {
    var follower = ModelReplica(memberOf: 3, log: [1, 2, 2])
    follower.core?.learnCommit(of: entry)
    #expect(follower.status.commit == LogIndex(committed))
  }
}
