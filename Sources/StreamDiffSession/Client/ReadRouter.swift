import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Chooses the member that serves a client's linearizable reads, from the weights in a member's status.
///
/// The choice only affects speed: a member that should not serve a read redirects it to the leader.
///
/// Without a zone, only `pull` and `verify` choose by weight, among the members that `--server` names by their listed
/// address. Local reads and `--at` ignore zones. A running pull or scan stays on a member that becomes degraded or
/// drained.
package final class ReadRouter: Sendable {
  /// How often a client with a zone checks its choice.
  private static let refreshInterval = Duration.seconds(5)
  private static let lookupTimeout = Duration.seconds(2)

  private final class Choice: Sendable {
    let lastLookup = Mutex<ContinuousClock.Instant?>(nil)
    let member = Mutex<NodeID?>(nil)
  }

  /// With a zone this is a second connection, so that writes stay connected to the leader.
  package let connection: FailoverConnection
  let zone: ZoneName?
  private let choice: Choice

  init(_ connection: FailoverConnection, zone: ZoneName? = nil) {
    self.connection = connection
    self.zone = zone
    choice = Choice()
  }

  /// Routes the reads of a version as `owner` does, on its socket.
  init(_ scope: ReadScope, of owner: ReadRouter) {
    connection = FailoverConnection(scope, on: owner.connection)
    // The round of a follower stays with the member that has named its version.
    zone = connection.version?.followed == nil ? owner.zone : nil
    choice = owner.choice
  }

  /// The connection for the next read. A client with a zone first looks up the weights if they are old.
  package func routed() async -> FailoverConnection {
    guard zone != nil, beginLookup() else { return connection }
    var request = StatusRequest(skipRoots: true)
    request.isForReader = true
    // If this fails, the read itself reports why.
    let bytes = try? await connection.run(isPatient: false) { rpc in
      try await rpc.unary(
        StreamDiffClient.path("Group/Status"), request.encode(),
        timeout: rpc.timeout(allowing: Self.lookupTimeout))
    }
    if let bytes, let status = try? StatusResponse(decoding: bytes) { follow(status) }
    return connection
  }

  /// Points the connection at a member in the client's zone, or at one of the servers that the caller listed.
  func follow(_ status: StatusResponse) {
    choice.lastLookup.withLock { $0 = .now }
    // A single server names no group.
    guard GroupID(status.group) != nil else { return }
    var addresses: [NodeID: ServerAddress] = [:]
    for member in status.members { addresses[member.nodeID] = ServerAddress(member.address) }
    let table = RoutingTable(
      status.members.map {
        RoutingTable.Entry(node: $0.nodeID, votes: $0.role != "learner", weight: $0.weight)
      })
    let listed = Set(addresses.filter { connection.servers.contains($0.value) }.keys)
    let reader = choice.member.withLock { chosen in
      var random = SystemRandomNumberGenerator()
      chosen = table.reader(in: zone, orAmong: listed, keeping: chosen, using: &random)
      return chosen
    }
    guard let reader, reader != status.nodeID, let address = addresses[reader] else { return }
    connection.move(to: Redirect(leader: address, group: status.group))
  }

  private func beginLookup() -> Bool {
    choice.lastLookup.withLock { last in
      if let last, last.duration(to: .now) < Self.refreshInterval { return false }
      last = .now
      return true
    }
  }
}
