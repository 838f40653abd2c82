import StreamDiffCore
import Testing

@Suite("The health of a group")
struct GroupHealthTests {
  typealias Answer = (address: String, answer: GroupHealth.Answer)

  /// The answer of a member of three. It advises removing each member that it has `lost`.
  private static func member(
    _ node: UInt64, leader: UInt64 = 1, lost: [UInt64] = [],
    change: (inout GroupHealth.Report) -> Void = { _ in }
  ) -> Answer {
    var report = GroupHealth.Report(node: NodeID(node))
    report.group = "group"
    report.role = node == leader ? "leader" : "follower"
    report.leader = NodeID(leader)
    report.term = 2
    report.members = (1...3).map {
      GroupHealth.Member(
        node: NodeID($0), address: "host\($0)", votes: true, isUnreachable: lost.contains($0), lag: nil)
    }
    report.alarms = lost.map { .unreachable(NodeID($0), at: "host\($0)", hasQuorum: true) }
    change(&report)
    return ("host\(node)", .report(report))
  }

  private static func silent(_ node: UInt64) -> Answer { ("host\(node)", .failure("timed out")) }

  @Test("a group is healthy if every member answers without an alarm, even if another address does not")
  func healthy() throws {
    let health = try #require(GroupHealth([Self.silent(9), Self.member(3), Self.member(1), Self.member(2)]))
    #expect(health.level == .ok)
    #expect(health.leader == NodeID(1))
    #expect(health.rows.map(\.report?.node.rawValue) == [1, 2, 3])
    #expect(GroupHealth([Self.silent(1)]) == nil)
  }

