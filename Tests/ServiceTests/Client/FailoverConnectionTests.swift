import NIOCore
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing
@testable import FilesSupport

@Suite struct FailoverConnectionTests {
  @Test("every operation finds the leader through a replica, also one that is not in the list")
  func leader() async throws {
    try await withServer { server, _ in
      let leader = ServerAddress(host: "127.0.0.1", port: server.port)
      let follower = try await FakeReplica.start { _ in .notLeader(leader: leader) }
      var maker = EntryMaker(seed: 7)
      let source = MapContent(maker.entries(200, valueBytes: 100...100))
      let options = { SenderOptions(keyspace: .default, kind: .plain) }
      let servers = [Self.nobody, follower.address]
      func expectResponse<R>(_ operation: (StreamDiffClient) async throws -> R) async throws -> R {
        let asked = follower.requests.value
        let client = try await StreamDiffClient.connect(servers)
        let result = try await operation(client)
        #expect(follower.requests.value == asked + 1)
        // From now on the client knows the leader.
        _ = try await client.status()
        #expect(follower.requests.value == asked + 1)
        await client.close()
        return result
      }
      _ = try await expectResponse { try await $0.push(source, options: options()) }
      _ = try await expectResponse { try await $0.put([1], [2], in: .default) }
      let entry = try await expectResponse { try await $0.get([1], in: .default) }
      #expect(entry.value == [2])
      _ = try await expectResponse { try await $0.delete([1], in: .default) }
      let sink = MapSink()
      _ = try await expectResponse {
        try await $0.pull(into: sink, options: ReceiverOptions(options().common))
      }
      #expect(sink.entries == source.entries)
      await follower.stop()
    }
  }

  @Test("a client asks again while no server leads")
  func election() async throws {
    try await withServer { server, _ in
      let leader = ServerAddress(host: "127.0.0.1", port: server.port)
      let replica = try await FakeReplica.start { request in
        request < 5 ? RPCError(.unavailable, "no leader") : .notLeader(leader: leader)
      }
      let client = try await StreamDiffClient.connect([replica.address])
      _ = try await client.put([1], [2], in: .default)
      #expect(replica.requests.value == 6)
      await client.close()
      await replica.stop()
    }
  }

  @Test("a refused write is sent again, unless the server says that waiting does not help")
  func pushback() async throws {
    try await withServer { server, _ in
      let leader = ServerAddress(host: "127.0.0.1", port: server.port)
      let replica = try await FakeReplica.start { request in
        request < 2 ? Self.exhausted("busy", RPCError.notApplied) : .notLeader(leader: leader)
      }
      let client = try await StreamDiffClient.connect([replica.address])
      _ = try await client.put([1], [2], in: .default)
      #expect(replica.requests.value == 3)
      await client.close()
      await replica.stop()

      let full = try await FakeReplica.start { _ in
        Self.exhausted("full", Metadata(fields: RPCError.notApplied.fields + [RPCError.noRetry]))
      }
      let other = try await StreamDiffClient.connect([full.address])
      await #expect(throws: ClientFailure(.refused, "full")) { try await other.put([1], [2], in: .default) }
      #expect(full.requests.value == 1)
      await other.close()
      await full.stop()
    }
  }

  private static func exhausted(_ message: String, _ trailers: Metadata) -> RPCError {
    .status(GRPCStatus(.resourceExhausted, message), trailers: trailers)
  }

  @Test("a write whose response was lost keeps its session and ordinal on the way to the leader")
  func exactlyOnce() async throws {
    try await withServer { server, direct in
      let leader = ServerAddress(host: "127.0.0.1", port: server.port)
      // The old leader makes the write, and is gone before it can say so.
      let old = try await FakeReplica.start { _, request in
        _ = try await direct.unary("/streamdiff.v1.KeyValue/Put", request)
        return RPCError(.unavailable, "lost")
      }
      let follower = try await FakeReplica.start { _ in .notLeader(leader: leader) }
      let client = try await StreamDiffClient.connect([old.address, follower.address])
      _ = try await client.put([1], [2], in: .default)
      let status = try await direct.status()
      #expect(status["operations_applied"] == 1 && status["operations_skipped"] == 1)
      #expect(old.requests.value == 1 && follower.requests.value == 1)
      await client.close()
      await old.stop()
      await follower.stop()
    }
  }

