import Logging
import StreamDiffService
import Testing

@Suite final class ServerHooksTests {
  private let directory = ReplicaDirectory()
  private var plain: ServerConfiguration { ServerConfiguration(directory: directory.path + "/data", port: 0) }

  private func withClient(_ hooks: ServerHooks, _ body: (StreamDiffClient) async throws -> Void) async throws
  {
    var configuration = plain
    configuration.hooks = hooks
    try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { try await body($0) }
    }
  }

  @Test("a filtered export is partial and deletes nothing, while a rollback is complete")
  func filteredExport() async throws {
    var hooks = ServerHooks()
    hooks.onSnapshotSave = { _ in { @Sendable _, key in key != [3] } }
    let file = directory.path + "/backup"
    try await withClient(hooks) { client in
      for key: UInt8 in 1...3 { _ = try await client.put([key], [0]) }
      let snapshot = try await client.createSnapshot()
      try await client.export(to: file)
      let manifest = try await ExportSummary(verifying: file).manifest
      #expect(manifest.kind == .partialExport && manifest.entries == 2)
      for key: UInt8 in 1...3 { _ = try await client.put([key], [9]) }
      let pushed = try await client.push(file, options: PushOptions(deletions: .allowed))
      #expect(pushed.isComplete && pushed.deleted == 0)
      #expect(try await client.get([1]).value == [0])
      #expect(try await client.get([3]).value == [9])
      let rolledBack = try await client.rollback(.default, to: snapshot.index)
      #expect(rolledBack.summary.root == snapshot[.default]?.root)
    }
  }

  @Test("an error in onStart aborts the start and releases the directory")
  func failedStart() async throws {
    var hooks = ServerHooks()
    hooks.onStart = { _ in throw ClientFailure(.failed, "not today") }
    hooks.onStop = { Issue.record("onStop ran although the server never started") }
    await #expect(throws: ClientFailure(.failed, "the start hook failed: not today")) {
      try await self.withClient(hooks) { _ in Issue.record("the server started") }
    }
    try await withClient(ServerHooks()) { _ = try await $0.put([1], [1]) }
  }
}
