import NIOCore
import NIOSSL
import StreamDiffCore

/// The first handler of a client's TLS connection. It verifies the server, and reports how the handshake ended.
///
/// In TLS 1.3 a client finishes its handshake before the server has checked the client's certificate. The outcome is
/// therefore known only with the server's first HTTP/2 frame.
///
/// With `--tls optional`, a caller falls back after an answer in cleartext, which an attacker can forge. It never falls
/// back after a failed verification.
final class TLSConnector: ChannelInboundHandler {
  typealias InboundIn = ByteBuffer

  let handshake: TLSHandshake
  private let timeout: Duration
  private let connection: ClientConnection
  private var timer: Scheduled<Void>?
  private var hasReceived = false
  private var isServerTrusted = false

  /// Adds the TLS handlers to the end of the pipeline. The caller adds `connection` after them.
  /// - Parameter host: the name or address that the server's certificate must have.
  init(
    on channel: any Channel, for connection: ClientConnection, host: String, credentials: TLSCredentials,
    timeout: Duration, isControl: Bool
  ) throws {
    let contexts = credentials.contexts
    handshake = TLSHandshake(credentials, contexts)
    self.timeout = timeout
    self.connection = connection
    let monitor = TLSPeerMonitor(credentials, contexts, peerIs: .server) { [self] event in
      switch event {
      case .accepted:
        isServerTrusted = true
        handshake.noteTrust()
      case .confirmed: finish(.established)
      case .refused(let reason):
        credentials.log.refused(.connection, "TLS with \(host) failed: \(reason)")
        if handshake.outcome == nil { connection.noteRefusedHandshake() }
        finish(.refused(TLSError(reason.description, isFromUntrustedPeer: !isServerTrusted)))
        // A failing handshake first sends its alert.
        channel.eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(1)) {
          connection.closeNow(reason.description)
        }
      }
    }
    let serverName = IPAddress(host.prefix { $0 != "%" }) == nil ? host : nil
    // The callback replaces swift-nio-ssl's verification, which does not say why it failed, and which accepts a
    // certificate for the address to which a name resolved in place of one for the name.
    let handler = try NIOSSLClientHandler(
      context: (isControl ? contexts.controlContext : nil) ?? contexts.context, serverHostname: serverName,
      customVerificationCallback: { [handshake] presented, result in
        do throws(TLSError) {
          monitor.chain = try contexts.authorities.verify(presented, host: host)
          handshake.serverCertificate = monitor.chain.first
          result.succeed(.certificateVerified)
        } catch {
          result.succeed(.failed)
          monitor.refuse(error)
        }
      })
    try channel.pipeline.syncOperations.addHandlers([self, handler, monitor])
  }

  deinit { handshake.finish(.broken("the TLS handshake did not start")) }

  private func finish(_ outcome: TLSHandshake.Outcome) {
    timer?.cancel()
    handshake.finish(outcome)
  }

  func handlerAdded(context: ChannelHandlerContext) { if context.channel.isActive { startTimer(context) } }

  func channelActive(context: ChannelHandlerContext) {
    startTimer(context)
    context.fireChannelActive()
  }

  private func startTimer(_ context: ChannelHandlerContext) {
    timer = context.eventLoop.assumeIsolated().scheduleTask(in: TimeAmount(timeout)) { [self] in
      finish(.broken("the TLS handshake took longer than \(TimeSpan(timeout))"))
      connection.closeNow("the TLS handshake timed out")
    }
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    // A short HTTP/2 frame begins with a zero byte, and no TLS record does.
    guard !exchange(&hasReceived, with: true), unwrapInboundIn(data).readableBytesView.first == 0 else {
      return context.fireChannelRead(data)
    }
    finish(.cleartext)
    connection.closeNow("the server does not use TLS")
  }

  func handlerRemoved(context: ChannelHandlerContext) {
    finish(.closed)
  }
}
