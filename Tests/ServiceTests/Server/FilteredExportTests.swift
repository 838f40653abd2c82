import Logging
import StreamDiffService
import Synchronization
import Testing

@Suite final class FilteredExportTests {
  private let directory = ReplicaDirectory()

  @Test("a key and its deadline pass an export's filter together, even if the filter samples")
  func sampling() async throws {
    let calls = Mutex(0)
    var configuration = ServerConfiguration(directory: directory.path + "/data", port: 0)
    configuration.hooks.onSnapshotSave = { _ in
      { @Sendable _, _ in
        calls.withLock { count in
          count += 1
          return count.isMultiple(of: 2)
        }
      }
    }
    let file = directory.path + "/backup"
    try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { client in
        _ = try await client.put([1], [0])
        _ = try await client.put([2], [0])
        for key: UInt8 in 3...5 { _ = try await client.put([key], [0], ttl: .seconds(3600)) }
        try await client.export(to: file)
      }
    }
    // The filter takes the keys 2 and 4. Verification refuses the deadline of any other.
    let summary = try await ExportSummary(verifying: file)
    #expect(summary.manifest.entries == 2 && summary.deadlines == 1)
    #expect(calls.withLock { $0 } == 5)
  }
}
