import Foundation
import Logging
import StreamDiffService
import Synchronization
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

  @Test("a filter applies to the tagged versions, which then get new numbers")
  func filteredVersions() async throws {
    let asked = Mutex<Set<[UInt8]>>([])
    var hooks = ServerHooks()
    // A second question about a key would get the opposite answer.
    hooks.onSnapshotSave = { _ in
      { @Sendable _, key in asked.withLock { $0.insert(key).inserted } != key.starts(with: "secret".utf8) }
    }
    let (file, source) = (directory.path + "/backup", directory.path + "/source.ndjson")
    let releases: [[String: String]] = [
      ["a": "1", "same": "0", "secret-old": "x", "secret-all": "y"],
      ["a": "2", "same": "0", "secret-all": "z"],
      ["b": "3", "same": "0", "secret-all": "z", "secret-new": "w"],
    ]
    try await withClient(hooks) { client in
      for (number, release) in releases.enumerated() {
        let lines: [String] = release.map { "{\"key\":\"\($0.key)\",\"value\":\"\($0.value)\"}\n" }
        try lines.joined().write(toFile: source, atomically: true, encoding: .utf8)
        var options = PushOptions(deletions: .allowed)
        (options.isAtomic, options.tag) = (true, VersionTag("r\(number)"))
        _ = try await client.push(source, options: options)
      }
      try await client.export(to: file)
    }
    _ = try await ExportSummary(verifying: file)
    let reader = try ExportReader(path: file)
    for offset in 0..<2 {
      try await reader.readChanges(ofVersion: offset, in: .default) { changes in
        #expect(!changes.contains { $0.key.starts(with: "secret".utf8) })
      }
    }
    try await DirectoryRestore.run(file, into: directory.path + "/restored", withVersions: true)
    let restored = ServerConfiguration(directory: directory.path + "/restored", port: 0)
    try await StreamDiffServer.withServer(restored, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { client in
        let log: VersionLog = try await client.versions().log()
        #expect(log.versions.map(\.tags) == [["r2"], ["r1"], ["r0"]])
        #expect(log.versions.allSatisfy { $0.number > 60_000 && $0.entries == 2 })
        for (number, release) in releases.enumerated() {
          for (key, value) in release {
            let entry = try await client.withVersion("r\(number)") { try await $0.get(Array(key.utf8)) }
            #expect(entry.value == (key.hasPrefix("secret") ? nil : Array(value.utf8)))
          }
        }
      }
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
