import StreamDiffCore
import StreamDiffService
import Testing
@testable import FilesSupport

@Suite("The release floor on connections between replicas")
struct PeerReleaseTests {
  private static let group = GroupMembers(
    group: GroupID(high: 1, low: 1),
    members: [1, 2, 3].map { GroupMember(node: NodeID($0), directory: directory($0), address: "host\($0):1") }
  )

  private static func directory(_ node: UInt64) -> DirectoryID { DirectoryID(high: 0, low: node) }

  private static func hello(_ node: UInt64) -> PeerHello {
    PeerHello(
      node: NodeID(node), directory: directory(node), process: node, group: group, peers: [], held: .none)
  }

  /// Starts a replica whose hello states this release, or none.
  private func peer(_ node: UInt64, release: String) async throws -> PeerFixture {
    var hello = Self.hello(node)
    hello.release = ReleaseNumber(release)
    return try await PeerFixture.start(hello)
  }

  /// The replica with the greater id connects, so node 1 is called and node 3 calls.
  @Test(
    "an outdated member is refused before it is heard, and the others stay connected", arguments: [1, 3],
    ["", "0.9.0"])
  func refusal(node: UInt64, release: String) async throws {
    let outdated = try await peer(node, release: release)
    let others = [
      try await PeerFixture.start(Self.hello(2)), try await PeerFixture.start(Self.hello(4 - node)),
    ]
    try await withPeers(others + [outdated]) {
      try await untilConnected(others)
      try await eventually("both have refused it repeatedly") {
        others.allSatisfy { $0.network.outdatedMembers == [outdated.node] }
          && outdated.events.value.refusals.count >= 8
      }
      #expect(outdated.events.value.refusals.allSatisfy { $0.detail.hasSuffix("to 0.10.0 first") })
      for other in others {
        #expect(other.events.value.refusals.isEmpty)
        #expect(!other.events.value.hellos.contains { $0.node == outdated.node })
      }
    }
  }

  @Test("a member of the former release is admitted")
  func admission() async throws {
    let peers = [try await PeerFixture.start(Self.hello(1)), try await peer(2, release: "0.10.0")]
    try await withPeers(peers) {
      try await untilConnected(peers)
      #expect(peers[0].network.outdatedMembers.isEmpty)
    }
  }
}
