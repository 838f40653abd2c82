public import Logging
public import NIOCore
public import NIOPosix
import StreamDiffWire

/// A gRPC server on one listening port.
public final class RPCServer: Sendable {
  let channel: any Channel
  let shared: ServerShared
  /// The address that was bound, with the port that was found if 0 was requested.
  public let host: String
  public let port: Int

  private init(channel: any Channel, shared: ServerShared, host: String, port: Int) {
    self.channel = channel
    self.shared = shared
    self.host = host
    self.port = port
  }

  /// Listens, and serves from then on until `drain`.
  ///
  /// - Parameters:
  ///   - port: 0 picks a free one.
  ///   - group: its loops carry the connections; one or two are enough.
  ///   - connection: called when a connection opens and when it closes, on its loop.
  /// - Throws: why the address cannot be listened on.
  public static func bind(
    host: String, port: Int, router: RPCRouter, limits: RPCLimits = RPCLimits(),
    logger: Logger = Logger(label: "streamdiff.rpc"),
    group: any EventLoopGroup = MultiThreadedEventLoopGroup.singleton,
    connection: @escaping @Sendable (_ peer: String, _ isOpen: Bool) -> Void = { _, _ in }
  ) async throws -> RPCServer {
    try await bind(
      host: host, port: port, router: router, access: nil, limits: limits, logger: logger, group: group,
      connection: connection)
  }

  /// - Parameter access: the certificates and rules for TLS; `nil` serves every call in cleartext.
  package static func bind(
    host: String, port: Int, router: RPCRouter, access: AccessControl?, limits: RPCLimits, logger: Logger,
    group: any EventLoopGroup,
    connection: @escaping @Sendable (_ peer: String, _ isOpen: Bool) -> Void = { _, _ in }
  ) async throws -> RPCServer {
    let shared = ServerShared(
      router: router, access: access, limits: limits, logger: logger, group: group, onConnection: connection)
    let bootstrap = ServerBootstrap(group: group)
      .serverChannelOption(.backlog, value: .max)  // as many as `net.core.somaxconn` allows
      .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
      .serverChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.pipeline.syncOperations.addHandler(AcceptLimiter(limit: limits.sockets))
        }
      }
      .childChannelOption(.tcpOption(.tcp_nodelay), value: 1)
      .childChannelOption(.writeBufferWaterMark, value: .forConnections)
      .childChannelOption(.recvAllocator, value: FreshRecvAllocator())
      .childChannelOption(.maxMessagesPerRead, value: 1)
      .childChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          if !shared.router.reserved.isEmpty {
            try channel.pipeline.syncOperations.addHandler(ControlLaneAcceptor(shared))
          }
          try shared.addHandlers(to: channel, isControl: false)
        }
      }
    let channel = try await ListeningSockets.shared.bind(bootstrap, name: "grpc", host: host, port: port)
    let address = channel.localAddress
    return RPCServer(
      channel: channel, shared: shared, host: address?.ipAddress ?? host, port: address?.port ?? port)
  }

  /// Serves other methods from now on. Open calls are not affected.
  public func serve(_ router: RPCRouter) { shared.replace(router) }

  public func counters() -> RPCCounters.Snapshot { shared.counters.snapshot() }
  /// Accepted connections on `ControlLane.loop`.
  package var controlConnections: Int { shared.controlConnections }
  package var latencies: CallLatencies { shared.counters.latencies }

  /// Stops accepting, tells every client to go elsewhere (GOAWAY) and lets open calls run to their end; after `grace`
  /// the remaining ones end with UNAVAILABLE. Returns when everything is closed.
  public func drain(grace: Duration) async {
    try? await channel.close()
    shared.drain()
    let loop = channel.eventLoop
    let abort = loop.scheduleTask(in: TimeAmount(grace)) { [shared] in shared.abort() }
    // A handler that does not heed its cancellation must not hold the shutdown for ever.
    let giveUp = loop.scheduleTask(in: TimeAmount(grace) + Self.lastGrace) { [shared] in
      shared.logger.error(
        "handlers or connections outlived the drain",
        metadata: ["open": "\(shared.open.names.prefix(20).joined(separator: ", "))"])
      shared.open.giveUp()
    }
    await shared.open.untilEmpty()
    abort.cancel()
    giveUp.cancel()
  }

  private static let lastGrace = TimeAmount.seconds(10)
}

extension ChannelOptions.Types.WriteBufferWaterMark {
  /// One output of a session may wait in the channel while the next is made. (The kernel's buffer is beside it.)
  static let forConnections = Self(low: 64 << 10, high: 128 << 10)
}

/// Allocates a buffer for each read, of a size after what came before. A channel that reuses its buffers keeps up to
/// four of them, as large as in its busiest moment, while it is open: 1 MiB for a connection that is silent since.
///
/// NIO keeps the first buffer, and with one read at a time none after it, as long as the next "may grow".
struct FreshRecvAllocator: RecvByteBufferAllocator {
  private var sizes = AdaptiveRecvByteBufferAllocator.forConnections
  private var isFirst = true

  func buffer(allocator: ByteBufferAllocator) -> ByteBuffer {
    isFirst ? allocator.buffer(capacity: 1 << 10) : sizes.buffer(allocator: allocator)
  }

  mutating func record(actualReadBytes: Int) -> Bool {
    isFirst = false
    _ = sizes.record(actualReadBytes: actualReadBytes)
    return true
  }
}

extension AdaptiveRecvByteBufferAllocator {
  static var forConnections: Self { Self(minimum: 2 << 10, initial: 8 << 10, maximum: 256 << 10) }
}
