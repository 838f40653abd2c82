import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Synchronization
import Testing
@testable import FilesSupport

/// Sessions with a server: resumed, superseded, expired.
@Suite struct SessionServiceTests {
  private static let path = "/streamdiff.v1.StreamDiff/Sync"
  /// The server opens a session when it records its epoch.
  private static let epochSessions: UInt64 = 1
  private static let settings = ChunkSettings(bytes: 64, encoding: ChunkEncoding(codec: .zstd, level: 1))

  /// A sender that sends operations without a comparison, message by message.
  private struct Sender: ~Copyable {
    let stream: ClientStream
    let hello: Hello
    var writer: ChunkWriter

    static func connect(
      _ client: RPCClient, _ id: SessionID, resumes: Bool = false, lastSequence: UInt64 = 0
    ) async throws -> Sender {
      let stream = try await client.open(SessionServiceTests.path)
      var hello = Hello(role: .sender, keyspace: .default)
      (hello.session, hello.kind, hello.resumes) = (id, .plain, resumes)
      try await stream.send(SyncMessage.hello(hello).encode())
      guard let first = try await stream.next(), case .hello(let answer) = try SyncMessage(decoding: first)
      else { throw SyncLocalError(.endedEarly, "no hello") }
      return Sender(
        stream: stream, hello: answer,
        writer: ChunkWriter(firstOrdinal: answer.lastOrdinal + 1, lastSequence: lastSequence))
    }

    /// Puts keys that must be absent, and waits until they are acknowledged.
    mutating func put(_ keys: ClosedRange<UInt8>, ending: Bool = false) async throws -> SyncMessage {
      for key in keys { try writer.append(put: [key], expecting: .absent, value: [key]) }
      while let chunk = try writer.nextChunk(
        settings: SessionServiceTests.settings, flush: true, ending: ending)
      {
        try await stream.send(SyncMessage.chunk(chunk).encode())
        if chunk.isLast { break }
      }
      while let bytes = try await stream.next() {
        let message = try SyncMessage(decoding: bytes)
        switch message {
        case .ack(let ack) where !ending && ack.ordinal == writer.lastOrdinal: return message
        case .sealResult: return message
        default: continue
        }
      }
      throw SyncLocalError(.endedEarly, "the stream ended")
    }
  }

  private static func end(of body: () async throws -> Void) async -> (GRPCStatusCode?, String?) {
    do {
      try await body()
      return (nil, nil)
    } catch let error as RPCError {
      return (error.status.code, error.trailers["streamdiff-session"])
    } catch {
      return (.unknown, "\(error)")
    }
  }

  @Test("a session continues over a second connection after the last operation that its receiver has")
  func resume() async throws {
    try await withServer { server, client in
      let id = SessionID.random()
      var first = try await Sender.connect(client, id)
      #expect(first.hello.lastOrdinal == .zero)
      _ = try await first.put(1...9)
      first.stream.cancel()

      let sequence = first.writer.lastSequence
      var second = try await Sender.connect(client, id, resumes: true, lastSequence: sequence)
      #expect(second.hello.lastOrdinal == Ordinal(9))
      guard case .sealResult(let sealed) = try await second.put(10...12, ending: true) else { return }
      #expect(sealed.entries == 12 && sealed.conflicts == 0)
      #expect(second.writer.lastSequence > sequence)
      second.stream.halfClose()
      #expect(try await second.stream.next() == nil)
      let status = try await client.status()
      #expect(status["operations_applied"] == 12 && status["sessions_remembered"] == Self.epochSessions + 1)
    }
  }

  @Test("conflicts are counted over all connections of a session")
  func conflicts() async throws {
    try await withServer { _, client in
      _ = try await client.call("KeyValue/Put", PutRequest(key: [2], value: [0]), as: PutResponse.self)
      let id = SessionID.random()
      var first = try await Sender.connect(client, id)
      guard case .ack(let ack) = try await first.put(1...3) else { return }
      #expect(ack.conflicts == 1)
      first.stream.cancel()
      var second = try await Sender.connect(client, id, resumes: true)
      guard case .sealResult(let sealed) = try await second.put(4...5, ending: true) else { return }
      #expect(sealed.conflicts == 1 && sealed.entries == 5)
    }
  }

