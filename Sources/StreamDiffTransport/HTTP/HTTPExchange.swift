import NIOCore
import NIOHTTP1
import NIOSSL
import StreamDiffCore

/// Reads one request, writes its response and closes the connection.
final class HTTPExchange: ChannelInboundHandler {
  typealias InboundIn = HTTPServerRequestPart
  typealias OutboundOut = HTTPServerResponsePart

  /// How long a client may take to send its request, and to read the response.
  private static let timeout = TimeAmount.seconds(10)
  /// Replaces `timeout` while connections are scarce, so that idle ones cannot keep probes out.
  private static let scarceTimeout = TimeAmount.milliseconds(500)

  private let connections: HTTPConnections
  private let tls: TLSCredentials?
  private let handler: HTTPServer.Handler
  private let gate: RequestGate
  private var head: HTTPRequestHead?
  private var isAnswering = false
  private var timer: Scheduled<Void>?

  init(among connections: HTTPConnections, tls: TLSCredentials?, handler: @escaping HTTPServer.Handler) {
    self.connections = connections
    self.tls = tls
    self.handler = handler
    gate = RequestGate(tls?.contexts)
  }

  func install(on channel: any Channel) throws {
    connections.count.update { $0 += 1 }
    channel.closeFuture.whenComplete { [connections] _ in connections.count.update { $0 -= 1 } }
    try channel.pipeline.syncOperations.addHandlers([
      gate, HTTPResponseEncoder(), ByteToMessageHandler(HTTPRequestDecoder()), self,
    ])
  }

  func handlerAdded(context: ChannelHandlerContext) { awaitClient(context, since: .now()) }
  func handlerRemoved(context: ChannelHandlerContext) { timer?.cancel() }

  private func awaitClient(_ context: ChannelHandlerContext, since start: NIODeadline) {
    timer?.cancel()
    timer = context.eventLoop.assumeIsolated().scheduleTask(in: Self.scarceTimeout) {
      if self.connections.areScarce || NIODeadline.now() - start >= Self.timeout {
        context.close(promise: nil)
      } else {
        self.awaitClient(context, since: start)
      }
    }
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    guard !isAnswering else { return }
    switch unwrapInboundIn(data) {
    case .head(let head): self.head = head
    case .body: break
    case .end: if let head { answer(head, context) }
    }
  }

  func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
    if event as? ChannelEvent == .inputClosed, !isAnswering { context.close(promise: nil) }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    guard !isAnswering else { return }
    guard error is HTTPParserError else { return context.close(promise: nil) }
    isAnswering = true
    send(HTTPResponse(400, "malformed request: this port serves HTTP/1.1\n"), context)
  }

  private func answer(_ head: HTTPRequestHead, _ context: ChannelHandlerContext) {
    isAnswering = true
    guard head.method == .GET || head.method == .HEAD else {
      var response = HTTPResponse(405, "this port is read-only: use GET or HEAD\n")
      response.headers.append(("Allow", "GET, HEAD"))
      return send(response, context)
    }
    timer?.cancel()
    let request = HTTPRequest(
      path: String(head.uri.prefix { $0 != "?" }), host: head.headers.first(name: "Host"),
      isEncrypted: gate.isEncrypted, rights: rights(context))
    let response = context.eventLoop.makeFutureWithTask { [handler] in await handler(request) }
    response.assumeIsolated().whenSuccess { if context.channel.isActive { self.send($0, context) } }
  }

  private func rights(_ context: ChannelHandlerContext) -> Rights {
    // A resumed session skips verification, so the dates are checked here.
    guard gate.isEncrypted, let tls, let contexts = gate.contexts,
      let der = try? context.pipeline.syncOperations.nioSSL_peerCertificate()?.toDERBytes(),
      let certificate = Certificate(der: der), certificate.timeProblem == nil
    else { return Rights() }
    return tls.caller(contexts.authorities.identity(of: certificate), key: certificate.keyID).rights
  }

  private func send(_ response: HTTPResponse, _ context: ChannelHandlerContext) {
    awaitClient(context, since: .now())
    var headers = HTTPHeaders(response.headers)
    headers.add(name: "Content-Length", value: "\(response.body.utf8.count)")
    headers.add(name: "Connection", value: "close")
    headers.add(name: "Cache-Control", value: "no-store")
    headers.add(name: "X-Content-Type-Options", value: "nosniff")
    let status = HTTPResponseStatus(statusCode: response.status)
    context.write(
      wrapOutboundOut(.head(HTTPResponseHead(version: .http1_1, status: status, headers: headers))),
      promise: nil)
    if head?.method != .HEAD {
      context.write(wrapOutboundOut(.body(.byteBuffer(ByteBuffer(string: response.body)))), promise: nil)
    }
    context.writeAndFlush(wrapOutboundOut(.end(nil))).assumeIsolated().whenComplete { _ in
      context.close(promise: nil)
    }
  }
}

/// The first handler of a connection. It starts TLS if the client does, and limits what the client may send.
private final class RequestGate: ChannelInboundHandler {
  typealias InboundIn = ByteBuffer

  /// For the handshake, the headers and any body together.
  private static let byteLimit = 128 << 10

  let contexts: TLSContexts?
  private(set) var isEncrypted = false
  private var received = 0

  init(_ contexts: TLSContexts?) { self.contexts = contexts }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    let bytes = unwrapInboundIn(data)
    if received == 0, bytes.readableBytesView.first == TLSAcceptor.handshakeRecord,
      let contexts, let tls = contexts.httpContext
    {
      isEncrypted = true
      do {
        try context.pipeline.syncOperations.addHandler(
          NIOSSLServerHandler(context: tls, trusting: contexts.authorities), position: .after(self))
      } catch {
        return context.close(promise: nil)
      }
    }
    received += bytes.readableBytes
    if received > Self.byteLimit { context.close(promise: nil) } else { context.fireChannelRead(data) }
  }
}
