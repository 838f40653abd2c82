import NIOCore
import NIOSSL

/// The first handler of a connection to a server that has certificates. It starts TLS if the client does.
///
/// The connection counts as silent until its HTTP/2 preface arrives. So `RPCLimits.prefaceTimeout` limits the handshake,
/// and unfinished handshakes are the first to be evicted when `RPCLimits.connections` is reached.
final class TLSAcceptor: ChannelDuplexHandler {
  typealias InboundIn = ByteBuffer
  typealias OutboundIn = ByteBuffer
  typealias OutboundOut = ByteBuffer

  private enum Phase { case undecided, passing, refused, lingering }

  /// The content type of a ClientHello's record (RFC 8446 §5.1).
  static let handshakeRecord: UInt8 = 22
  /// A fatal `unexpected_message` alert, by which a cleartext client recognizes TLS.
  private static let alert = ByteBuffer(bytes: [21, 3, 3, 0, 2, 2, 10])
  private static let linger = TimeAmount.seconds(1)

  private let credentials: TLSCredentials
  private let connection: ServerConnection
  private var phase = Phase.undecided

  init(_ credentials: TLSCredentials, for connection: ServerConnection) {
    self.credentials = credentials
    self.connection = connection
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    if phase == .undecided, let first = unwrapInboundIn(data).readableBytesView.first {
      phase = .passing
      if first == Self.handshakeRecord {
        do { try startTLS(context) } catch { return refuse(TLSError("\(error)")) }
      } else if credentials.files.mode == .optional {
        connection.authenticated(.unrestricted)
      } else {
        context.writeAndFlush(wrapOutboundOut(Self.alert), promise: nil)
        refuse(TLSError("it does not use TLS"))
      }
    }
    if phase == .passing { context.fireChannelRead(data) }
  }

  private func startTLS(_ context: ChannelHandlerContext) throws {
    let contexts = credentials.contexts
    let monitor = TLSPeerMonitor(credentials, contexts, peerIs: .client) { [self] event in
      switch event {
      case .accepted(let caller): connection.authenticated(caller)
      case .confirmed: break
      case .refused(let reason): refuse(reason)
      }
    }
    let handler = NIOSSLServerHandler(context: contexts.context, trusting: contexts.authorities) {
      monitor.verified($0)
    }
    try context.pipeline.syncOperations.addHandler(monitor, position: .after(self))
    try context.pipeline.syncOperations.addHandler(handler, position: .after(self))
  }

  private func refuse(_ reason: TLSError) {
    let action = connection.isHandshaking ? "refused" : "closed"
    credentials.log.refused(.connection, "\(action) a connection from \(connection.host): \(reason)")
    if connection.isHandshaking { phase = .refused }
    connection.revoke(reason.description)
  }

  /// A TLS 1.3 client sends its request before it learns of a refusal. Closing the socket at once would answer that
  /// request with a reset, and the client would report the reset instead of the alert.
  func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
    guard phase == .refused || phase == .lingering else { return context.close(mode: mode, promise: promise) }
    context.channel.closeFuture.cascade(to: promise)
    guard exchange(&phase, with: .lingering) == .refused else { return }
    context.close(mode: .output, promise: nil)
    let timer = context.eventLoop.assumeIsolated().scheduleTask(in: Self.linger) {
      context.close(promise: nil)
    }
    context.channel.closeFuture.whenComplete { _ in timer.cancel() }
  }
}

extension NIOSSLServerHandler {
  /// Makes a handler that verifies a client's certificate with `authorities`. Every refusal reaches the client as the
  /// alert `certificate_unknown`, because swift-nio-ssl does not let a callback choose the alert.
  /// - Parameter onResult: is not called if the client resumes a session or sends no certificate.
  convenience init(
    context: NIOSSLContext, trusting authorities: TrustedAuthorities,
    onResult: @escaping (Result<[Certificate], TLSError>) -> Void = { _ in }
  ) {
    self.init(
      context: context,
      customVerificationCallback: { presented, verdict in
        do throws(TLSError) {
          onResult(.success(try authorities.verify(presented, host: nil)))
          verdict.succeed(.certificateVerified)
        } catch {
          onResult(.failure(error))
          verdict.succeed(.failed)
        }
      })
  }
}
