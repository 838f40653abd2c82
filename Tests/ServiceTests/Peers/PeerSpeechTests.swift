import StreamDiffCore
import StreamDiffService
import Testing
@testable import FilesSupport

@Suite("Connections speak for a replica that waits for its disk")
struct PeerSpeechTests {
  private struct EmptyLog: RaftLog {
    let firstIndex = LogIndex(1)
    let lastIndex = LogIndex.zero
    func term(at index: LogIndex) -> Term? { index == .zero ? .zero : nil }
  }

  /// The instant on the replicas' clock.
  private static var now: Duration { PeerFixture.start.duration(to: .now) }

  private static func member(_ node: NodeID) -> RaftCore {
    RaftCore(
      id: node, members: MemberHistory(Members(voters: [NodeID(1), NodeID(2)])), hardState: HardState(),
      lastEntry: .zero,
      applied: .zero, random: 1, now: now)
  }

  private static func save(_ core: inout RaftCore) {
    while let ready = core.takeReady() { core.persisted(through: ready.number) }
  }

  /// - Returns: a replica that has just been elected by `voter`, with its term on disk.
  private static func leader(_ node: NodeID, electedBy voter: NodeID) -> RaftCore {
    var core = member(node)
    let now = max(now, core.deadline ?? .zero)
    core.tick(now: now)
    let vote = VoteAnswer(term: Term(1), requested: Term(1), isGranted: true)
    let preVote = VoteAnswer(term: .zero, requested: Term(1), isGranted: true)
    core.receive(.preVoteAnswer(preVote), from: voter, log: EmptyLog(), now: now)
    save(&core)
    core.receive(.voteAnswer(vote), from: voter, log: EmptyLog(), now: now)
    save(&core)
    return core
  }

  @Test("a leader's heartbeats go on, and a follower's leader has its answers")
  func repeated() async throws {
    let peers = [try await PeerFixture.start(1), try await .start(2)]
    try await withPeers(peers) {
      try await untilConnected(peers)
      let leader = Self.leader(peers[0].node, electedBy: peers[1].node)
      #expect(leader.status.role == .leader)
      peers[0].network.speak(for: leader.repeater(now: Self.now))
      // The first heartbeat is delivered alone: the follower speaks for itself.
      let heartbeat = Heartbeat(term: Term(1), commit: .zero, round: 0)
      try await eventually("heartbeats come") { peers[1].messages.contains(.heartbeat(heartbeat)) }

      var follower = Self.member(peers[1].node)
      follower.receive(.heartbeat(heartbeat), from: peers[0].node, log: EmptyLog(), now: Self.now)
      Self.save(&follower)
      // A repeater speaks for two seconds, and a busy machine may need longer.
      try await eventually("answers come") {
        peers[0].network.speak(for: leader.repeater(now: Self.now))
        peers[1].network.speak(for: follower.repeater(now: Self.now))
        try await Task.sleep(for: .milliseconds(300))
        return peers[0].messages.contains(.heartbeatAnswer(HeartbeatAnswer(term: Term(1), round: 0)))
      }

      for peer in peers { peer.network.speak(for: nil) }
      // What left before has come when this has.
      peers[0].network.send([Envelope(to: peers[1].node, .timeoutNow(Term(9)))])
      try await eventually("a last message comes") { peers[1].messages.contains(.timeoutNow(Term(9))) }
      let count = peers[1].messages.count
      try await Task.sleep(for: .milliseconds(300))
      #expect(peers[1].messages.count == count, "the replica speaks for itself again")
    }
  }
}
