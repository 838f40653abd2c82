import StreamDiffService
import Testing

/// Uses only the supported API.
@Suite struct KeyDeadlineTests {
  private static let hour = Duration.seconds(3600)

  private func withClient(_ body: (StreamDiffClient) async throws -> Void) async throws {
    let directory = ReplicaDirectory()
    defer { withExtendedLifetime(directory) {} }
    let configuration = ServerConfiguration(directory: directory.path + "/data", port: 0)
    try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { try await body($0) }
    }
  }

  @Test("reads return the deadline that a write reported")
  func roundTrip() async throws {
    try await withClient { client in
      try await client.put([1], [1])
      // These calls set no deadline, and the client's session continues after them.
      #expect(try await client.expire([1], after: nil) != nil)
      #expect(try await client.expire([2], after: Self.hour) == nil)

      let first = try #require(await client.put([2], [2], replacing: nil, ttl: Self.hour).deadline)
      #expect(try await client.get([2]).deadline == first)
      let second = try #require(await client.expire([2], after: Self.hour * 2)?.deadline)
      #expect(second > first)
      #expect(try await client.prove([2])?.deadline == second)
      var scanned: [[[UInt8]: KeyDeadline]] = []
      try await client.scan(prefix: []) { scanned.append($0.deadlines) }
      #expect(scanned == [[[2]: second]])
    }
  }

  @Test("a TTL out of range is refused, and nothing is written")
  func limits() async throws {
    try await withClient { client in
      for ttl in [.zero, .seconds(-1), .microseconds(999), Self.hour * 24 * 36_501, .seconds(Int64.max)] {
        let put = await #expect(throws: ClientFailure.self) { try await client.put([1], [1], ttl: ttl) }
        let expire = await #expect(throws: ClientFailure.self) { try await client.expire([1], after: ttl) }
        #expect(put?.kind == .refused && put == expire)
      }
      let entry = try await client.get([1])
      #expect(entry.kind == nil)
      let longest = try await client.put([1], [1], ttl: Self.hour * 24 * 36_500)
      #expect(longest.deadline != nil)
    }
  }

  @Test("a read never pairs a value with the deadline of another write")
  func atomicReads() async throws {
    try await withClient { client in
      let last: UInt8 = 100
      try await client.put([1], [0])
      async let written: [KeyDeadline?] = {
        var deadlines: [KeyDeadline?] = [nil]
        for value in 1...last {
          if value.isMultiple(of: 2) {
            try await client.put([1], [value])
            deadlines.append(nil)
          } else {
            deadlines.append(try await client.put([1], [value], ttl: Self.hour * Int(value)).deadline)
          }
        }
        return deadlines
      }()
      var entries: [StreamDiffClient.Entry] = []
      while entries.last?.value != [last], entries.count < 20_000 {
        entries.append(try await client.get([1]))
      }
      let deadlines = try await written
      #expect(
        entries.allSatisfy { entry in entry.value.map { deadlines[Int($0[0])] == entry.deadline } ?? false })
    }
  }
}