  @Test("a newer connection of a session ends the older one with the reason")
  func superseded() async throws {
    try await withServer { _, client in
      let id = SessionID.random()
      var older = try await Sender.connect(client, id)
      _ = try await older.put(1...2)
      var newer = try await Sender.connect(client, id, resumes: true)
      let stream = older.stream
      let end = await Self.end { while try await stream.next() != nil {} }
      #expect(end == (.aborted, "superseded"))
      _ = try await newer.put(3...4)
      #expect(try await client.status()["operations_applied"] == 4)
    }
  }

  @Test("a session that has begun is refused by a receiver that does not know it")
  func unknown() async throws {
    try await withServer { _, client in
      let end = await Self.end { _ = try await Sender.connect(client, .random(), resumes: true) }
      let status = try await client.status()
      #expect(end == (.aborted, "expired"))
      #expect(status["sessions_remembered"] == Self.epochSessions)
    }
  }

  @Test("a comparison begins no session, nor does a push of equal content")
  func noSession() async throws {
    try await withServer { _, client in
      let pool = ReadPool(threads: 1, queued: 8)
      let sync = SyncClient(client, pool: pool)
      let content = MapContent([[1]: [1]])
      var options = SenderOptions(keyspace: .default, kind: .plain)
      _ = try await sync.compare(content, Comparison(options.common))
      #expect(try await client.status()["sessions_remembered"] == Self.epochSessions)
      _ = try await sync.push(content, options: options)
      options.session = .random()
      _ = try await sync.push(content, options: options)
      #expect(try await client.status()["sessions_remembered"] == Self.epochSessions + 1)
    }
  }

  // MARK: Unary calls

  private static func put(
    _ client: RPCClient, _ id: SessionID?, _ ordinal: UInt64, _ value: UInt8,
    expecting expectation: StreamDiffCore.Expectation = .any
  ) async throws -> LogIndex {
    let request = PutRequest(
      key: [7], value: [value], expectation: expectation, session: id, ordinal: Ordinal(ordinal))
    return try await client.call("KeyValue/Put", request, as: PutResponse.self).index
  }

  @Test("a repeated ordinal gets the same response, and is not applied again")
  func replay() async throws {
    try await withServer { _, client in
      let id = SessionID.random()
      let first = try await Self.put(client, id, 1, 1)
      #expect(try await Self.put(client, id, 1, 1) == first)
      let conflict = await Self.end { _ = try await Self.put(client, id, 2, 2, expecting: .absent) }
      #expect(conflict == (.aborted, nil))
      // Another write in between makes the expectation hold: the response stays the same.
      _ = try await client.call("KeyValue/Delete", DeleteRequest(key: [7]), as: DeleteResponse.self)
      let again = await Self.end { _ = try await Self.put(client, id, 2, 2, expecting: .absent) }
      #expect(again == (.aborted, nil))
      let gap = await Self.end { _ = try await Self.put(client, id, 4, 4) }
      #expect(gap == (.aborted, "superseded"))
      _ = try await Self.put(client, id, 3, 3)
      #expect(try await client.call("KeyValue/Get", GetRequest(key: [7]), as: GetResponse.self).value == [3])
      let status = try await client.status()
      #expect(status["operations_skipped"] == 2 && status["operations_conflicting"] == 1)
      let late = await Self.end { _ = try await Self.put(client, .random(), 2, 2) }
      #expect(late == (.aborted, "expired"))
    }
  }

  @Test("a session without an ordinal, and the reverse, are invalid")
  func incomplete() async throws {
    try await withServer { _, client in
      await expectStatus(.invalidArgument) { try await Self.put(client, .random(), 0, 1) }
      await expectStatus(.invalidArgument) { try await Self.put(client, nil, 1, 1) }
    }
  }

  @Test("an unused session expires, and a later write in it is refused as expired")
  func expiry() async throws {
    try await withServer {
      $0.replica.sessions = SessionExpiryPolicy(lifetime: .milliseconds(200), remembered: .milliseconds(200))
    } _: {
      _, client in
      let id = SessionID.random()
      _ = try await Self.put(client, id, 1, 1)
      try await eventually("a session that is forgotten") {
        try await client.status()["sessions_forgotten"] == Self.epochSessions + 1
      }
      let end = await Self.end { _ = try await Self.put(client, id, 2, 2) }
      #expect(end == (.aborted, "expired"))
      let status = try await client.status()
      #expect(status["sessions_remembered"] == 0 && status["sessions_refused_expired"] == 1)
    }
  }
}
