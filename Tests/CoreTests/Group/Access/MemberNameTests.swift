import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct MemberNameTests {
  private func node(at address: String, members: [UInt64: String], invited: [UInt64: String] = [:]) -> UInt64
  {
    func list(_ all: [UInt64: String]) -> [PeerAddress] {
      all.sorted { $0.key < $1.key }.map { PeerAddress(node: NodeID($0.key), address: $0.value) }
    }
    return MemberName.node(at: address, members: list(members), invited: list(invited)).rawValue
  }

  @Test func aNameHoldsItsNode() {
    var random = SplitMix64(seed: 1)
    let name = MemberName(node: NodeID(12), using: &random)
    #expect(MemberName(name.description) == name)
    #expect(MemberName("member-2-5f0c29ab")?.node == NodeID(2))
  }

  @Test(arguments: ["", "node", "member-2", "member-0-5f0c29ab", "member-+2-5f0c29ab", "token-2-5f0c29ab"])
  func otherNamesInviteNoMember(text: String) { #expect(MemberName(text) == nil) }

  @Test func aHostKeepsItsNode() {
    #expect(node(at: "B:1", members: [1: "a:1", 2: "b:1"], invited: [5: "b:1"]) == 2)
    #expect(node(at: "b:1", members: [1: "a:1"], invited: [2: "b:1", 3: "c:1"]) == 2)
  }

  @Test func aNewHostGetsAnUnusedNode() {
    #expect(node(at: "c:1", members: [1: "a:1"], invited: [2: "b:1"]) == 3)
    #expect(node(at: "a:1", members: [2: "b:1", 3: "c:1"]) == 4)
    #expect(node(at: "b:1", members: [1: "a:1", 2: "c:1"], invited: [2: "b:1"]) == 3)
    #expect(node(at: "c:1", members: [1: "a:1", .max: "b:1"]) == 2)
  }
}
