import NIOCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing

@Suite struct StandardServicesTests {
  static func check(_ client: RPCClient, _ service: String) async throws -> HealthCheckResponse.ServingStatus
  {
    let response = try await client.unary(
      "/grpc.health.v1.Health/Check", HealthCheckRequest(service: service).encode())
    return try HealthCheckResponse(decoding: response).status
  }

  static func expectHealth(
    _ expected: HealthCheckResponse.ServingStatus, of service: String, _ client: RPCClient,
    at location: SourceLocation = #_sourceLocation
  ) async throws {
    let found = try await check(client, service)
    #expect(found == expected, sourceLocation: location)
  }

  static func withServices(_ body: (HealthService, RPCClient) async throws -> Void) async throws {
    try await withServices { health, client, _ in try await body(health, client) }
  }

  static func withServices(_ body: (HealthService, RPCClient, RPCServer) async throws -> Void) async throws {
    let health = HealthService(services: ["streamdiff.v1.KeyValue"])
    var router = health.router()
    router.merge(ReflectionService(methods: ["/streamdiff.v1.KeyValue/Get"] + health.router().paths).router)
    let server = try await RPCServer.bind(host: "127.0.0.1", port: 0, router: router)
    let client = try await RPCClient.connect(host: server.host, port: server.port)
    try await body(health, client, server)
    await client.close()
    await server.drain(grace: .zero)
  }

  @Test("the server and each service have a health status, and an unknown service is NOT_FOUND")
  func health() async throws {
    try await Self.withServices { health, client in
      try await Self.expectHealth(.serving, of: "", client)
      try await Self.expectHealth(.serving, of: "streamdiff.v1.KeyValue", client)
      await expect(.notFound) { _ = try await Self.check(client, "none") }
      health.set("streamdiff.v1.KeyValue", isServing: false)
      try await Self.expectHealth(.notServing, of: "streamdiff.v1.KeyValue", client)
      try await Self.expectHealth(.serving, of: "", client)
      health.set(isServing: false)
      try await Self.expectHealth(.notServing, of: "", client)
      await expect(.invalidArgument) {
        _ = try await client.unary("/grpc.health.v1.Health/Check", ByteBuffer(bytes: [0x0a, 0xff]))
      }
    }
  }

  @Test("a watcher receives the status now and each change")
  func watch() async throws {
    try await Self.withServices { health, client in
      let call = try await client.open("/grpc.health.v1.Health/Watch")
      try await call.send(HealthCheckRequest(service: "").encode())
      call.halfClose()
      for isServing in [true, false, true] {
        health.set(isServing: isServing)
        let response = try #require(try await call.next())
        #expect(try HealthCheckResponse(decoding: response).status == (isServing ? .serving : .notServing))
      }
      let unknown = try await client.open("/grpc.health.v1.Health/Watch")
      try await unknown.send(HealthCheckRequest(service: "none").encode())
      let response = try #require(try await unknown.next())
      #expect(try HealthCheckResponse(decoding: response).status == .serviceUnknown)
    }
  }

  @Test("a call that only waits for changes or requests does not delay a drain", .timeLimit(.minutes(5)))
  func drain() async throws {
    try await Self.withServices { health, client, server in
      let watch = try await client.open("/grpc.health.v1.Health/Watch")
      try await watch.send(HealthCheckRequest(service: "").encode())
      func next() async throws -> HealthCheckResponse.ServingStatus? {
        try await watch.next().map { try HealthCheckResponse(decoding: $0).status }
      }
      #expect(try await next() == .serving)
      let reflection = try await client.open("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
      try await reflection.send(ReflectionRequest(query: .services).encode())
      #expect(try await reflection.next() != nil)
      health.set(isServing: false)
      await server.drain(grace: .seconds(600))
      // UNIMPLEMENTED would mean that there is nothing to watch, and OK that it is over.
      #expect(try await next() == .notServing)
      await expect(.unavailable) { _ = try await next() }
      await expect(.unavailable) { _ = try await reflection.next() }
    }
  }

  @Test("reflection lists the services and gives their files", arguments: ["v1", "v1alpha"])
  func reflection(version: String) async throws {
    try await Self.withServices { _, client in
      let call = try await client.open("/grpc.reflection.\(version).ServerReflection/ServerReflectionInfo")
      func ask(_ query: ReflectionRequest.Query) async throws -> ReflectionResponse.Outcome? {
        try await call.send(ReflectionRequest(query: query).encode())
        let response = try #require(try await call.next())
        return try ReflectionResponse(decoding: response).outcome
      }
      let services = [
        "grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
        "streamdiff.v1.KeyValue",
      ]
      #expect(try await ask(.services) == .services(services))
      for service in services {
        guard case .files(let files) = try await ask(.fileContaining(symbol: service)) else {
          Issue.record("no file for \(service)")
          continue
        }
        #expect(!files.isEmpty)
      }
      // A method of the contract that this server lacks is left out.
      guard case .files(let files) = try await ask(.fileContaining(symbol: "streamdiff.v1.KeyValue.Get"))
      else { return #expect(Bool(false)) }
      let words = String(decoding: files[0], as: UTF8.self)
      #expect(words.contains("GetRequest") && words.contains("\u{3}Get") && !words.contains("\u{5}Watch"))
      let absent = try await ask(.fileContaining(symbol: "streamdiff.v1.KeyValue.Watch"))
      #expect(absent == .error(code: 5, message: "no symbol streamdiff.v1.KeyValue.Watch"))
      let none = try await ask(.fileContaining(symbol: "none.None"))
      #expect(none == .error(code: 5, message: "no symbol none.None"))
      call.halfClose()
      #expect(try await call.next() == nil)
    }
  }
}
