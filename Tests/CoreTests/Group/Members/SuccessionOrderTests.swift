import StreamDiffCore
import Testing

@Suite("The order of forced groups, and the fence")
struct SuccessionOrderTests {
  private static let all: [GroupMember] = (1...3).map { (number: UInt64) in
    GroupMember(
      node: NodeID(number), directory: DirectoryID(high: 2, low: number), address: "node-\(number):1")
  }
  private static let east = GroupMembers(group: GroupID(high: 1, low: 1), members: all)
  /// The same group after it has removed its third member.
  private static let reduced = GroupMembers(group: east.group, version: 1, members: Array(all.dropLast()))

  private static func standing(of members: GroupMembers) -> GroupStanding {
    var succession = GroupSuccession()
    succession.note(members)
    return GroupStanding(group: members.group, succession: succession)
  }

  private static func answer(_ standing: GroupStanding, from node: UInt64) -> SuccessionAnswer {
    var answer = SuccessionAnswer(group: standing.group, node: NodeID(node))
    answer.succession = standing.succession
    return answer
  }

  private static func plan(
    _ node: Int, naming named: GroupID = east.group, saved: GroupSuccession = GroupSuccession(),
    answers: [SuccessionAnswer] = [], isInPlace: Bool = true, time: UInt64 = 1000
  ) throws(ForcePlan.Refusal) -> ForcePlan? {
    try ForcePlan(
      naming: named, by: all[node - 1].directory, in: east, last: EntryID(LogIndex(10), term: Term(2)),
      saved: saved, answers: answers,
      isInPlace: isInPlace,
      time: time)
  }

  /// Forces a member whose log ends at entry 10 of term 2.
  private static func force(
    _ node: Int, naming named: GroupID = east.group, saved: GroupSuccession = GroupSuccession(),
    isInPlace: Bool = true, time: UInt64 = 1000
  ) throws -> GroupStanding {
    let plan = try #require(try plan(node, naming: named, saved: saved, isInPlace: isInPlace, time: time))
    let next = GroupMembers(group: GroupID(high: 9, low: UInt64(node)), version: 1, members: [all[node - 1]])
    let succession = plan.succession(
      forming: next, after: EntryID(LogIndex(10), term: Term(2)), start: LogIndex(5000))
    return GroupStanding(group: next.group, succession: succession)
  }

  private static func fence(_ node: Int, saved: GroupSuccession = GroupSuccession()) -> MemberFence {
    MemberFence(of: all[node - 1].directory, in: east, saved: saved, checkTime: .seconds(1))
  }

  @Test("a client refuses the former group and an earlier sibling, and takes a later one or a restore")
  func client() throws {
    let (earlier, later) = (try Self.force(1, time: 5), try Self.force(2, time: 2000))
    var memory = GroupSuccession()
    memory.learn(from: try Self.force(3))
    let restore = Self.standing(of: GroupMembers(group: GroupID(high: 4, low: 4), members: Self.all))
    #expect(memory.admits(later) && memory.admits(restore) && !memory.admits(earlier))
    memory.learn(from: restore)
    #expect(!memory.admits(Self.standing(of: Self.east)))
  }

  @Test("a member that has heard of a successor outranks it, even with a clock far behind")
  func undo() throws {
    let west = try Self.force(3, time: .max)
    let again = try Self.force(1, naming: west.group, saved: west.succession, time: 0)
    #expect(west.succession.admits(again) && !again.succession.admits(west))
    #expect(again.succession.successor(of: Self.east.group)?.group == again.group)
  }

  @Test("a client leaves a removed member's group only when that group says so")
  func removedMember() throws {
    let forced = try Self.force(3)
    let group = Self.standing(of: Self.reduced)
    #expect(!group.succession.admits(forced))
    var memory = forced.succession
    memory.learn(from: group)
    #expect(!memory.admits(group))
    var heard = forced.succession
    heard.merge(group.succession, keeping: forced.group)
    memory.learn(from: GroupStanding(group: forced.group, succession: heard))
    #expect(memory.admits(group) && !memory.admits(forced))
  }

  @Test("a member that has missed a removal lifts its fence when it hears of it")
  func lifting() throws {
    var fence = Self.fence(1)
    fence.hear(Self.answer(try Self.force(3), from: 3), at: "node-3:1", asked: .zero, now: .zero)
    #expect(fence.successor != nil)
    fence.hear(
      Self.answer(Self.standing(of: Self.reduced), from: 2), at: "node-2:1", asked: .zero, now: .zero)
    #expect(fence.successor == nil && !fence.isRemoved)
  }

  @Test("neither a drill nor a restore fences, even at a member's address")
  func strangers() throws {
    let restore = Self.standing(of: GroupMembers(group: GroupID(high: 4, low: 4), members: Self.all))
    let drill = try Self.force(3, isInPlace: false)
    for (stranger, address) in [(restore, "node-3:1"), (drill, "node-3:1"), (try Self.force(3), "node-2:1")] {
      var fence = Self.fence(1)
      fence.hear(Self.answer(stranger, from: 3), at: address, asked: .zero, now: .zero)
      #expect(fence.successor == nil)
    }
  }

