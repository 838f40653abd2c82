import StreamDiffCore
import Testing

@Suite("What a replica does when it starts")
struct GroupStartTests {
  private typealias Group = GroupFixture

  struct Start: Sendable, CustomTestStringConvertible {
    var testDescription: String
    var node: UInt64?
    var peers: [PeerAddress] = []
    var joins = false
    var isNew = false
    var members: GroupMembers?

    /// In directory 2.
    func decide() throws(GroupStart.Refusal) -> GroupStart {
      try GroupStart(
        node: node.map { NodeID($0) }, peers: peers, joins: joins, directory: Group.directory(2),
        isNew: isNew,
        members: members)
    }
  }

  @Test(
    "the directory decides; a new one follows the flags",
    arguments: [
      (Start(testDescription: "new, no flags", isNew: true), .alone(NodeID(1))),
      (Start(testDescription: "new, itself", node: 2, peers: Group.peers(2), isNew: true), .alone(NodeID(2))),
      (
        Start(testDescription: "new, others", node: 2, peers: Group.peers(1, 2), isNew: true),
        .form(NodeID(2))
      ),
      (Start(testDescription: "new, joins", node: 4, joins: true, isNew: true), .join(NodeID(4))),
      (
        Start(
          testDescription: "new, joins, listed", node: 2, peers: Group.peers(1, 2), joins: true, isNew: true),
        .form(NodeID(2))
      ),
      (
        Start(
          testDescription: "new, joins, not listed", node: 4, peers: Group.peers(1, 2), joins: true,
          isNew: true),
        .join(NodeID(4))
      ),
      (Start(testDescription: "old, no flags"), .alone(NodeID(1))),
      (
        Start(testDescription: "member, joins", node: 2, joins: true, members: Group.members(1, 2)),
        .member(NodeID(2), of: Group.members(1, 2))
      ),
      (Start(testDescription: "old, itself", peers: Group.peers(1)), .alone(NodeID(1))),
      (
        Start(testDescription: "member, no flags", members: Group.members(1, 2)),
        .member(NodeID(2), of: Group.members(1, 2))
      ),
      (
        Start(
          testDescription: "member, other peers", node: 2, peers: Group.peers(8, 9),
          members: Group.members(1, 2)),
        .member(NodeID(2), of: Group.members(1, 2))
      ),
    ] as [(Start, GroupStart)])
  func decisions(start: Start, decision: GroupStart) throws {
    #expect(try start.decide() == decision)
    #expect(try start.decide().node == decision.node)
  }

  private static let twice = PeerAddress(node: NodeID(3), address: "host-2:7400")
  private static let wrong = PeerAddress(node: NodeID(3), address: "host 3")

  @Test(
    "flags that contradict each other or the directory are refused",
    arguments: [
      (Start(testDescription: "old, joins", node: 2, joins: true), .alone, "always"),
      (Start(testDescription: "joins without a number", joins: true, isNew: true), .peers, "--node-id"),
      (Start(testDescription: "old, others", node: 2, peers: Group.peers(1, 2)), .alone, "always"),
      (
        Start(testDescription: "wrong number", node: 1, members: Group.members(1, 2)), .nodeID, "--node-id 2"
      ),
      (
        Start(testDescription: "mixed files", members: Group.members(1, 3)), .mixed, "\(Group.directory(2))"
      ),
      (Start(testDescription: "no number", peers: Group.peers(1, 2), isNew: true), .peers, "--node-id"),
      (
        Start(testDescription: "without itself", node: 2, peers: Group.peers(1), isNew: true), .peers,
        "member 2"
      ),
      (
        Start(testDescription: "number twice", node: 1, peers: Group.peers(1, 2, 2), isNew: true), .peers,
        "member 2 twice"
      ),
      (
        Start(testDescription: "address twice", node: 1, peers: Group.peers(1, 2) + [twice], isNew: true),
        .peers,
        "host-2:7400 to members 2 and 3"
      ),
      (
        Start(testDescription: "no address", node: 1, peers: Group.peers(1, 2) + [wrong], isNew: true),
        .peers,
        "member 3"
      ),
      (
        Start(testDescription: "number 0", node: 1, peers: Group.peers(0, 1), isNew: true), .peers,
        "begin at 1"
      ),
    ] as [(Start, GroupStart.Refusal.Code, String)])
  func refusals(start: Start, code: GroupStart.Refusal.Code, words: String) {
    let refusal = #expect(throws: GroupStart.Refusal.self) { try start.decide() }
    #expect(refusal?.code == code)
    #expect(refusal?.description.contains(words) == true, "\(refusal?.description ?? "")")
  }
}
