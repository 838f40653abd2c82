import StreamDiffCore
import Testing

@Suite("Changes of a group's members")
struct MemberChangeTests {
  private typealias Group = GroupFixture

  private static func member(_ number: UInt64) -> GroupMember {
    GroupMember(node: NodeID(number), directory: Group.directory(number), address: "host-\(number):7400")
  }

  /// Members 1, 2, … with these roles: v voter, l learner, n next voter, s staying voter.
  private static func list(_ roles: String, version: UInt64 = 0) -> GroupMembers {
    let names: [Character: GroupMember.Role] = [
      "v": .voter, "l": .learner, "n": .nextVoter, "s": .stayingVoter,
    ]
    var members: [GroupMember] = []
    for (index, role) in roles.enumerated() where role != "-" {
      var member = member(UInt64(index + 1))
      member.role = names[role] ?? .learner
      members.append(member)
    }
    return GroupMembers(group: Group.group(1), version: version, members: members)
  }

  private static func nodes(_ numbers: UInt64...) -> [NodeID] { numbers.map { NodeID($0) } }

  @Test(
    "one voter comes or goes at once; with several, both sets of voters have to agree until the change ends",
    arguments: [
      ("v", .add([member(2), member(3)]), "vll", "vll"),
      ("vll", .promote(nodes(2, 3)), "snn", "vvv"),
      ("vvl", .promote(nodes(3)), "vvv", "vvv"),
      ("vvvl", .promote(nodes(1, 4)), "vvvv", "vvvv"),
      ("vvv", .demote(nodes(2)), "vlv", "vlv"),
      ("vlv", .demote(nodes(2, 3)), "vll", "vll"),
      ("vvvl", .remove(nodes(4)), "vvv", "vvv"),
      ("vvv", .remove(nodes(1)), "-vv", "-vv"),
      ("vvvvvl", .remove(nodes(4, 5)), "sssvvl", "vvv--l"),
      ("vvvvvl", .remove(nodes(4, 5, 6)), "sssvv", "vvv"),
      ("vvvl", .remove(nodes(3, 4)), "vv", "vv"),
    ] as [(String, MemberChange, String, String)])
  func steps(before: String, change: MemberChange, next: String, end: String) throws {
    let list = try #require(try Self.list(before, version: 7).list(after: change))
    #expect(list == Self.list(next, version: 8))
    #expect(list.isJoint == (next != end))
    #expect(list.settled == Self.list(end, version: list.isJoint ? 9 : 8))
    #expect(GroupMembers(decoding: list.encode()) == list)
    // Whoever asks again, because the answer was lost, changes nothing.
    #expect(try Self.list(end, version: 9).list(after: change) == nil)
  }

  @Test(
    "changes without sense are refused, and say why",
    arguments: [
      ("vv", .promote(nodes(3)), .invalid, "member 3"),
      ("vvl", .remove(nodes(1, 2)), .invalid, "votes"),
      ("vv", .demote(nodes(3)), .invalid, "member 3"),
      ("vvl", .demote(nodes(1, 2)), .unsafe, "votes"),
      ("snn", .add([member(4)]), .unavailable, "again"),
      (
        "vv", .add([GroupMember(node: NodeID(2), directory: Group.directory(9), address: "other:1")]),
        .invalid, "remove it"
      ),
      (
        "vv", .add([GroupMember(node: NodeID(3), directory: Group.directory(9), address: "host-2:7400")]),
        .invalid, "member 2"
      ),
      (
        "vv", .add([GroupMember(node: NodeID(3), directory: Group.directory(2), address: "other:1")]),
        .invalid, "member 2"
      ),
      ("v", .add((2...101).map { member($0) }), .invalid, "at most"),
    ] as [(String, MemberChange, MemberRefusal.Code, String)])
  func refused(before: String, change: MemberChange, code: MemberRefusal.Code, words: String) {
    let refusal = #expect(throws: MemberRefusal.self) { try Self.list(before).list(after: change) }
    #expect(refusal?.code == code)
    #expect(refusal?.description.contains(words) == true, "\(refusal?.description ?? "")")
  }

