import StreamDiffCore
import Testing

@Suite("Lists of members")
struct GroupMembersTests {
  private static func members(_ roles: GroupMember.Role...) -> GroupMembers {
    GroupMembers(
      group: GroupFixture.group(1),
      members: roles.enumerated().map { index, role in
        let number = UInt64(index) + 1
        var member = GroupMember(
          node: NodeID(number), directory: GroupFixture.directory(number), address: "[::\(number)]:7400")
        (member.role, member.newestKind) = (role, UInt8(200 + index))
        return member
      })
  }

  @Test("learners, joint voters and what each reads come back")
  func roundTrip() {
    let all = Self.members(.voter, .stayingVoter, .stayingVoter, .nextVoter, .learner)
    #expect(GroupMembers(decoding: all.encode()) == all)
    let raft = Members(all)
    #expect(raft.voters == [1, 2, 3].map { NodeID($0) })
    #expect(raft.nextVoters == [2, 3, 4].map { NodeID($0) })
    #expect(raft.learners == [NodeID(5)])
    #expect(Members(Self.members(.voter, .voter)) == Members(voters: [NodeID(1), NodeID(2)]))
  }

  private static func member(_ node: UInt64, _ directory: UInt64, _ address: String = "a:1") -> GroupMember {
    GroupMember(node: NodeID(node), directory: GroupFixture.directory(directory), address: address)
  }

  @Test(
    "lists that cannot be true are refused: a number or directory twice, number 0, no address, nobody who votes",
    arguments: [
      [member(1, 1), member(1, 2)], [member(1, 1), member(2, 1)], [member(0, 1)], [member(1, 1, "")],
      [member(1, 1, "a b")], [member(1, 1, "\u{e9}:1")], members(.learner, .nextVoter).members, [],
      (1...101).map { member($0, $0) },
    ])
  func impossible(members: [GroupMember]) {
    let list = GroupMembers(group: GroupFixture.group(1), members: members)
    #expect(GroupMembers(decoding: list.encode()) == nil)
  }

  @Test("roles that a later release adds are not taken for others")
  func unknownRole() {
    var bytes = GroupMembers(group: GroupFixture.group(1), members: [Self.member(1, 1)]).encode()
    bytes[41] = 4
    #expect(GroupMembers(decoding: bytes) == nil)
  }
}
