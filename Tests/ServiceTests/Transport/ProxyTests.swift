import NIOCore
import NIOPosix
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing
@testable import FilesSupport

/// Checks how a client takes responses that come from something in front of the server.
@Suite struct ProxyTests {
  typealias Step = RawServer.Step

  enum Expected { case lost, unreachable, refused, status(GRPCStatusCode) }

  @Test(
    "a call that ends without a grpc-status is lost, or refused where that will not change",
    arguments: [
      ([.reset(.internalError)], .lost), ([.reset(.cancel)], .lost), ([.reset(.noError)], .lost),
      ([.reset(.refusedStream)], .unreachable),
      ([.ok, .message(text("half")), .reset(.internalError)], .lost),
      ([.ok, .end(nil)], .lost), ([.ok, .message(text("all")), .end(nil)], .lost),
      ([.ok, .message(text("all")), .end([HeaderField("x", "y")])], .lost),
      ([.http("502")], .lost), ([.http("503")], .lost), ([.http("504")], .lost),
      ([.http("413")], .refused), ([.http("404")], .refused), ([.http("200")], .refused),
      ([.ok, .end(GRPCResponse.trailers(GRPCStatus(.unavailable, "x")))], .status(.unavailable)),
      ([.only(GRPCResponse.trailersOnly(GRPCStatus(.cancelled, "x")))], .status(.cancelled)),
      (
        [.ok, .message(text("all")), .end([HeaderField("x", String(repeating: "y", count: 17 << 10))])],
        .status(.resourceExhausted)
      ),
    ] as [([Step], Expected)])
  func ending(steps: [Step], expected: Expected) async throws {
    let server = try await RawServer.start { _ in steps }
    let client = try await RPCClient.connect(host: "127.0.0.1", port: server.port)
    let found = await failure { _ = try await client.unary("/a.B/C", text("question")) }
    switch (found, expected) {
    case (.lost, .lost), (.unreachable, .unreachable), (.refused, .refused): break
    case (.status(let status, _), .status(let code)): #expect(status.code == code)
    default: Issue.record("\(found as Any)")
    }
    // The connection goes on.
    _ = await failure { _ = try await client.unary("/a.B/C", text("again")) }
    #expect(server.requests.value == [text("question"), text("again")])
    await client.close()
    await server.close()
  }

  @Test("messages that arrived before a stream was lost are still received")
  func messagesBeforeLoss() async throws {
    let server = try await RawServer.start { number in
      let end = number == 0 ? Step.reset(.internalError) : .end(GRPCResponse.trailers(.ok))
      return [.ok, .message(text("first")), .message(text("second")), end]
    }
    let client = try await RPCClient.connect(host: "127.0.0.1", port: server.port)
    let (lost, next) = (try await client.open("/a.B/C"), try await client.open("/a.B/C"))
    for call in [lost, next] {
      try await call.send(text("question"))
      call.halfClose()
    }
    // Its response comes after the reset.
    while try await next.next() != nil {}
    #expect(try await lost.next() == text("first"))
    #expect(try await lost.next() == text("second"))
    let found = await failure { _ = try await lost.next() }
    #expect(found?.isLost == true)
    await client.close()
    await server.close()
  }

  static func connect(_ server: RawServer) async throws -> StreamDiffClient {
    try await StreamDiffClient.connect([ServerAddress(host: "127.0.0.1", port: server.port)])
  }

  @Test(
    "a write whose response is lost is sent again in its session, and a read is repeated",
    arguments: [[.reset(.internalError)], [.http("502")], [.ok, .end(nil)]] as [[Step]])
  func unary(lost: [Step]) async throws {
    let server = try await RawServer.start { number in
      switch number {
      case 0, 2: lost
      case 1: [.ok, .message(PutResponse(index: LogIndex(7)).encode()), .end(GRPCResponse.trailers(.ok))]
      default:
        [
          .ok, .message(GetResponse(value: [5], index: LogIndex(8), kind: .plain).encode()),
          .end(GRPCResponse.trailers(.ok)),
        ]
      }
    }
    let client = try await Self.connect(server)
    let index = try await client.put([1], [2], in: .default)
    let entry = try await client.get([1], in: .default)
    #expect(index == LogIndex(7) && entry.value == [5])
    let requests = server.requests.value
    #expect(requests.count == 4 && requests[0] == requests[1] && requests[2] == requests[3])
    await client.close()
    await server.close()
  }

  @Test(
    "a port that speaks another protocol is refused, and the protocol named",
    arguments: [
      (Array("HTTP/1.1 400 Bad Request\r\n\r\n".utf8), "HTTP/1"), ([0x15, 3, 1, 0, 2, 2, 70], "TLS"),
    ])
  func otherProtocol(bytes: [UInt8], name: String) async throws {
    let listener = try await ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
      .childChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.pipeline.syncOperations.addHandler(Greeter(bytes))
        }
      }
      .bind(host: "127.0.0.1", port: 0).get()
    let port = try #require(listener.localAddress?.port)
    let client = try await RPCClient.connect(host: "127.0.0.1", port: port)
    // Whether the call began before or after.
    for _ in 0..<2 {
      let found = await failure { _ = try await client.unary("/a.B/C", text("question")) }
      guard case .refused(let status) = found else {
        Issue.record("\(found as Any)")
        return
      }
      #expect(status.message.contains("speaks \(name),"))
    }
    await client.close()
    try await listener.close()
  }

  /// Sends the same bytes on every connection.
  private final class Greeter: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer
    private let greeting: [UInt8]

    init(_ greeting: [UInt8]) { self.greeting = greeting }

    func channelActive(context: ChannelHandlerContext) {
      context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: greeting)), promise: nil)
    }
  }

  @Test("a refusal by a proxy is reported at once, with what to do about it")
  func refused() async throws {
    let server = try await RawServer.start { _ in [.http("413")] }
    let client = try await Self.connect(server)
    func expectRefusal(_ body: () async throws -> Void) async {
      let found = await expectFailure(ClientFailure.self, body)
      #expect(found?.kind == .refused && found?.detail.contains("client_max_body_size") == true)
    }
    await expectRefusal { _ = try await client.put([1], [2], in: .default) }
    await expectRefusal { _ = try await client.get([1], in: .default) }
    #expect(server.requests.value.count == 2)
    await client.close()
    await server.close()
  }
}
