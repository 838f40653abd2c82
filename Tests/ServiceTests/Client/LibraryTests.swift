import Foundation
import Logging
import StreamDiffService
import Testing
@testable import FilesSupport

/// Uses only the supported API, with its defaults.
@Suite final class LibraryTests {
  private let directory = ReplicaDirectory()
  private var source: String { directory.path + "/source" }
  private var copy: String { directory.path + "/copy" }
  private var configuration: ServerConfiguration {
    ServerConfiguration(directory: directory.path + "/data", port: 0)
  }

  private func withClient(_ body: (StreamDiffClient) async throws -> Void) async throws {
    try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { try await body($0) }
    }
  }

  private func write(_ names: [String], in folder: String, text: String = "old") throws {
    try FileManager.default.createDirectory(atPath: folder, withIntermediateDirectories: true)
    for name in names { try text.write(toFile: "\(folder)/\(name)", atomically: false, encoding: .utf8) }
  }

  private func names(in folder: String) throws -> [String] {
    try FileManager.default.contentsOfDirectory(atPath: folder).sorted()
  }

  @Test("a pushed directory is pulled back, and verify names what changes afterwards")
  func roundTrip() async throws {
    try write(["a", "b", "c"], in: source)
    try await withClient { client in
      let pushed = try await client.push(source)
      let pulled = try await client.pull(to: copy)
      #expect(pushed.isComplete && pulled.isComplete && pushed.summary.root == pulled.summary.root)
      #expect(try await client.verify(copy).isEqual)
      try write(["b", "d"], in: copy, text: "new")
      try FileManager.default.removeItem(atPath: copy + "/c")
      let found = try await client.verify(copy)
      #expect(!found.isEqual && found.differences.map(\.kind) == [.differs, .missing, .extra])
    }
  }

  @Test("a program moves a tag and rolls it back, and another follows it")
  func followedTag() async throws {
    try await withClient { client in
      var publishing = PushOptions()
      publishing.isAtomic = true
      for text in ["one", "two", "three"] {
        try write(["page"], in: source, text: text)
        _ = try await client.push(source, options: publishing)
      }
      let versions = client.versions()
      #expect(try await versions.move("stable", to: "v1", ifVersion: "none") == 1)
      await #expect(throws: ClientFailure.self) {
        try await versions.move("stable", to: "v2", ifVersion: "v3")
      }
      var options = PullOptions()
      options.deployment = DeploymentOptions()
      let (rounds, results) = AsyncStream.makeStream(of: UInt64?.self)
      let follower = Task { [copy, options] in
        defer { results.finish() }
        try await client.follow(
          at: VersionTag("stable"), to: copy, options: options, onRound: { results.yield($0.version) })
      }
      var deployed: [UInt64?] = []
      for await version in rounds where version != deployed.last {
        deployed.append(version)
        if deployed.count == 1 { try await versions.move("stable", to: "v2") }
        if deployed.count == 2 { try await versions.rollback("stable") }
        if deployed.count == 3 { follower.cancel() }
      }
      #expect(deployed == [1, 2, 1])
      #expect(try String(contentsOfFile: copy + "/current/page", encoding: .utf8) == "one")
    }
  }

  @Test("no move, new tag or tagged push brings withdrawn content back, unless the caller allows that")
  func withdrawnContent() async throws {
    try await withClient { client in
      let versions = client.versions()
      var options = PushOptions()
      options.isAtomic = true
      for text in ["good", "faulty"] {
        try write(["page"], in: source, text: text)
        _ = try await client.push(source, options: options)
        try await versions.move("stable", to: "@newest")
      }
      try await versions.rollback("stable")
      let move = await expectFailure(ClientFailure.self) {
        try await versions.move("stable", to: "v2", ifVersion: "v1")
      }
      try await versions.untag("stable")
      let tag = await expectFailure(ClientFailure.self) { try await versions.tag("v2", as: "stable") }
      options.tag = VersionTag("stable")
      let push = await expectFailure(ClientFailure.self) { [source, options] in
        try await client.push(source, options: options)
      }
      for failure in [move, tag, push] {
        #expect(failure?.kind == .refused && failure?.detail.contains("--allow withdrawn") == true)
      }
      #expect(try await versions.move("canary", to: "v2") == 2)
      #expect(try await versions.move("stable", to: "v2", allowing: [.withdrawn]) == 2)
    }
  }

  @Test("a program publishes and rolls back, and cannot promote without a canary")
  func releases() async throws {
    try await withClient { client in
      let stable = client.channel(of: .default)
      func publish(_ text: String, on channel: ReleaseChannel) async throws -> ReleaseResult {
        try write(["page", ".git"], in: source, text: text)
        return try await channel.publish(ReleaseSource(source))
      }
      #expect(try await publish("one", on: stable).push?.summary.entriesTotal == 1)
      let second = try await publish("two", on: stable)
      #expect(second.isComplete && second.version == 2 && second.undoVersion == 1)
      #expect(try await publish("three", on: client.channel(.canary, of: .default)).version == 3)
      #expect(try await !publish("two", on: stable).hasMoved)
      #expect(await expectFailure(ClientFailure.self) { try await stable.promote() }?.kind == .failed)
      #expect(
        await expectFailure(ClientFailure.self) { try await stable.rollback(ifVersion: 3) }?.reason
          == .conflict)
      var options = ReleaseOptions()
      options.expectedMachines = 1
      let failure = await expectFailure(ClientFailure.self) { [options] in
        try await stable.rollback(options: options)
      }
      #expect(failure?.detail.hasPrefix("stable names v1, but too few machines run it") == true)
      let back = try #require(failure?.release)
      #expect(back.version == 1 && back.previousVersion == 2 && !back.isComplete)
    }
  }

  @Test("a release refuses batches that it cannot run, and a bake that it cannot watch")
  func invalidBatches() async throws {
    try write(["page"], in: source)
    let cases: [(size: BatchSize?, bake: Duration?, waits: Bool, cause: String)] = [
      (.machines(0), nil, true, "batchSize is 0"),
      (.percent(101), nil, true, "batchSize is 101%"),
      (nil, .seconds(-1), true, "bake cannot be negative"),
      (nil, .seconds(1), false, "batchSize and bake need a release that waits"),
    ]
    try await withClient { client in
      let stable = client.channel(of: .default)
      for (size, bake, waits, cause) in cases {
        var options = ReleaseOptions(waits: waits)
        options.batchSize = size
        options.bake = bake
        let failure = await expectFailure(ClientFailure.self) { [options] in
          try await stable.publish(ReleaseSource(source), options: options)
        }
        #expect(failure?.kind == .refused)
        #expect(failure?.detail.hasPrefix(cause) == true)
      }
    }
  }

  @Test("an error about a token does not quote it")
  func invalidTokens() {
    let text = "sdtoken1" + String(repeating: "Q", count: 60)
    let truncated = #expect(throws: ClientFailure.self) { try ClientToken(text) }
    let misplaced = #expect(throws: ClientFailure.self) { try ClientToken(file: text) }
    for failure in [truncated, misplaced] {
      #expect(failure?.kind == .refused)
      #expect(failure?.detail.contains("QQQ") == false)
    }
  }

  @Test("neither a pull nor a push deletes most of its destination unless the caller allows it")
  func deletionGuards() async throws {
    try write(["a"], in: source)
    try write(["a", "x", "y", "z"], in: copy)
    try await withClient { client in
      _ = try await client.push(source)
      var deleting = PullOptions()
      deleting.deletesOtherFiles = true
      let pull = await expectFailure(ClientFailure.self) {
        try await client.pull(to: copy, options: deleting)
      }
      #expect(pull?.reason == .tooManyDeletions)
      #expect(try names(in: copy) == ["a", "x", "y", "z"])
      _ = try await client.push(copy)
      let push = await expectFailure(ClientFailure.self) { try await client.push(source) }
      #expect(push?.reason == .tooManyDeletions)
      #expect(try await client.push(source, options: PushOptions(deletions: .allowed)).deleted == 3)
      deleting.deletions = .allowed
      #expect(try await client.pull(to: copy, options: deleting).deleted == 3)
    }
  }

  @Test(
    "a pull deletes only what an earlier one wrote, and names the other files until the caller has decided")
  func keptFiles() async throws {
    try write(["a", "b", "old"], in: source)
    try write(["a", "mine"], in: copy)
    var options = PullOptions()
    options.stateDirectory = directory.path + "/state"
    try await withClient { client in
      _ = try await client.push(source)
      let first = try await client.pull(to: copy, options: options)
      #expect(first.kept == 1 && first.unknownFiles == [Array("mine".utf8)])
      var replacing = options
      replacing.deletions = .none
      replacing.replacesOtherFiles = true
      try Data("edited".utf8).write(to: URL(fileURLWithPath: copy + "/b"))
      #expect(try await client.pull(to: copy, options: replacing).summary.entriesChanged == 1)
      try FileManager.default.removeItem(atPath: source + "/old")
      _ = try await client.push(source)
      let second = try await client.pull(to: copy, options: options)
      #expect(second.deleted == 1 && second.kept == 1 && second.unknownFiles.isEmpty)
      #expect(try names(in: copy) == ["a", "b", "mine"])
    }
  }

  @Test("a push keeps a file that it cannot read")
  func unreadable() async {
    // Root reads every file, so a child process gives up its privileges.
    await #expect(processExitsWith: .success) {
      if getuid() == 0 { try #require(setuid(65534) == 0) }
      try await LibraryTests().pushUnreadableFile()
    }
  }

  private func pushUnreadableFile() async throws {
    try write(["a", "b", "c"], in: source)
    try await withClient { client in
      _ = try await client.push(source)
      try write(["a", "b"], in: source, text: "new")
      try #require(chmod(source + "/b", 0) == 0)
      let pushed = try await client.push(source)
      #expect(!pushed.isComplete && pushed.unread.map(\.path) == [Array("b".utf8)])
      _ = try await client.pull(to: copy)
      let texts = try names(in: copy).map { try String(contentsOfFile: "\(copy)/\($0)", encoding: .utf8) }
      #expect(texts == ["new", "old", "old"])
    }
  }

  @Test("concurrent conditional puts lose no increment")
  func conditionalPut() async throws {
    try await withClient { client in
      try await withThrowingDiscardingTaskGroup { group in
        for _ in 0..<12 {
          group.addTask {
            while true {
              let current = try await client.get([1]).value
              do {
                try await client.put([1], [(current?[0] ?? 0) + 1], replacing: current)
                return
              } catch let failure as ClientFailure where failure.reason == .conflict {}
            }
          }
        }
      }
      let failure = await expectFailure(ClientFailure.self) { try await client.put([1], [0], replacing: nil) }
      #expect(failure?.reason == .conflict)
      #expect(try await client.get([1]).value == [12])
    }
  }

  @Test("a client keeps working after a write was refused")
  func refusedWrite() async throws {
    try await withClient { client in
      try await client.put([1], [1])
      await #expect(throws: ClientFailure.self) { try await client.put([], [2]) }
      try await client.put([1], [3])
      #expect(try await client.get([1]).value == [3])
    }
  }

  @Test("a cancelled task stops its server, so that the directory opens again")
  func cancellation() async throws {
    try await Task { [configuration] in
      try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
        _ = try await StreamDiffClient.withClient([server.address]) { try await $0.put([1], [2]) }
        withUnsafeCurrentTask { $0?.cancel() }
      }
    }.value
    try await withClient { client in
      let entry = try await client.get([1])
      #expect(entry.value == [2])
    }
  }

  @Test("an unencrypted listener beyond loopback and an empty server list are refused")
  func refusals() async {
    var exposed = configuration
    exposed.host = "0.0.0.0"
    let server = await expectFailure(ClientFailure.self) {
      try await StreamDiffServer.withServer(exposed) { _ in }
    }
    let client = await expectFailure(ClientFailure.self) { try await StreamDiffClient.connect([]) }
    #expect(server?.kind == .refused && client?.kind == .refused)
  }
}
