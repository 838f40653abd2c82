import NIOCore
import NIOHTTP1
import StreamDiffCore

/// Asks an HTTP proxy for a tunnel (RFC 9110 §9.3.6). A StreamDiff server sends nothing before its client has, so no byte of the
/// tunnel can arrive together with the proxy's answer.
final class ProxyTunnel: ChannelInboundHandler, RemovableChannelHandler {
  typealias InboundIn = HTTPClientResponsePart

  /// It never quotes the proxy's text, which may repeat the request's credentials.
  private struct Failure: Error, CustomStringConvertible { let description: String }

  private var promise: EventLoopPromise<Void>?

  private init(_ promise: EventLoopPromise<Void>) { self.promise = promise }

  /// Leaves the pipeline empty, or closes the channel.
  static func open(to authority: String, on channel: any Channel, of proxy: HTTPProxy, timeout: Duration)
    async throws
  {
    let loop = channel.eventLoop
    let opened = loop.flatSubmit {
      let answer = loop.makePromise(of: Void.self)
      let tunnel = ProxyTunnel(answer)
      let handlers: [any RemovableChannelHandler] = [
        HTTPRequestEncoder(), ByteToMessageHandler(HTTPResponseDecoder()), tunnel,
      ]
      var head = HTTPRequestHead(
        version: .http1_1, method: .CONNECT, uri: authority, headers: ["Host": authority])
      if let authorization = proxy.authorization {
        head.headers.add(name: "Proxy-Authorization", value: authorization)
      }
      do {
        try channel.pipeline.syncOperations.addHandlers(handlers)
        channel.write(HTTPClientRequestPart.head(head), promise: nil)
        channel.writeAndFlush(HTTPClientRequestPart.end(nil), promise: nil)
      } catch {
        tunnel.fail("it has closed the connection")
      }
      let timer = loop.assumeIsolated().scheduleTask(in: TimeAmount(timeout)) {
        tunnel.fail("it has not answered within \(TimeSpan(timeout))")
      }
      answer.futureResult.whenComplete { _ in timer.cancel() }
      return answer.futureResult.assumeIsolated().flatMap {
        EventLoopFuture.andAllSucceed(
          handlers.map { channel.pipeline.syncOperations.removeHandler($0) }, on: loop)
      }.nonisolated()
    }
    opened.whenFailure { _ in channel.close(promise: nil) }
    try await opened.get()
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    guard case .head(let head) = unwrapInboundIn(data) else { return }
    switch head.status.code {
    case 200..<300: promise.take()?.succeed()
    case 401, 407: fail("it answers HTTP \(head.status.code); check the user and the password in https_proxy")
    case 403: fail("it answers HTTP 403; allow CONNECT to this host and port")
    case let code: fail("it answers HTTP \(code)")
    }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    fail("it has sent no valid HTTP response")
  }

  func handlerRemoved(context: ChannelHandlerContext) { fail("it has closed the connection") }

  private func fail(_ reason: String) { promise.take()?.fail(Failure(description: reason)) }
}
