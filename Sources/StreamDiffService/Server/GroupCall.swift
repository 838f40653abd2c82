package import Logging
import NIOPosix
package import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport
import StreamDiffWire

extension ServerConfiguration {
  /// Members dial a missing one several times a second.
  private static let callTime: Duration = .seconds(3)

  /// Listens briefly for a group that takes this address for one of its members. It does not touch the data directory.
  /// - Returns: that member's id; `nil` if no group calls.
  package func awaitCallOfGroup(logger: Logger) async throws -> NodeID? {
    let callee: AsyncCondition<NodeID?> = AsyncCondition(nil)
    let refusal = GRPCStatus(.unavailable, "this server has no data")
    var router = RPCRouter()
    router.otherwise = { refusal }
    router.reserve(
      PeerNetwork.path,
      .eventLoopStream { stream in
        if let bytes = try await stream.next(),
          case .hello(let hello, _)? = try? PeerMessage(decoding: bytes),
          let member = hello.group?[hello.callee]
        {
          callee.update { $0 = member.node }
        }
        throw refusal
      })
    try checkListener()
    let credentials = try tls.map { try TLSCredentials.load($0, isServer: true, logger: logger) }
    let listener = try await RPCServer.bind(
      host: host, port: port, router: router,
      access: credentials.map { AccessControl(credentials: $0, rules: MethodRoles.table) }, limits: limits,
      logger: logger, group: MultiThreadedEventLoopGroup.singleton)
    let node: NodeID? = try? await withDeadline(.now + Self.callTime) {
      try await callee.waitUnlessCancelled { $0 }
    }
    await listener.drain(grace: .zero)
    return node
  }
}

extension StreamDiffServer {
  /// This server's id, and the addresses of its group's other members; `nil` while it knows of none.
  package var otherMembers: (own: NodeID, addresses: [String])? {
    guard let replica, let group = replica.members else { return nil }
    let own: NodeID = replica.raft.id
    let addresses: [String] = group.members.filter { $0.node != own }.map(\.address)
    return addresses.isEmpty ? nil : (own, addresses)
  }
}
