import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Reads the pieces of a file in order from one `Files/Read` call, so that they do not take a round trip each.
///
/// It reports no errors. Where it has no piece, the caller gets that piece by its key, which finds another member or the cause.
struct PieceStream {
  /// After so many calls in a row without a piece, the server lacks the method or has another content.
  private static let mostFailures: Int = 3

  private let client: StreamDiffClient
  /// Its offset is that of the next piece.
  private var request: ReadRequest
  private var stream: ClientStream?
  private var buffered: ArraySlice<UInt8> = []
  private var failures: Int = 0

  init(_ path: [UInt8], in keyspace: KeyspaceName, from client: StreamDiffClient) {
    self.client = client
    request = ReadRequest(keyspace: keyspace.description, path: path)
    request.isLocal = client.readsLocally
  }

  /// - Returns: the next piece, which has the digest of `piece`; `nil` if the call did not deliver that.
  mutating func next(_ piece: DirectoryRecord.Item) async -> [UInt8]? {
    defer { request.offset += UInt64(piece.length) }
    guard failures < Self.mostFailures else { return nil }
    guard let bytes = try? await take(piece.length), SHA256.digest(bytes) == piece.digest else {
      failures += 1
      close()
      return nil
    }
    failures = 0
    return bytes
  }

  mutating func close() {
    stream.take()?.cancel()
    buffered = []
  }

  private mutating func take(_ count: Int) async throws -> [UInt8]? {
    while buffered.count < count {
      let data = if let stream { try await Self.nextData(of: stream) } else { try await open() }
      guard let data else { return nil }
      buffered = (Array(buffered) + data)[...]
    }
    defer { buffered.removeFirst(count) }
    return Array(buffered.prefix(count))
  }

  /// - Returns: the data of the first response. Until then, another member can take over.
  private mutating func open() async throws -> [UInt8]? {
    let message = request.encode()
    let (call, first) = try await client.reads.routed().run(isPatient: false) { rpc in
      let call = try await rpc.open(StreamDiffClient.path("Files/Read"))
      // If the call has already ended, `next` throws the reason.
      try? await call.sendLast(message)
      return (call, try await Self.nextData(of: call))
    }
    stream = call
    return first
  }

  private static func nextData(of call: ClientStream) async throws -> [UInt8]? {
    try await IdleTimeout.run(on: call) { try await call.next() }.map { try ReadResponse(decoding: $0).data }
  }
}
