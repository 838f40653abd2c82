import StreamDiffCore
import Testing

@Suite struct RaftPayloadTests {
  private func list(version: UInt64) -> GroupMembers {
    let member = GroupMember(node: NodeID(1), directory: DirectoryID(high: 1, low: 2), address: "a:1")
    return GroupMembers(group: GroupID(high: 3, low: 4), version: version, members: [member])
  }

  @Test("the state machine reads the no-op that Raft writes")
  func noop() throws {
    #expect(RaftPayload.noop == [2, 0])
    #expect(try Command(decoding: RaftPayload.noop) == .noop)
  }

  @Test(
    "a list of members has the kind of its version, and no other",
    arguments: [(0, 8, 11), (1, 11, 8)] as [(UInt64, UInt8, UInt8)])
  func members(version: UInt64, kind: UInt8, otherKind: UInt8) throws {
    let list = list(version: version)
    let payload = RaftPayload.encode(list)
    #expect(payload == [2, kind] + list.encode())
    #expect(RaftPayload.members(in: payload) == list)
    #expect(try Command(decoding: payload) == .members(list))
    for wrong in [[2, otherKind] + list.encode(), [1, kind] + list.encode(), Array(payload.dropLast())] {
      #expect(RaftPayload.members(in: wrong) == nil)
      #expect(throws: CommandError.self) { try Command(decoding: wrong) }
    }
  }
}
