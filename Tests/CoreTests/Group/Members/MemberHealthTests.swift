import StreamDiffCore
import Testing

@Suite("A member's view of its own health")
struct MemberHealthTests {
  @Test("an election is no loss of the quorum; a longer silence is reported once")
  func quorum() {
    var watch = QuorumWatch(timers: RaftTimers())
    let steps: [(contact: Int?, now: Int, change: QuorumWatch.Change?, hasQuorum: Bool)] = [
      (nil, 0, nil, false), (1, 1, nil, true), (nil, 2, nil, true), (1, 3, .lost, false), (1, 4, nil, false),
      (5, 5, .regained, true), (1, 6, nil, true),
    ]
    for step in steps {
      let change = watch.observe(contact: step.contact.map { .seconds($0) }, now: .seconds(step.now))
      #expect(change == step.change && watch.hasQuorum == step.hasQuorum, "at \(step.now) s")
    }
  }

  @Test("a step is stalled only after repeated heartbeats have ended")
  func stall() {
    var watchdog = NodeWatchdog(timers: RaftTimers())
    #expect(!watchdog.isStalled(isSoleVoter: false, now: .seconds(60)))
    watchdog.stepStart = .zero
    #expect(!watchdog.isStalled(isSoleVoter: false, now: HeartbeatRepeater.limit))
    #expect(watchdog.isStalled(isSoleVoter: false, now: .seconds(3)))
    #expect(!watchdog.isStalled(isSoleVoter: true, now: .seconds(3)))
    #expect(watchdog.isStalled(isSoleVoter: true, now: .seconds(11)))
  }

  @Test("the heartbeat of a deposed leader is no contact")
  func staleLeader() {
    var watchdog = NodeWatchdog(timers: RaftTimers())
    watchdog.heard(NodeID(2), term: Term(5), now: .seconds(1))
    watchdog.heard(NodeID(3), term: Term(4), now: .seconds(2))
    #expect(watchdog.lastHeartbeat == .seconds(1))
  }
}
