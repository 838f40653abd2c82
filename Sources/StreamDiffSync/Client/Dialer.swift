package import NIOCore
import NIOPosix
package import StreamDiffTransport

/// Opens every outgoing connection of a client or a replica, so that one security policy covers all of them.
package struct Dialer: Sendable {
  /// Whether unencrypted connections to other machines are allowed.
  private let allowsCleartext: Bool
  package let loops: any EventLoopGroup

  package init(allowsCleartext: Bool, loops: any EventLoopGroup = MultiThreadedEventLoopGroup.singleton) {
    self.allowsCleartext = allowsCleartext
    self.loops = loops
  }

  /// - Throws: `.refused` if the policy forbids a connection to `server`.
  package func check(_ server: ServerAddress) throws(ClientFailure) {
    guard !allowsCleartext, !server.isLoopback else { return }
    throw ClientFailure(
      .refused,
      "\(server) is another machine, and the connection would not be encrypted: --insecure allows it")
  }

  /// - Throws: as `check` does, or `RPCError.unreachable`.
  package func connect(
    to server: ServerAddress, limits: RPCLimits = RPCLimits(), timeout: Duration
  ) async throws -> RPCClient {
    try check(server)
    return try await RPCClient.connect(
      host: server.host, port: server.port, limits: limits, connectTimeout: timeout, group: loops)
  }
}
