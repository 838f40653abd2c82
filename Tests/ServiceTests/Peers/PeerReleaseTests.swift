import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing

@Suite("The release floor on connections between replicas")
struct PeerReleaseTests {
  private static let group = GroupMembers(
    group: GroupID(high: 1, low: 1),
    members: [1, 2, 3].map { GroupMember(node: NodeID($0), directory: directory($0), address: "host\($0):1") }
  )

  /// The release in the status of `formerPeer`; `nil` while it has no status.
  private let version = Shared<String?>(nil)
  private let answers = Shared(0)

  private static func directory(_ node: UInt64) -> DirectoryID { DirectoryID(high: 0, low: node) }

  private static func hello(_ node: UInt64) -> PeerHello {
    PeerHello(
      node: NodeID(node), directory: directory(node), process: node, group: group, peers: [], held: .none)
  }

  /// Starts a replica whose hello states no release.
  private func formerPeer(_ node: UInt64, newestKind: UInt8 = Command.newestKind) async throws -> PeerFixture
  {
    var hello = Self.hello(node)
    hello.release = nil
    hello.newestKind = newestKind
    let services = RPCRouter([
      "/streamdiff.v1.Group/Status": .unary { [version, answers] call in
        guard let version = version.value else { return call.fail(GRPCStatus(.unavailable, "not open yet")) }
        var status = StatusResponse()
        status.nodeID = NodeID(node)
        status.group = "\(Self.group.group)"
        status.version = version
        answers.change { $0 += 1 }
        call.respond(status.encode())
      }
    ])
    return try await PeerFixture.start(hello, services: services)
  }

  /// The replica with the greater id connects, so node 1 is called and node 3 calls.
  @Test(
    "an outdated member is refused before it is heard, and the others stay connected", arguments: [1, 3],
    [false, true])
  func refusal(node: UInt64, showsInHello: Bool) async throws {
    if !showsInHello { version.change { $0 = "0.8.0 (ad33c798)" } }
    let outdated = try await formerPeer(node, newestKind: showsInHello ? 21 : Command.newestKind)
    let others = [
      try await PeerFixture.start(Self.hello(2)), try await PeerFixture.start(Self.hello(4 - node)),
    ]
    try await withPeers(others + [outdated]) {
      try await untilConnected(others)
      try await eventually("both have refused it repeatedly") {
        others.allSatisfy { $0.network.outdatedMembers == [outdated.node] }
          && outdated.events.value.refusals.count >= 8
      }
      #expect(outdated.events.value.refusals.allSatisfy { $0.detail.hasSuffix("upgrade it to 0.9.0 first") })
      for other in others {
        #expect(other.events.value.refusals.isEmpty)
        if showsInHello { #expect(!other.events.value.hellos.contains { $0.node == outdated.node }) }
      }
    }
  }

  @Test("a member of the former release is admitted, and not asked again", arguments: ["0.9.0", "embedded"])
  func admission(reported: String) async throws {
    version.change { $0 = reported }
    let peers = [try await PeerFixture.start(Self.hello(1)), try await formerPeer(2)]
    try await withPeers(peers) {
      try await untilConnected(peers)
      let hellos = peers[0].events.value.hellos.count
      peers[0].network.greetAgain()
      try await eventually("both lanes have greeted again") {
        peers[0].events.value.hellos.count >= hellos + 2
      }
      try await untilConnected(peers)
      #expect(peers[0].network.outdatedMembers.isEmpty)
      #expect((1...2).contains(answers.value), "each lane asks at most once")
    }
  }

  @Test("a member without a status is admitted until its status shows an outdated release")
  func lateStatus() async throws {
    let peers = [try await PeerFixture.start(Self.hello(1)), try await formerPeer(2)]
    try await withPeers(peers) {
      try await untilConnected(peers)
      version.change { $0 = "0.8.0" }
      try await eventually("it is refused") {
        !peers[1].events.value.refusals.isEmpty
          && peers[0].network.status.allSatisfy { $0.connectedSince == nil }
      }
      #expect(peers[0].network.outdatedMembers == [peers[1].node])
    }
  }
}