  // MARK: What a leader knows of the others

  /// Node 1 leads. The others, from 2 on: + whole, f full, d damaged and taking entries, h halted with a full log,
  /// b left behind by the log, - silent.
  private static func outlook(_ roles: String, _ states: String) -> GroupOutlook {
    let peers = states.enumerated().map { index, state in
      PeerStatus(
        id: NodeID(UInt64(index + 2)), isVoter: true, match: .zero,
        lastContact: state == "-" ? nil : .seconds(9),
        hasRoom: !"fh".contains(state), isLeftBehind: state == "b", needsCopy: "bdh".contains(state))
    }
    return GroupOutlook(Members(list(roles)), leader: NodeID(1), peers: peers, now: .seconds(10))
  }

  @Test(
    "a majority has to take entries to commit anything, and needs room to write data; learners do not count",
    arguments: [
      ("vvv", "++", true, true), ("vvv", "+-", true, true), ("vvv", "--", false, false),
      ("vvv", "b-", false, false), ("vvv", "hb", false, false), ("vvv", "h+", true, true),
      ("vvv", "d-", true, true), ("vvv", "f-", true, false), ("vvv", "ff", true, false),
      ("vvv", "f+", true, true),
      ("vll", "--", true, true), ("vvl", "-+", false, false), ("snn", "+-", true, true),
      ("snn", "--", false, false),
      ("svn", "+-", false, false), ("svn", "-+", false, false),
    ])
  func majorities(roles: String, states: String, commits: Bool, takesData: Bool) {
    let outlook = Self.outlook(roles, states)
    #expect(outlook.canCommit == commits)
    #expect((outlook.withoutRoom(ownRoom: true) == nil) == takesData)
  }

  @Test(
    "a change is refused that would leave no majority whole and answering, and names who is missing",
    arguments: [
      ("vvv", "+-", "v-v", "member 3 (silent)"), ("vvv", "+-", "vv", nil),
      ("vvv", "+b", "v-v", "member 3 (needs a copy)"),
      // A lost member can go if a quorum of the others answers.
      ("vvv", "--", "vv", "member 2 (silent)"), ("vvvvv", "+---", "vvvv", "member 4 (silent)"),
      ("vvv", "d-", "vv", nil), ("vvvv", "+--", "vv-v", nil), ("vll", "+-", "vvv", nil),
      ("vl", "-", "vv", "member 2 (silent)"),
      ("vvv", "+-", "-vv", "member 3 (silent)"), ("vvv", "+-", "vvvl", nil),
    ] as [(String, String, String, String?)])
  func safety(roles: String, states: String, next: String, missing: String?) {
    let outlook = Self.outlook(roles, states)
    guard let missing else {
      #expect(throws: Never.self) { try outlook.check(Self.list(next), since: .seconds(8)) }
      return
    }
    let refusal = #expect(throws: MemberRefusal.self) {
      try outlook.check(Self.list(next), since: .seconds(8))
    }
    #expect(refusal?.code == .unsafe)
    #expect(refusal?.description.contains(missing) == true, "\(refusal?.description ?? "")")
  }

  @Test(
    "a member is out of service for a copy only while the leader and somebody else are whole",
    arguments: [
      ("++", true, true), ("++", false, false), ("+-", true, false), ("+d", true, false), ("+f", true, true),
    ])
  func spare(states: String, isWhole: Bool, canSpare: Bool) {
    #expect(Self.outlook("vvv", states).canSpare(NodeID(2), isWhole: isWhole) == canSpare)
  }

  @Test("one that has not answered since the change was asked for may have died a moment before")
  func fresh() {
    let (outlook, next) = (Self.outlook("vvv", "++"), Self.list("v-v"))
    #expect(throws: Never.self) { try outlook.check(next, since: .seconds(8)) }
    #expect(throws: MemberRefusal.self) { try outlook.check(next, since: .seconds(9)) }
    #expect(throws: MemberRefusal.self) { try Self.outlook("vvv", "-+").check(next, since: .seconds(9)) }
  }
}