  @Test("clients wait at a start until all have answered, a serving member has, or the time is over")
  func check() {
    var fence = Self.fence(1)
    #expect(fence.holdsClients(now: .zero))
    #expect(fence.tick(connected: [], now: .zero) == ["node-2:1", "node-3:1"])
    #expect(fence.holdsClients(now: .milliseconds(999)) && !fence.holdsClients(now: .seconds(1)))
    var answer = Self.answer(Self.standing(of: Self.east), from: 2)
    var served = fence
    fence.hear(answer, at: "node-2:1", asked: .zero, now: .zero)
    #expect(fence.holdsClients(now: .zero))
    fence.hear(nil, at: "node-3:1", asked: .zero, now: .zero)
    #expect(!fence.holdsClients(now: .zero))
    answer.hasAsked = true
    served.hear(answer, at: "node-2:1", asked: .zero, now: .zero)
    #expect(!served.holdsClients(now: .zero))
    #expect(
      fence.tick(connected: [NodeID(2)], now: .seconds(1)) == ["node-3:1"], "a connected member is left alone"
    )

    let alone = GroupMembers(group: Self.east.group, members: [Self.all[0]])
    let single = MemberFence(
      of: Self.all[0].directory, in: alone, saved: GroupSuccession(), checkTime: .seconds(1))
    #expect(!single.holdsClients(now: .zero))
  }

  @Test("forcing counts the running voters without the survivor, also those of a release without a fence")
  func quorum() throws {
    var old = SuccessionAnswer(group: Self.east.group, node: NodeID(1))
    old.connected = [NodeID(3)]
    #expect(try Self.plan(3, answers: [old]) != nil)
    old.connected.append(NodeID(2))
    #expect(throws: ForcePlan.Refusal.quorum(Self.east.group, address: "node-3:1")) {
      try Self.plan(3, answers: [old])
    }
    let drill = try Self.plan(3, answers: [old], isInPlace: false)
    #expect(drill?.separation?.contains("still has a quorum") == true)
    #expect(try Self.plan(3, naming: GroupID(high: 7, low: 7)) == nil)
  }

  @Test("a removed member is forced only as a separate group, and only while its group is silent")
  func lastCopy() throws {
    let group = Self.standing(of: Self.reduced)
    #expect(throws: ForcePlan.Refusal.removed(from: Self.east.group)) {
      try Self.plan(3, answers: [Self.answer(group, from: 1)])
    }
    #expect(try Self.force(3, saved: group.succession).succession.records.isEmpty)
  }

  @Test(
    "forcing yields to a newer log of its own group, by term and then by index",
    arguments: [(10, 2, false), (11, 2, true), (9, 3, true), (99, 1, false), (0, 0, false)])
  func newerLog(index: Int, term: Int, isRefused: Bool) throws {
    var other = Self.answer(Self.standing(of: Self.east), from: 1)
    other.last = EntryID(LogIndex(UInt64(index)), term: Term(UInt64(term)))
    guard isRefused else { return #expect(try Self.plan(3, answers: [other]) != nil) }
    #expect(throws: ForcePlan.Refusal.newerLog(NodeID(1), address: "node-1:1")) {
      try Self.plan(3, answers: [other])
    }
    let west = try Self.force(2)
    var successor = Self.answer(west, from: 2)
    successor.last = other.last
    #expect(try Self.plan(3, naming: west.group, answers: [successor]) != nil)
  }

  @Test("a void group is forced by its own id, and no later removal voids the result")
  func voidGroup() throws {
    let west = try Self.force(3)
    var known = west.succession
    known.note(Self.reduced)
    #expect(
      known.idToForce(west.group) == west.group && west.succession.idToForce(Self.east.group) == west.group)
    let members = GroupMembers(group: west.group, version: 1, members: [Self.all[2]])
    let last = EntryID(LogIndex(5010), term: Term(3))
    let plan = try #require(
      try ForcePlan(
        naming: west.group, by: Self.all[2].directory, in: members, last: last, saved: known, answers: [],
        isInPlace: true, time: 0))
    let next = GroupMembers(group: GroupID(high: 8, low: 8), version: 2, members: members.members)
    var undone = plan.succession(forming: next, after: last, start: LogIndex(9000))
    undone.note(GroupMembers(group: Self.east.group, version: 50, members: [Self.all[0]]))
    #expect([Self.east.group, west.group].allSatisfy { undone.successor(of: $0)?.group == next.group })
    #expect(GroupSuccession(text: undone.text) == undone.withoutAddresses)
    #expect(undone.withoutUnfinishedForcing(by: Self.all[2].directory, of: west.group)[next.group] == nil)
  }

  @Test("a client that has followed an unknown successor raises an alarm for a while, and fences nobody")
  func refusedByClient() throws {
    var fence = Self.fence(1)
    let west = try Self.force(3)
    let ordinary = fence.successor(knownTo: GroupSuccession(), now: .zero)
    #expect(ordinary == nil && !fence.isRefused(now: .zero))
    let claimed = fence.successor(knownTo: west.succession, now: .zero)
    #expect(claimed == west.group && fence.successor == nil)
    #expect(fence.isRefused(now: .seconds(60)) && !fence.isRefused(now: .seconds(600)))
  }

  @Test("a force that a crash has interrupted fences nobody")
  func interrupted() throws {
    let saved = try Self.force(3).succession
    #expect(Self.fence(3, saved: saved).successor == nil)
    #expect(Self.fence(1, saved: saved).successor != nil)
  }

  @Test("a fenced member counts the entries that its successor lacks")
  func entries() throws {
    let none = EpochHistory([:])
    let west = try Self.force(3)
    #expect(west.succession.entries(onlyIn: Self.east.group, last: LogIndex(14), epochs: none) == 4)
    #expect(west.succession.entries(onlyIn: Self.east.group, last: LogIndex(8), epochs: none) == 0)
    let again = try Self.force(1, naming: west.group, saved: west.succession)
    #expect(again.succession.entries(onlyIn: west.group, last: LogIndex(5007), epochs: none) == 7)
  }

  @Test("the saved form stays readable, and clients get no addresses")
  func format() throws {
    let words = [
      "02",
      "00000000000000010000000000000001", "0000000000000000", "03",
      "01000000086e6f64652d313a31", "02000000086e6f64652d323a31", "03000000086e6f64652d333a31", "00000000",
      "00000000000000090000000000000003", "0100000000000000", "01", "03000000086e6f64652d333a31", "01000000",
      "00000000000000010000000000000001", "00000000000000010000000000000001", "03000000", "0000000000000000",
      "e803000000000000", "0a00000000000000", "0200000000000000", "8813000000000000",
    ]
    let bytes = try #require(bytesOfHexadecimal(words.joined().utf8))
    let west = try Self.force(3)
    #expect(GroupSuccession(decoding: bytes) == west.succession)
    #expect(
      GroupSuccession(decoding: bytes + [0]) == nil && GroupSuccession(decoding: bytes.dropLast()) == nil)
    #expect(GroupStanding(text: west.text)?.succession == west.succession.withoutAddresses)
  }

  @Test("what a client remembers has a limit, and includes the group that it follows")
  func limits() {
    let many: [GroupMember] = (1...100).map { (number: UInt64) in
      GroupMember(node: NodeID(number), directory: DirectoryID(high: 2, low: number), address: "node:1")
    }
    var memory = GroupSuccession()
    for number: UInt64 in (1...40).reversed() {
      let group = GroupID(high: number, low: 0)
      memory.learn(from: Self.standing(of: GroupMembers(group: group, members: many)))
      #expect(GroupSuccession(text: memory.text)?[group] != nil)
    }
    #expect(memory.records.count == GroupSuccession.capacity)
  }

  @Test("the entries of a fenced member's own elections do not count as lost")
  func elections() throws {
    var writers: [KeyspaceName: KeyspaceWriter] = [:]
    for (term, start): (UInt64, UInt64) in [(2, 5), (3, 11)] {
      let command = Epoch.opening(EpochID(high: 1, low: term), term: Term(term), after: Term(term - 1))
      guard case .openSession(let opening) = command, let request = opening.writes else { continue }
      writers[request.keyspace] = KeyspaceWriter(
        session: opening.id, fence: LogIndex(start), name: request.writer)
    }
    let known = try Self.force(3).succession
    func lost(through last: UInt64, leading term: Term? = nil) -> UInt64 {
      known.entries(
        onlyIn: Self.east.group, last: LogIndex(last), epochs: EpochHistory(writers), leading: term)
    }
    #expect(lost(through: 11) == 0)
    #expect(lost(through: 12, leading: Term(3)) == 1)
    #expect(lost(through: 12, leading: Term(4)) == 0)
  }

  @Test("a barred key learns of its removal without any address, and of a successor with one")
  func formerMember() throws {
    var removal = Self.answer(Self.standing(of: Self.reduced), from: 1)
    removal.connected = [NodeID(2)]
    let shown = removal.forFormerMember
    let addresses: [String] = shown.succession.records.flatMap(\.members).map(\.address)
    #expect(shown.connected.isEmpty && addresses == ["", ""])
    var removed = Self.fence(3)
    removed.hear(shown, at: "node-1:1", asked: .zero, now: .zero)
    #expect(removed.isRemoved)
    #expect(removed.succession[Self.east.group]?.members.map(\.address) == ["node-1:1", "node-2:1"])

    var east = Self.fence(1)
    east.hear(
      Self.answer(try Self.force(3), from: 3).forFormerMember, at: "node-3:1", asked: .zero, now: .zero)
    #expect(east.successor?.members.map(\.address) == ["node-3:1"])
  }
}
