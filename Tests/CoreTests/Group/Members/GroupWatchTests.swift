import StreamDiffCore
import Testing

@Suite struct GroupWatchTests {
  private var watch = GroupWatch(timers: RaftTimers(heartbeat: .milliseconds(100), election: .seconds(1)))

  private mutating func observe(
    at seconds: Int, leader: UInt64? = nil, term: UInt64 = 1, members: [UInt64] = [1, 2, 3],
    unreachable: [UInt64] = []
  ) -> [GroupWatch.Event] {
    watch.observe(
      leader: leader.map { NodeID($0) } ?? .none, term: Term(term), members: Set(members.map { NodeID($0) }),
      unreachable: Set(unreachable.map { NodeID($0) }), now: .seconds(seconds))
  }

  @Test mutating func eachTermWithALeaderIsReportedOnce() {
    let events = [
      observe(at: 0), observe(at: 1, leader: 1), observe(at: 2), observe(at: 3, leader: 1),
      observe(at: 4, term: 2), observe(at: 5, leader: 1, term: 3),
    ]
    #expect(events == [[], [.leader(NodeID(1), Term(1))], [], [], [], [.leader(NodeID(1), Term(3))]])
  }

  @Test mutating func aMemberIsLostOnceAndOnlyAfterTheGracePeriod() {
    let events = [
      observe(at: 0, unreachable: [2, 3]), observe(at: 1, unreachable: [3]), observe(at: 2, unreachable: [3]),
      observe(at: 3, unreachable: [3]), observe(at: 9), observe(at: 10),
    ]
    #expect(events == [[], [], [.lost(NodeID(3))], [], [.back(NodeID(3), after: .seconds(9))], []])
  }

  @Test mutating func aRemovedMemberIsNotBack() {
    _ = observe(at: 0, unreachable: [3])
    _ = observe(at: 2, unreachable: [3])
    let events = observe(at: 3, members: [1, 2, 4])
    #expect(events == [.added(NodeID(4)), .removed(NodeID(3))])
  }
}
