import NIOCore
import NIOPosix
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Synchronization
import Testing

/// A server on a free port and a client of it; both are gone when it returns.
func withRPC(
  _ methods: [String: RPCHandler], limits: RPCLimits = RPCLimits(), clientLimits: RPCLimits = RPCLimits(),
  _ body: (RPCServer, RPCClient) async throws -> Void
) async throws {
  let server = try await RPCServer.bind(
    host: "127.0.0.1", port: 0, router: RPCRouter(methods), limits: limits)
  let client = try await RPCClient.connect(host: server.host, port: server.port, limits: clientLimits)
  let result: Result<Void, any Error>
  do {
    result = .success(try await body(server, client))
  } catch {
    result = .failure(error)
  }
  await client.close()
  await server.drain(grace: .zero)
  return try result.get()
}

/// The error with which `body` fails.
func failure(_ body: () async throws -> Void) async -> RPCError? {
  do {
    try await body()
    return nil
  } catch let error as RPCError {
    return error
  } catch {
    Issue.record("\(error) is no RPCError")
    return nil
  }
}

/// The status that `body` ends with.
func status(_ body: () async throws -> Void) async -> GRPCStatus? { await failure(body)?.status }

extension RPCError {
  var isUnreachable: Bool { if case .unreachable = self { true } else { false } }
  var isLost: Bool { if case .lost = self { true } else { false } }
}

func text(_ string: String) -> ByteBuffer { ByteBuffer(string: string) }

/// Deterministic bytes that differ from offset to offset.
func pattern(_ count: Int, seed: Int = 0) -> ByteBuffer {
  var buffer = ByteBuffer()
  let start = seed & 255
  while buffer.readableBytes < start + count { buffer.writeImmutableBuffer(patternPeriod) }
  return buffer.getSlice(at: start, length: count)!
}

/// The pattern repeats after 256 bytes. Copying them is fast without optimization too.
private let patternPeriod = ByteBuffer(bytes: (0..<256).map { UInt8(truncatingIfNeeded: $0 * 3) })

/// Lets one task wait until another has reached a point.
final class Signal: Sendable {
  private let stream: AsyncStream<Void>
  private let continuation: AsyncStream<Void>.Continuation

  init() { (stream, continuation) = AsyncStream.makeStream() }

  func give() { continuation.yield() }

  func wait() async {
    for await _ in stream { return }
  }
}

// The compiler (6.3.1) does not accept every `try await` within `#expect`, and gives closures there names that others
// in the function have too. So whatever takes a closure is a function, with the `#expect` inside.

func expect(_ response: ByteBuffer?, is expected: ByteBuffer, at location: SourceLocation = #_sourceLocation)
{
  #expect(response == expected, sourceLocation: location)
}

func expect(
  _ code: GRPCStatusCode, at location: SourceLocation = #_sourceLocation, _ body: () async throws -> Void
) async {
  let found = await status(body)
  #expect(found?.code == code, "\(found as Any)", sourceLocation: location)
}

func expect(
  _ expected: GRPCStatus, at location: SourceLocation = #_sourceLocation, _ body: () async throws -> Void
) async {
  let found = await status(body)
  #expect(found == expected, sourceLocation: location)
}

func expectUnreachable(at location: SourceLocation = #_sourceLocation, _ body: () async throws -> Void) async
{
  let found = await failure(body)
  #expect(found?.isUnreachable == true, "\(found as Any)", sourceLocation: location)
}

/// A value that tasks share.
final class Shared<Value: Sendable>: Sendable {
  private let mutex: Mutex<Value>

  init(_ value: Value) { mutex = Mutex(value) }

  var value: Value { mutex.withLock { $0 } }

  func change(_ body: (inout Value) -> Void) { mutex.withLock { body(&$0) } }
}
