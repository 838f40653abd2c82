import StreamDiffCore
import Testing

@Suite struct KeyHolderTests {
  private func key(_ text: String) -> TokenName { TokenName(key: text)! }

  @Test(arguments: ["", "node-1", "node-1-*", "member-0-*", "member-02-*", "member-*", "member-2-5f0c"])
  func otherNamesAreNoKeys(text: String) { #expect(TokenName(key: text) == nil) }

  @Test func aLabelCoversAllKeysOfOneNode() {
    let known = ["node-1-5f0c29ab", "member-1-5f0c29ab", "node-12-5f0c29ab"].map { key($0) }
    let first: [String] = TokenName.keys(labelled: "member-1", known: known).map(\.description)
    #expect(first == ["member-1-*", "node", "node-1-5f0c29ab"])
    #expect(TokenName.keys(labelled: "member-2", known: known) == [key("member-2-*")])
    #expect(TokenName.keys(labelled: "web", known: known).isEmpty)
  }

  @Test func aMemberNeedsItsKeyAndASilentOneAllOfItsKeys() {
    let serving = KeyHolder(node: NodeID(2), key: "node")
    #expect(serving.needs(key("node")))
    #expect(serving.needs(key("member-2-*")))
    #expect(!serving.needs(key("member-2-5f0c29ab")))
    let silent = KeyHolder(node: NodeID(2), key: nil)
    #expect(silent.needs(key("member-2-5f0c29ab")))
    #expect(!silent.needs(key("member-3-*")))
  }

  @Test func revokedInvitationsRetireTheirNode() throws {
    let roles = try RolesFile(Array("deny = CN=member-2-*\n".utf8))
    #expect(roles.rights(of: key("member-2-5f0c29ab").identity).isLockedOut)
    #expect(!roles.rights(of: key("member-21-5f0c29ab").identity).isLockedOut)
    #expect(roles.tokenDigest == RolesFile().tokenDigest)
    let node = MemberName.node(
      at: "b:1", members: [PeerAddress(node: NodeID(1), address: "a:1")],
      invited: [PeerAddress(node: NodeID(2), address: "b:1")], retired: roles.retiredNodes)
    #expect(node == NodeID(3))
  }
}
