package import NIOCore
import NIOPosix
package import StreamDiffCore
import Synchronization

/// A GET or HEAD request.
package struct HTTPRequest: Sendable {
  /// The target without its query.
  package let path: String
  /// The Host header.
  package let host: String?
  package let isEncrypted: Bool
  /// What the client's certificate allows; nothing without one.
  package let rights: Rights
}

package struct HTTPResponse: Sendable {
  let status: Int
  let body: String
  package var headers: [(String, String)]

  package init(_ status: Int = 200, _ body: String, type: String = "text/plain; charset=utf-8") {
    self.status = status
    self.body = body
    headers = [("Content-Type", type)]
  }
}

/// A read-only HTTP/1.1 server for monitoring. Each connection carries one request, so a changed role or CA applies to
/// the next request.
package final class HTTPServer: Sendable {
  package typealias Handler = @Sendable (HTTPRequest) async -> HTTPResponse

  /// Connections that are served at once. Further ones wait in the kernel's backlog.
  package static let connectionLimit = 32

  private let channel: any Channel
  private let group: any EventLoopGroup
  private let connections: HTTPConnections
  package let host: String
  package let port: Int

  /// Listens, and serves until `close`.
  /// - Parameter tls: lets clients choose TLS, with or without a certificate. `handler` decides what each may see.
  package init(
    host: String, port: Int, tls: TLSCredentials?, group: any EventLoopGroup, handler: @escaping Handler
  ) async throws {
    let connections = HTTPConnections()
    let bootstrap = ServerBootstrap(group: group)
      .serverChannelOption(.backlog, value: 512)
      .serverChannelOption(.maxMessagesPerRead, value: 1)
      .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
      .serverChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.pipeline.syncOperations.addHandler(AcceptLimiter(limit: HTTPServer.connectionLimit))
        }
      }
      .childChannelOption(.allowRemoteHalfClosure, value: true)
      .childChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try HTTPExchange(among: connections, tls: tls, handler: handler).install(on: channel)
        }
      }
    let channel = try await ListeningSockets.shared.bind(bootstrap, name: "http", host: host, port: port)
    self.channel = channel
    self.group = group
    self.connections = connections
    self.host = channel.localAddress?.ipAddress ?? host
    self.port = channel.localAddress?.port ?? port
  }

  /// Stops accepting, and returns when the open connections have ended, within about a second.
  package func close() async {
    await channel.stopAccepting(childLoops: Array(group.makeIterator()))
    connections.isClosing.store(true, ordering: .relaxed)
    await connections.count.wait { $0 == 0 ? () : nil }
  }
}

/// What the connections of one `HTTPServer` know of each other.
final class HTTPConnections: Sendable {
  let count = AsyncCondition(0)
  let isClosing = Atomic(false)

  /// Whether slow clients have to give up their places.
  var areScarce: Bool {
    isClosing.load(ordering: .relaxed) || count.withLock { $0 } > HTTPServer.connectionLimit / 2
  }
}
