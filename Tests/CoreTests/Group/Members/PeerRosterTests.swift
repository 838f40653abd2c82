import StreamDiffCore
import Testing

@Suite("Who another replica is")
struct PeerRosterTests {
  private typealias Group = GroupFixture

  private static func roster() -> PeerRoster { PeerRoster(Group.hello(1, group: Group.members(1, 2, 3))) }

  struct Introduction: Sendable, CustomTestStringConvertible {
    var testDescription: String
    var hello: PeerHello
    var standing: PeerRoster.Standing
  }

  @Test(
    "a member counts; who names the group is answered; a new directory on the list takes it",
    arguments: [
      Introduction(
        testDescription: "a member", hello: Group.hello(2, group: Group.members(1, 2, 3)), standing: .member),
      Introduction(
        testDescription: "a member whose list is another one",
        hello: Group.hello(2, group: Group.members(2, 4)),
        standing: .member),
      Introduction(
        testDescription: "a replica that joined later",
        hello: Group.hello(4, group: Group.members(1, 2, 4, version: 1)),
        standing: .unlisted),
      Introduction(
        testDescription: "the successor of node 3",
        hello: Group.hello(3, directory: 9, group: Group.members(1, 2, version: 1)),
        standing: .unlisted),
      Introduction(testDescription: "a founder", hello: Group.hello(2), standing: .newcomer),
    ])
  func standings(introduction: Introduction) throws {
    var roster = Self.roster()
    #expect(try roster.receive(introduction.hello) == introduction.standing)
  }

  @Test(
    "strangers are refused: the text names both ids, and what to do",
    arguments: [
      // Another group; a wrong --node-id; a wiped member; a directory that nobody knows.
      (
        Group.hello(2, group: Group.members(1, 2, 3, group: 7)),
        ["\(Group.group(7))", "\(Group.group(1))", "--data-dir"]
      ),
      (
        Group.hello(3, directory: 2, group: Group.members(1, 2, 3)),
        ["\(Group.directory(2))", "\(Group.group(1))", "--node-id 2"]
      ),
      (Group.hello(2, directory: 9), ["\(Group.directory(9))", "\(Group.directory(2))", "put"]),
      (Group.hello(4), ["\(Group.directory(4))", "\(Group.group(1))", "1, 2, 3", "--peers"]),
    ] as [(PeerHello, [String])])
  func strangers(hello: PeerHello, words: [String]) {
    var roster = Self.roster()
    let refusal = #expect(throws: PeerRefusal.self) { try roster.receive(hello) }
    #expect(refusal?.code == .foreign)
    for word in words {
      #expect(refusal?.detail.contains(word) == true, "\(word) in \(refusal?.detail ?? "")")
    }
  }

  @Test("a member that was removed is refused by name, however often it comes back")
  func removed() throws {
    var roster = Self.roster()
    let hello = Group.hello(3, group: Group.members(1, 2, 3, version: 1))
    #expect(try roster.receive(hello) == .member)
    roster.follow(Group.members(1, 2, version: 2))
    for hello in [hello, Group.hello(3, group: Group.members(1, 2, 3, version: 2))] {
      let refusal = #expect(throws: PeerRefusal.self) { try roster.receive(hello) }
      #expect(refusal?.code == .removed)
      #expect(refusal?.detail.contains("\(Group.directory(3))") == true)
    }
    // It may have been added again, which this replica does not know yet.
    #expect(try roster.receive(Group.hello(3, group: Group.members(1, 2, 3, version: 3))) == .unlisted)
  }

  @Test("nobody else belongs to a group of one that was never formed")
  func alone() {
    var roster = PeerRoster(Group.hello(1, peers: []))
    let refusal = #expect(throws: PeerRefusal.self) { try roster.receive(Group.hello(2)) }
    #expect(refusal?.code == .foreign)
  }

  // MARK: Promises

  private static func member(_ process: UInt64, _ held: Promise) -> PeerHello {
    Group.hello(2, process: process, group: Group.members(1, 2, 3), held: held)
  }

  @Test(
    "a restarted member that names less than it promised is refused as forgetful",
    arguments: [
      (Group.promise(3, 20), true), (Group.promise(3, 21), true), (Group.promise(4, 1), true),
      (Group.promise(3, 19), false), (Group.promise(2, 99), false),
    ] as [(Promise, Bool)])
  func forgetful(after: Promise, isTaken: Bool) throws {
    var roster = Self.roster()
    let first = Self.member(1, Group.promise(3, 5))
    #expect(try roster.receive(first) == .member)
    roster.heard(Group.promise(3, 20), from: NodeID(2))
    // What the same process says on another connection may be older.
    #expect(try roster.receive(first) == .member)
    let second = Self.member(2, after)
    guard !isTaken else {
      #expect(try roster.receive(second) == .member)
      return
    }
    for second in [second, Self.member(3, after)] {
      let refusal = #expect(throws: PeerRefusal.self) { try roster.receive(second) }
      #expect(refusal?.code == .forgetful)
      #expect(refusal?.detail.contains("entry 20 in term 3") == true)
    }
  }

  @Test(
    "what a member held when it greeted is no promise: its leader may have replaced the end of its log since")
  func replaced() throws {
    var roster = Self.roster()
    _ = try roster.receive(Self.member(1, Group.promise(9, 50)))
    roster.heard(Group.promise(9, 48), from: NodeID(2))
    #expect(try roster.receive(Self.member(2, Group.promise(9, 49))) == .member)
  }

  @Test("a promise is known to who was not there: others tell it")
  func heard() throws {
    var (first, second) = (Self.roster(), Self.roster())
    _ = try first.receive(Self.member(1, Group.promise(3, 20)))
    first.heard(Group.promise(3, 20), from: NodeID(2))
    var hello = Group.hello(3, group: Group.members(1, 2, 3))
    hello.heard = first.heard
    _ = try second.receive(hello)
    #expect(try second.receive(Self.member(1, Group.promise(3, 5))) == .member, "the same process")
    let refusal = #expect(throws: PeerRefusal.self) {
      try second.receive(Self.member(2, Group.promise(3, 19)))
    }
    #expect(refusal?.code == .forgetful)
  }
}
