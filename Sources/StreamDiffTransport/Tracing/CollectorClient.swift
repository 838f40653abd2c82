import NIOCore
import NIOHTTP1
import StreamDiffCore
import StreamDiffWire

/// Sends batches of spans to an OTLP collector, each on a new connection.
struct CollectorClient: Sendable {
  private static let method = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
  private static let maximumResponseBytes = 64 << 10

  let settings: TracingSettings
  private let tls: ForeignTLS?

  init(_ settings: TracingSettings) throws {
    self.settings = settings
    tls =
      try settings.endpoint.usesTLS
      ? ForeignTLS(
        ca: settings.caFile, certificate: settings.certificateFile, key: settings.keyFile,
        usesHTTP2: settings.usesGRPC) : nil
  }

  /// - Returns: how many of the spans the collector rejected.
  func export(_ spans: [SpanRecord], resource: [String: SpanValue]) async throws(ExportFailure) -> Int {
    let request = OTLP.request(spans, resource: resource)
    do {
      let response = try await settings.usesGRPC ? call(request) : post(request)
      // Some receivers acknowledge with JSON or plain text.
      return (try? OTLP.rejectedSpans(in: response)) ?? 0
    } catch {
      throw failure(for: error)
    }
  }

  private func failure(for error: any Error) -> ExportFailure {
    if let failure = error as? ExportFailure { return failure }
    switch error as? RPCError {
    case .refused(let status): return ExportFailure(.permanent, "\(status)")
    case .status(let status, let trailers):
      let delay = OTLP.retryDelay(in: trailers)
      let isTemporary =
        switch status.code {
        case .cancelled, .deadlineExceeded, .aborted, .outOfRange, .unavailable, .dataLoss: true
        case .resourceExhausted: delay != nil
        default: false
        }
      return ExportFailure(isTemporary ? .temporary(delay: delay) : .permanent, "\(status)")
    case .unreachable, .lost, nil:
      // After a failed handshake, the error only says that the connection closed.
      let refusal = tls?.refusal.map { "TLS: \($0) (a cleartext endpoint begins with http://)" }
      return ExportFailure(.unanswered, refusal ?? "\(error)")
    }
  }

  private func call(_ request: ByteBuffer) async throws -> ByteBuffer {
    let client = try await RPCClient.connect(
      host: settings.endpoint.host, port: settings.endpoint.port, foreign: tls, limits: RPCLimits(),
      connectTimeout: settings.timeout)
    defer { withExtendedLifetime(client) {} }
    let metadata = Metadata(fields: settings.headers.map { HeaderField($0.key, $0.value) })
    return try await client.unary(Self.method, request, metadata: metadata, timeout: settings.timeout)
  }

  private func post(_ request: ByteBuffer) async throws -> ByteBuffer {
    var headers = HTTPHeaders(settings.headers.map { ($0.key, $0.value) })
    headers.replaceOrAdd(name: "host", value: settings.endpoint.authority)
    headers.replaceOrAdd(name: "content-type", value: "application/x-protobuf")
    headers.replaceOrAdd(name: "content-length", value: "\(request.readableBytes)")
    headers.replaceOrAdd(name: "connection", value: "close")
    let head = HTTPRequestHead(
      version: .http1_1, method: .POST, uri: settings.endpoint.path, headers: headers)

    let (channel, answer) = try await ForeignSocket.connect(
      host: settings.endpoint.host, port: settings.endpoint.port, tls: tls, timeout: settings.timeout
    ) { channel in
      let pipeline = channel.pipeline.syncOperations
      try pipeline.addHTTPClientHandlers()
      try pipeline.addHandler(NIOHTTPClientResponseAggregator(maxContentLength: Self.maximumResponseBytes))
      let answer = channel.eventLoop.makePromise(of: NIOHTTPClientResponseFull.self)
      try pipeline.addHandler(ResponseReader(answer))
      return (channel, answer)
    }
    defer { channel.close(promise: nil) }
    let timer = channel.eventLoop.scheduleTask(in: TimeAmount(settings.timeout)) {
      answer.fail(GRPCStatus(.deadlineExceeded, "no response in time"))
    }
    defer { timer.cancel() }
    channel.write(HTTPClientRequestPart.head(head), promise: nil)
    channel.write(HTTPClientRequestPart.body(.byteBuffer(request)), promise: nil)
    channel.writeAndFlush(HTTPClientRequestPart.end(nil), promise: nil)
    let response = try await answer.futureResult.get()
    guard (200..<300).contains(response.head.status.code) else {
      throw ExportFailure(
        httpStatus: response.head.status.code, retryAfter: response.head.headers.first(name: "retry-after"))
    }
    return response.body ?? ByteBuffer()
  }
}

private final class ResponseReader: ChannelInboundHandler {
  typealias InboundIn = NIOHTTPClientResponseFull

  private let response: EventLoopPromise<NIOHTTPClientResponseFull>

  init(_ response: EventLoopPromise<NIOHTTPClientResponseFull>) { self.response = response }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) { response.succeed(unwrapInboundIn(data)) }
  func errorCaught(context: ChannelHandlerContext, error: any Error) { response.fail(error) }
  func handlerRemoved(context: ChannelHandlerContext) {
    response.fail(RPCError.lost("closed without a response"))
  }
}
