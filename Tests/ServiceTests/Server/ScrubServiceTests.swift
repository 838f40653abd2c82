import Simulator
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing
@testable import FilesSupport

@Suite("Group/Scrub")
struct ScrubServiceTests {
  private static func scrub(_ client: RPCClient) async throws -> [ScrubResponse] {
    let stream = try await client.open("/streamdiff.v1.Group/Scrub")
    try await stream.send(ScrubRequest().encode())
    stream.halfClose()
    var responses: [ScrubResponse] = []
    while let bytes = try await stream.next() { responses.append(try ScrubResponse(decoding: bytes)) }
    return responses
  }

  @Test("everything is read and counted; damage is named, and raises an alarm until it is gone")
  func damage() async throws {
    let disk = VirtualDisk()
    try await withServer {
      $0.replica = .test(on: disk)
    } _: { server, client in
      for number in 0..<50 {
        try await client.put("key \(number)", "value", in: number % 2 == 0 ? "even" : "odd")
      }
      let whole = try #require(try await Self.scrub(client).last)
      #expect(whole.isComplete && whole.damageCount == 0 && whole.nodeID == NodeID(1))
      #expect(
        whole.entries == 50 && whole.bytes == 50 * 5 + 40 * 6 + 10 * 5 && whole.totalBytes == whole.bytes)

      disk.damage(keysEndingWith: "key 8")
      let damaged = try #require(try await Self.scrub(client).last)
      #expect(damaged.isComplete && damaged.damageCount == 1 && damaged.entries == 49)
      #expect(damaged.damages.first?.detail.contains("000007.sst at offset 4096") == true)
      try await eventually("an alarm") { try await client.status().alarm.contains("a test says so") }
      #expect(try await client.get("key 9", in: "odd").value == Array("value".utf8))

      disk.repair()
      #expect(try await Self.scrub(client).last?.damageCount == 0)
      try await eventually("the end of the alarm") { try await client.status().alarm.isEmpty }
      let status = try await client.status()
      #expect(status["scrubs"] ?? 0 >= 3 && status["last_scrub_seconds_ago"] != nil)
    }
  }
}
