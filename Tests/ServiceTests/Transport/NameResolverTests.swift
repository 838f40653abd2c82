import Glibc
import NIOCore
import StreamDiffTransport
import Testing
@testable import FilesSupport

@Suite("Name resolution")
struct NameResolverTests {
  private static func address(_ last: Int) throws -> SocketAddress {
    try SocketAddress(ipAddress: "127.0.0.\(last)", port: 0)
  }

  @Test("hanging lookups are shared, can be cancelled, and delay no other name")
  func independent() async throws {
    let address = try Self.address(1)
    let isHanging = Shared(true)
    defer { isHanging.change { $0 = false } }
    let lookups = Shared<[String]>([])
    let resolver = NameResolver(timeout: .seconds(3600)) { host in
      lookups.change { $0.append(host) }
      while host.hasPrefix("hangs"), isHanging.value { usleep(10_000) }
      return .success([address])
    }
    for number in 0..<40 { resolver.prefetch("hangs-\(number % 20)") }
    try await eventually("all lookups run at once") { lookups.value.count >= 20 }
    #expect(try await resolver.addresses(of: "quick") == [address])
    #expect(try await resolver.addresses(of: "127.0.0.9") == [Self.address(9)])
    let waiter = Task { try await resolver.addresses(of: "hangs-0") }
    waiter.cancel()
    await #expect(throws: NameResolver.Failure.self) { try await waiter.value }
    #expect(lookups.value.count == 21)
  }

  @Test("a name keeps its last address until a lookup finds another")
  func lastAddress() async throws {
    let first = try Self.address(1)
    let second = try Self.address(2)
    let unknown = NameResolver.Failure("unknown")
    let answer = Shared<Result<[SocketAddress], NameResolver.Failure>>(.failure(unknown))
    let resolver = NameResolver { _ in answer.value }
    await #expect(throws: unknown) { try await resolver.addresses(of: "peer") }
    answer.change { $0 = .success([first]) }
    #expect(try await resolver.addresses(of: "peer") == [first])
    answer.change { $0 = .failure(unknown) }
    #expect(try await resolver.addresses(of: "peer") == [first])
    answer.change { $0 = .success([second]) }
    try await eventually("the new address is used") { try await resolver.addresses(of: "peer") == [second] }

    for number in 0...NameResolver.capacity { _ = try await resolver.addresses(of: "other-\(number)") }
    answer.change { $0 = .failure(unknown) }
    await #expect(throws: unknown, "the oldest name is evicted") {
      try await resolver.addresses(of: "other-0")
    }
  }

  @Test(
    "an IPv6 host stands in brackets in :authority",
    arguments: [
      ("::1", "[::1]:7400"), ("fe80::1%eth0", "[fe80::1]:7400"), ("127.0.0.1", "127.0.0.1:7400"),
      ("db", "db:7400"),
    ])
  func authority(host: String, expected: String) {
    #expect(RPCClient.authority(host: host, port: 7400) == expected)
  }
}