  @Test("a push goes on in its session on the server that leads next")
  func session() async throws {
    try await withServer { server, direct in
      let leader = ServerAddress(host: "127.0.0.1", port: server.port)
      let proxy = try await DelayingProxy.start(to: server.port, delay: .zero)
      let follower = try await FakeReplica.start { _ in .notLeader(leader: leader) }
      let client = try await StreamDiffClient.connect([
        ServerAddress(host: "127.0.0.1", port: proxy.port), follower.address,
      ])
      var maker = EntryMaker(seed: 8)
      let source = MapContent(maker.entries(300, valueBytes: 1000...1000))
      var settings = AdaptationSettings()
      settings.rateMax = ByteRate(bytesPerSecond: 20 << 10)
      var options = SenderOptions(keyspace: .default, kind: .plain)
      options.tuning = SessionTuning(settings)
      let session = options.session
      let push = Task { [options] in try await client.push(source, options: options) }
      try await eventually("operations are acknowledged") { options.resumeState.progress > 0 }
      try await proxy.close()
      options.tuning.change(to: AdaptationSettings())
      _ = try await push.value
      #expect(options.session == session && follower.requests.value == 1)
      let status = try await direct.status()
      #expect(status["operations_applied"] == 300 && status["operations_conflicting"] == 0)
      await client.close()
      await follower.stop()
    }
  }

  @Test("replicas that name each other are asked once a round; that is no refusal")
  func circle() async throws {
    let (first, second) = (Shared<ServerAddress?>(nil), Shared<ServerAddress?>(nil))
    let named = { (address: Shared<ServerAddress?>) in
      { @Sendable (_: Int) in address.value.map { .notLeader(leader: $0) } ?? RPCError(.internal, "") }
    }
    let (a, b) = (try await FakeReplica.start(named(second)), try await FakeReplica.start(named(first)))
    first.change { $0 = a.address }
    second.change { $0 = b.address }
    let client = try await StreamDiffClient.connect([a.address], isPatient: false)
    let failure = await expectFailure(ClientFailure.self) { try await client.put([1], [2], in: .default) }
    #expect(failure?.kind == .unreachable)
    #expect(a.requests.value == 1 && b.requests.value == 1)
    await client.close()
    await a.stop()
    await b.stop()
  }

  @Test(
    "FAILED_PRECONDITION without a leader is a refusal, and so is a leader beyond this machine without encryption"
  )
  func refusals() async throws {
    let far = ServerAddress(host: "192.0.2.1", port: 7400)
    // For such a leader, each operation also asks for a relay, in this round and in the next.
    for (error, requests) in [
      (RPCError(.failedPrecondition, "another kind"), 2), (.notLeader(leader: far), 6),
    ] {
      let replica = try await FakeReplica.start { _ in error }
      let client = try await StreamDiffClient.connect([replica.address, Self.nobody])
      for operation in ["put", "get"] {
        let failure = await expectFailure(ClientFailure.self) {
          if operation == "put" {
            _ = try await client.put([1], [2], in: .default)
          } else {
            _ = try await client.get([1], in: .default)
          }
        }
        #expect(failure?.kind == .refused)
      }
      #expect(replica.requests.value == requests)
      await client.close()
      await replica.stop()
    }
  }

  @Test("a list of which no server can be reached fails at once, and names every address")
  func allUnreachable() async throws {
    let servers = [Self.nobody, ServerAddress(host: "127.0.0.1", port: 2)]
    let failure = await expectFailure(ClientFailure.self) { try await StreamDiffClient.connect(servers) }
    #expect(failure?.kind == .unreachable)
    for server in servers { #expect(failure?.detail.contains("\(server)") == true) }
  }

  /// An address where nobody listens: no test binds a port that low.
  private static let nobody = ServerAddress(host: "127.0.0.1", port: 1)
}

extension RPCError {
  /// The response of a replica that does not lead its group.
  fileprivate static func notLeader(leader: ServerAddress) -> RPCError {
    .status(
      GRPCStatus(.failedPrecondition, "this replica is not the leader"),
      trailers: Metadata(fields: [HeaderField("streamdiff-leader", "\(leader)")]))
  }
}

/// A replica that fails every call.
private struct FakeReplica {
  let server: RPCServer
  /// Number of calls so far.
  let requests: Shared<Int>

  var address: ServerAddress { ServerAddress(host: "127.0.0.1", port: server.port) }

  /// - Parameter error: gets the number of the call, from 0.
  static func start(_ error: @escaping @Sendable (Int) -> RPCError) async throws -> FakeReplica {
    try await start { number, _ in error(number) }
  }

  /// - Parameter error: gets the number of the call, from 0, and its first message.
  static func start(
    _ error: @escaping @Sendable (Int, ByteBuffer) async throws -> RPCError
  ) async throws -> FakeReplica {
    let requests = Shared(0)
    let handler = RPCHandler.stream { stream in
      let request = try await stream.next()
      let number = requests.value
      requests.change { $0 += 1 }
      throw try await error(number, request ?? ByteBuffer())
    }
    let methods = ["KeyValue/Put", "KeyValue/Get", "KeyValue/Delete", "StreamDiff/Sync", "Group/Status"]
    let router = RPCRouter(
      Dictionary(uniqueKeysWithValues: methods.map { ("/streamdiff.v1.\($0)", handler) }))
    return FakeReplica(
      server: try await RPCServer.bind(host: "127.0.0.1", port: 0, router: router), requests: requests)
  }

  func stop() async { await server.drain(grace: .zero) }
}
