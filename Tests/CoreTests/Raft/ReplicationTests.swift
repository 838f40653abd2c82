import StreamDiffCore
import Testing

@Suite("Raft, sending entries")
struct ReplicationTests {
  static let megabyte = [UInt8](repeating: 1, count: 1 << 20)

  /// A leader whose peers have its first entry.
  static func leader() -> ModelReplica {
    var leader = ModelReplica(memberOf: 3)
    let now = leader.lead()
    for peer in [2, 3] as [UInt64] { leader.acknowledge(1, from: peer, now: now) }
    leader.work(now: now)
    return leader
  }

  static func indices(to peer: UInt64, _ messages: [Envelope]) -> [[UInt64]] {
    messages.filter { $0.to == NodeID(peer) }.appends.map { $0.entries.map(\.index.rawValue) }
  }

  @Test("entries follow each other without waiting for answers, up to a limit of bytes")
  func pipeline() {
    var leader = Self.leader()
    _ = leader.core?.propose(Array(repeating: Self.megabyte, count: 10))
    #expect(Self.indices(to: 2, leader.work()) == [[2], [3], [4], [5]])
    leader.acknowledge(3, from: 2)
    #expect(Self.indices(to: 2, leader.work()) == [[6], [7]])
    leader.acknowledge(3, from: 2)
    #expect(Self.indices(to: 2, leader.work()).isEmpty)
  }

  @Test("small entries share a message")
  func batch() {
    var leader = Self.leader()
    _ = leader.core?.propose([[1], [2]])
    _ = leader.core?.propose([[3]])
    #expect(Self.indices(to: 2, leader.work()) == [[2, 3, 4]])
  }

  @Test("a member without room is tried with one entry at a time")
  func noRoom() {
    var leader = Self.leader()
    let answer = HeartbeatAnswer(term: Term(1), round: 1, hasRoom: false)
    leader.receive(.heartbeatAnswer(answer), from: 2)
    _ = leader.core?.propose([[1], [2], [3]])
    #expect(Self.indices(to: 2, leader.work()) == [[2]])
    leader.acknowledge(2, from: 2)
    #expect(Self.indices(to: 2, leader.work()) == [[3]])
  }

  @Test("a request for entries that is out of date sends nothing")
  func outdatedRequest() throws {
    var leader = Self.leader()
    _ = leader.core?.propose([[1]])
    let ready = leader.take()
    let request = try #require(ready.appends.first)
    leader.receive(.heartbeat(Heartbeat(term: Term(2), commit: .zero, round: 1)), from: 3)
    #expect(leader.core?.sent(request, through: EntryID(2, 1), bytes: 1, now: nil) == false)
  }

  @Test("lost entries are asked for after an election timeout, and sent again from where the member says")
  func lostAppend() {
    var leader = Self.leader()
    let start = leader.core?.deadline ?? .zero
    _ = leader.core?.propose([[1], [2]])
    leader.work(now: start)
    var (now, questions) = (start, [Append]())
    while questions.isEmpty, now < start + .seconds(1) {
      now = leader.core?.deadline ?? .zero
      leader.core?.tick(now: now)
      questions = leader.work(now: now).filter { $0.to == NodeID(2) }.appends
    }
    #expect(questions == [Append(term: Term(1), previous: EntryID(3, 1), commit: LogIndex(1))])
    let refusal = AppendAnswer(term: Term(1), .refused(previous: LogIndex(3), candidate: EntryID(1, 1)))
    for _ in 0..<2 { leader.receive(.appendAnswer(refusal), from: 2, now: now) }
    let next = leader.work(now: now).filter { $0.to == NodeID(2) }.appends
    #expect(next == [Append(term: Term(1), previous: EntryID(1, 1), commit: LogIndex(1))], "asked once")
    leader.acknowledge(1, from: 2, now: now)
    #expect(Self.indices(to: 2, leader.work(now: now)) == [[2, 3]])
    leader.receive(.appendAnswer(refusal), from: 2, now: now)
    leader.acknowledge(3, from: 2, now: now)
    #expect(leader.core?.peers.first?.match == LogIndex(3), "a late refusal takes nothing back")
  }

