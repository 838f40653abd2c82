package import NIOCore
import NIOPosix

/// Opens connections for protocols other than gRPC.
package enum ForeignSocket {
  /// - Parameter configure: adds the protocol's handlers, on the channel's event loop.
  /// - Throws: `.unreachable`.
  package static func connect<Connection: Sendable>(
    host: String, port: Int, tls: ForeignTLS?, timeout: Duration,
    configure: @escaping @Sendable (any Channel) throws -> Connection
  ) async throws(RPCError) -> Connection {
    let loop = MultiThreadedEventLoopGroup.singleton.next()
    do {
      let addresses = try await NameResolver.shared.addresses(of: host)
      return try await ClientBootstrap(group: loop)
        .resolver(ResolvedHost(addresses: addresses, loop: loop))
        .connectTimeout(TimeAmount(timeout))
        .channelOption(.tcpOption(.tcp_nodelay), value: 1)
        .connect(host: host, port: port) { channel in
          channel.eventLoop.makeCompletedFuture {
            try tls?.install(on: channel, host: host)
            return try configure(channel)
          }
        }
    } catch {
      throw .unreachable("\(RPCClient.authority(host: host, port: port)): \(RPCClient.reason(error))")
    }
  }
}

extension RPCClient {
  /// Connects to a gRPC server that is not StreamDiff. A failed handshake ends the first call.
  package static func connect(
    host: String, port: Int, foreign tls: ForeignTLS?, limits: RPCLimits, connectTimeout: Duration
  ) async throws(RPCError) -> RPCClient {
    try await begin(
      host: host, port: port, tls: nil, limits: limits, connectTimeout: connectTimeout,
      group: MultiThreadedEventLoopGroup.singleton, scheme: tls == nil ? "http" : "https"
    ) { try tls?.install(on: $0, host: host) }
  }
}
