import StreamDiffCore
import Testing

@Suite("Raft, transfer of leadership")
struct TransferTests {
  static func isAsked(_ messages: [Envelope]) -> Bool {
    messages.contains { $0.message == .timeoutNow(Term(1)) }
  }

  @Test("writes wait from when the target keeps up until it has everything and is asked to take over")
  func steps() {
    var leader = ReplicationTests.leader()
    _ = leader.core?.propose([[1]])
    leader.work()
    #expect(leader.core?.transfer(to: NodeID(3), now: .zero) == true)
    #expect(leader.core?.transfer(to: NodeID(2), now: .zero) == false, "one at a time")
    _ = leader.core?.propose([[2]])
    #expect(!Self.isAsked(leader.work()))

    leader.acknowledge(2, from: 3)
    #expect(leader.core?.holdsWrites == true && leader.core?.propose([[3]]) == nil)
    #expect(!Self.isAsked(leader.work()), "entry 3 is missing")
    leader.acknowledge(3, from: 3)
    #expect(Self.isAsked(leader.work()))

    leader.receive(.vote(VoteRequest(term: Term(2), lastEntry: EntryID(3, 1), isTransfer: true)), from: 3)
    let ready = leader.take()
    #expect(ready.leadership == .lost && ready.transfer == .leadershipLost)
  }

  /// How far the target comes, and when that ends the transfer.
  @Test(
    "each step has a time limit, after which the leader takes writes again",
    arguments: [
      (acknowledged: 1, limit: 200, result: TransferResult.targetBehind),
      (acknowledged: 2, limit: 800, result: .targetBehind),
      (acknowledged: 3, limit: 100, result: .targetSilent),
    ])
  func watchdog(acknowledged: UInt64, limit: Int, result: TransferResult) {
    var leader = ReplicationTests.leader()
    let start = leader.core?.deadline ?? .zero
    _ = leader.core?.propose([[1]])
    #expect(leader.core?.transfer(to: NodeID(3), now: start) == true)
    _ = leader.core?.propose([[2]])
    leader.work(now: start)
    leader.acknowledge(acknowledged, from: 3, now: start)
    #expect(leader.core?.holdsWrites == (acknowledged > 1))
    var (now, ended) = (start, TransferResult?.none)
    while ended == nil, now < start + .seconds(2) {
      now = leader.core?.deadline ?? .zero
      leader.core?.tick(now: now)
      ended = leader.take().transfer
    }
    #expect(now == start + .milliseconds(limit) && ended == result)
    #expect(leader.core?.holdsWrites == false && leader.core?.propose([[3]]) != nil)
  }

  @Test("a transfer over a slow link may exceed its budgets, and reports that")
  func slowLink() {
    var leader = ReplicationTests.leader()
    let start = leader.core?.deadline ?? .zero
    _ = leader.core?.propose([[1]])
    #expect(leader.core?.transfer(to: NodeID(3), roundTrip: .milliseconds(200), now: start) == true)
    _ = leader.core?.propose([[2]])
    for (index, elapsed) in [(UInt64(2), 210), (3, 430), (3, 660)] {
      leader.lead(until: start + .milliseconds(elapsed), answeredBy: [2, 3])
      leader.acknowledge(index, from: 3, now: start + .milliseconds(elapsed))
    }
    let request = VoteRequest(term: Term(2), lastEntry: EntryID(3, 1), isTransfer: true)
    leader.receive(.vote(request), from: 3, now: start + .milliseconds(660))
    #expect(
      leader.take().transferTimes?.description
        == "freeze 210 of 200 ms (over budget), align 220 of 800 ms, switch 230 of 100 ms (over budget)")
  }

  @Test("leadership goes only from the leader to another voter")
  func refused() {
    var leader = ReplicationTests.leader()
    #expect(leader.core?.transfer(to: NodeID(1), now: .zero) == false)
    #expect(leader.core?.transfer(to: NodeID(4), now: .zero) == false)
    var follower = ModelReplica(memberOf: 3)
    #expect(follower.core?.transfer(to: NodeID(2), now: .zero) == false)
  }
}
