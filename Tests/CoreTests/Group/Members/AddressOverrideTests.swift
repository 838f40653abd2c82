import StreamDiffCore
import Testing

@Suite("New addresses for a group that has moved")
struct AddressOverrideTests {
  private let stored = GroupFixture.members(1, 2, 3, version: 4)
  private let moved = [UInt64(1), 2, 3].map { PeerAddress(node: NodeID($0), address: "new-\($0):1") }
  private var pending: AddressOverride { AddressOverride(group: stored.group, addresses: moved) }

  @Test("no stored address is used, not even that of a member which the log adds later")
  func hidesStored() {
    #expect(pending.applied(to: stored).addresses == moved)
    let grown = pending.applied(to: GroupFixture.members(1, 2, 3, 4, version: 5))
    #expect(grown[NodeID(4)]?.address == AddressOverride.unknownAddress)
    #expect(!pending.replaces(GroupFixture.members(1, 2, 3, group: 2)))
  }

  @Test("the override ends with the list that commits it, even if the flags are repeated")
  func ends() throws {
    let next = try #require(pending.proposal(after: stored))
    #expect(next.version == 5 && next.addresses == moved)
    #expect(pending.proposal(after: next) == nil)
    var committed = pending
    committed.committedVersion = next.version
    let later = GroupFixture.members(1, 2, 3, 4, version: 6)
    let repeated = try AddressOverride(
      node: NodeID(1), of: later, peers: moved, advertised: "new-1:1", previous: committed)
    #expect(repeated.applied(to: later) == later)
    #expect(repeated.replaces(stored))
  }

  @Test("the file keeps its format, and any changed or missing byte is noticed")
  func coding() {
    let fixture = Array(
      "000000000000000a0000000000000001 pending 1=new-1:1 2=new-2:1 3=new-3:1 d2a41f7e\n".utf8)
    #expect(pending.encode() == fixture)
    #expect(AddressOverride(decoding: fixture) == pending)
    var committed = pending
    committed.committedVersion = 5
    #expect(AddressOverride(decoding: committed.encode()) == committed)
    for position in fixture.indices {
      #expect(AddressOverride(decoding: Array(fixture[..<position])) == nil)
      for bit in 0..<8 {
        var damaged = fixture
        damaged[position] ^= 1 << bit
        #expect(AddressOverride(decoding: damaged) == nil)
      }
    }
  }
}