  @Test("a member whose entries the log no longer has needs a copy, and goes on when it has caught up")
  func needsCopy() {
    var leader = Self.leader()
    _ = leader.core?.propose([[1]])
    let ready = leader.take()
    for request in ready.appends where request.to == NodeID(2) { leader.core?.dropped(request, now: .zero) }
    leader.save(ready)
    #expect(leader.core?.peers.map(\.needsCopy) == [true, false])
    _ = leader.core?.propose([[2]])
    #expect(Self.indices(to: 2, leader.work()).isEmpty)
    leader.acknowledge(3, from: 2)
    #expect(leader.core?.peers.map(\.needsCopy) == [false, false])
    _ = leader.core?.propose([[3]])
    #expect(Self.indices(to: 2, leader.work()) == [[4]])
  }

  @Test("a member counts as left behind when leaders have said so for as long as they need to find out")
  func leftBehind() {
    var member = Self.leader()
    let timers = RaftTimers()
    func hear(_ isLeftBehind: Bool, at now: Duration) -> Bool? {
      let heartbeat = Heartbeat(term: Term(9), commit: .zero, round: 1, isLeftBehind: isLeftBehind)
      member.receive(.heartbeat(heartbeat), from: 2, now: now)
      return member.core?.isLeftBehind(now: now)
    }
    #expect(hear(true, at: .seconds(1)) == false)
    #expect(hear(false, at: .seconds(2)) == false && hear(true, at: .seconds(3)) == false)
    #expect(hear(true, at: .seconds(3) + timers.election * 2) == true)
    #expect(hear(false, at: .seconds(9)) == false)
  }

  @Test("a leader that names the entry which a member said it lacks is believed at once")
  func surelyLeftBehind() {
    var member = Self.leader()
    func hear(_ lacking: LogIndex) -> Bool? {
      let heartbeat = Heartbeat(
        term: Term(9), commit: .zero, round: 1, isLeftBehind: true, lacking: lacking)
      member.receive(.heartbeat(heartbeat), from: 2, now: .seconds(1))
      return member.core?.isLeftBehind(now: .seconds(1))
    }
    #expect(hear(LogIndex(2)) == false, "it has said nothing yet")
    member.receive(
      .append(Append(term: Term(9), previous: EntryID(7, 9), commit: .zero)), from: 2, now: .seconds(1))
    #expect(hear(LogIndex(1)) == false && hear(LogIndex(2)) == true)
    member.receive(
      .append(Append(term: Term(9), previous: EntryID(1, 1), commit: .zero)), from: 2, now: .seconds(1))
    #expect(hear(LogIndex(2)) == false, "that leader has what it lacks")
  }

  @Test("what an earlier leader said does not count once another one brings what follows")
  func formerlyLeftBehind() {
    var member = Self.leader()
    let claim = Heartbeat(term: Term(9), commit: .zero, round: 1, isLeftBehind: true)
    member.receive(.heartbeat(claim), from: 2, now: .seconds(1))
    let append = Append(term: Term(10), previous: EntryID(1, 1), commit: .zero)
    member.receive(.append(append), from: 3, now: .seconds(5))
    #expect(member.core?.isLeftBehind(now: .seconds(5)) == false)
  }

  @Test("each proposal is answered once: applied, not taken, or unknown as soon as leadership is lost")
  func proposals() {
    var leader = Self.leader()
    #expect(leader.core?.propose([[1]]) == EntryID(2, 1))
    leader.acknowledge(2, from: 2)
    leader.work()
    #expect(leader.applied == LogIndex(2) && leader.log.last == EntryID(2, 1), "applied")

    #expect(leader.core?.propose([[2]]) == EntryID(3, 1))
    leader.work()
    leader.receive(.heartbeat(Heartbeat(term: Term(2), commit: .zero, round: 1)), from: 3)
    #expect(leader.take().leadership == .lost, "unknown")
    #expect(leader.core?.propose([[3]]) == nil, "not taken")
  }
}