  @Test("a lost member is one finding, and marks only its own row")
  func lostMember() throws {
    let health = try #require(
      GroupHealth([Self.member(1, lost: [3]), Self.member(2, lost: [3]), Self.silent(3)]))
    #expect(health.rows.map(\.level) == [.ok, .ok, .warning])
    #expect(health.findings.map(\.reporters) == [[NodeID(1), NodeID(2)]])
    #expect(health.findings[0].alarm.remedy.contains("member remove 3"))
  }

  @Test(
    "without a majority no remedy is a removal, whatever the survivor believes",
    arguments: [0, 1, 2] as [UInt64])
  func noQuorum(leader: UInt64) throws {
    let health = try #require(
      GroupHealth([Self.member(1, leader: leader, lost: [2, 3]), Self.silent(2), Self.silent(3)]))
    #expect(health.level == .critical)
    #expect(health.findings.count == 3)
    #expect(!health.findings.contains { $0.alarm.remedy.contains("member remove") })
  }

  @Test("a member that waits to be added is not called unreachable", arguments: [[], [3]] as [[UInt64]])
  func waitingMember(lost: [UInt64]) throws {
    let waiting: Answer = ("host3", .notServing("member 3 waits to be added"))
    let health = try #require(GroupHealth([Self.member(1, lost: lost), Self.member(2, lost: lost), waiting]))
    #expect(health.rows.map(\.level) == [.ok, .ok, .warning])
    #expect(health.findings.map(\.alarm.remedy) == ["It answers: member 3 waits to be added."])
  }

  @Test("a forced new group is advised for emptied members, but not while the group forms")
  func formingGroup() throws {
    func advisesForce(_ reason: String) throws -> [Bool] {
      let first = Self.member(1, leader: 0, lost: [2, 3]) {
        $0.alarms = [Alarm(.critical, "member 1 has no leader", remedy: Alarm.quorumRemedy)]
      }
      let health = try #require(
        GroupHealth([first, ("host2", .notServing(reason)), ("host3", .notServing(reason))]))
      #expect(health.level == .critical)
      return health.findings.map { $0.alarm.remedy.contains("--force-new-group") }
    }
    #expect(try advisesForce("the group has not formed yet: waiting") == [false, false, false, false])
    #expect(try advisesForce("this directory is new") == [true, true, false, false])
  }

  @Test("a member that only the client cannot reach is unknown, not lost")
  func hiddenMember() throws {
    let health = try #require(GroupHealth([Self.member(1), Self.silent(2), Self.silent(3)]))
    #expect(health.rows.map(\.level) == [.ok, .unknown, .unknown])
    #expect(health.level == .unknown)
  }

  @Test("the newest leader's member list counts, not that of a removed leader")
  func removedLeader() throws {
    let current = [2, 3].map { (node: UInt64) in
      Self.member(node, leader: 2) { report in
        report.term = 3
        report.members.removeFirst()
      }
    }
    let health = try #require(GroupHealth([Self.member(1)] + current))
    #expect(health.rows.map(\.member.node.rawValue) == [2, 3])
    #expect(health.level == .ok)
  }

  @Test("a server of another group does not stand in for a member")
  func stranger() throws {
    let health = try #require(
      GroupHealth([Self.member(1), Self.member(2), Self.member(3) { $0.group = "other" }]))
    #expect(health.rows[2].failure == "another server answers at this address")
    #expect(health.level == .warning)
  }

  @Test("a member's own alarm and a missing leader are never healthy")
  func unhealthy() {
    let full = Alarm(.critical, "the disk is full", remedy: "Add disk space.")
    func levels(_ third: Answer) -> [HealthLevel]? {
      GroupHealth([Self.member(1), Self.member(2), third])?.rows.map(\.level)
    }
    #expect(levels(Self.member(3) { $0.alarms = [full] }) == [.ok, .ok, .critical])
    let followers = [Self.member(1, leader: 2), Self.member(2), Self.member(3)]
    #expect(GroupHealth(followers)?.level == .critical)
  }

  @Test("a sighting keeps the newest term's position, and a member without an answer lacks an entry")
  func sighting() {
    var sighting = PeerSighting(time: .seconds(1), held: Promise(term: Term(1), through: LogIndex(90)))
    #expect(sighting.match(below: LogIndex(50)) == LogIndex(49))
    sighting.note(.heartbeat(Heartbeat(term: Term(2), commit: LogIndex(40), round: 1)))
    sighting.merge(PeerSighting(time: .seconds(5), held: Promise(term: Term(2), through: LogIndex(30))))
    #expect(sighting.match(below: LogIndex(50)) == LogIndex(40))
    #expect(sighting.time == .seconds(5))
  }

  @Test(
    "a time prints in a unit that shows it",
    arguments: [
      (0, "0 s"), (0.000_042, "42 µs"), (0.001_64, "1.6 ms"), (0.250_4, "250 ms"), (12, "12 s"),
      (90, "1.5 min"),
      (172_800, "2 d"), (.nan, "unknown"),
    ] as [(Double, String)])
  func time(seconds: Double, text: String) { #expect(readable(seconds: seconds) == text) }

  @Test(
    "a successor is described in place of a superseded group that answers first", arguments: [true, false])
  func successor(isFenced: Bool) throws {
    let east = Self.member(1) { $0.isFenced = isFenced }
    let west = Self.member(3, leader: 3) {
      $0.group = "successor"
      $0.members.removeFirst(2)
    }
    let health = try #require(GroupHealth([east, west], avoiding: ["group"]))
    #expect(health.leader == NodeID(3) && health.rows.count == 1 && !health.isSuperseded)
    #expect(health.level == (isFenced ? .warning : .critical))
    #expect(health.summary.contains(isFenced ? "host1 is fenced" : "host1, and is not fenced"))
    #expect(GroupHealth([east, west])?.leader == NodeID(1))
  }

  @Test("a group that the client knows to be superseded is never healthy")
  func superseded() throws {
    let health = try #require(GroupHealth((1...3).map { Self.member($0) }, avoiding: ["group"]))
    #expect(health.isSuperseded && health.level == .critical)
  }
}
