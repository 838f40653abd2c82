import Foundation
import Glibc
import Logging
import Simulator
import StreamDiffCore
import StreamDiffService
import Testing

/// A project holds `certs`, with the client's key and the key of its CA.
@Suite struct CredentialWarningTests {
  enum Route: CaseIterable, Sendable {
    case plain, atomic, archive, rememberedArchive, dryRun, base, early, linkedSource
  }

  private static let key = TreeFixture.Node.file(Array("-----BEGIN PRIVATE KEY-----\n".utf8), mode: 0o600)
  private static let both = ["certs/ca.key", "certs/me"]

  private let scratch: ScratchDirectory
  private var source: String { scratch.sub("project") }

  init() throws {
    scratch = try ScratchDirectory()
    let tree: TreeFixture.Tree = [
      "certs": .directory(mode: 0o755), "certs/ca.key": Self.key, "certs/me": .file([1], mode: 0o600),
      "certs/ca.crt": .file(Array("-----BEGIN CERTIFICATE-----\n".utf8), mode: 0o644),
      "site": .directory(mode: 0o755), "site/example.key": Self.key, "site/link": .link("../certs/ca.key"),
    ]
    try TreeFixture.write(tree, at: source)
    try TreeFixture.write(["linked": .link("project")], at: scratch.path)
  }

  /// The credentials are named through a link to the project.
  private var options: PushOptions {
    var options = PushOptions()
    options.cache = ScanCache(directory: nil)
    options.secrets = [
      PullInput("the TLS key", scratch.sub("linked/certs/me"), isSecret: true),
      PullInput("the TLS CA", scratch.sub("linked/certs/ca.crt"), isAuthority: true),
    ].compactMap(\.self)
    return options
  }

  private func withClient(_ body: (StreamDiffClient) async throws -> Void) async throws {
    let configuration = ServerConfiguration(directory: scratch.sub("data"), port: 0)
    try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { try await body($0) }
    }
  }

  @Test("a push warns once of each key before it sends anything, and then sends it")
  func routes() async throws {
    try await withClient { client in
      for route in Route.allCases {
        let log = WarningLog()
        var options = self.options
        options.onChange = { _ in log.noteChange() }
        (options.isAtomic, options.isDryRun) = (route == .atomic, route == .dryRun)
        if route == .archive { options.format = .archive }
        if route == .base { options.base = source }
        if route == .early {
          var random = SeededRandom(seed: 96)
          let block: [UInt8] = random.bytes(1 << 16)
          let large: [UInt8] = (0..<128).flatMap { _ in block }
          try TreeFixture.write(["large": .file(large, mode: 0o644)], at: source)
        }
        let keyspace = try #require(KeyspaceName(route == .rememberedArchive ? "archive" : "\(route)"))
        let path = route == .linkedSource ? scratch.sub("linked") : source
        let result = try await client.push(.path(path), to: keyspace, options: options, observer: log)
        #expect(result.isComplete && log.paths == Self.both && !log.isLate, "\(route)")
        unlink(source + "/large")
      }
      _ = try await client.pull(try #require(KeyspaceName("plain")), to: scratch.sub("copy"))
      #expect(try TreeFixture.read(scratch.sub("copy")) == TreeFixture.read(source))
    }
  }

  @Test("a push warns of exactly the keys that it sends, under any name")
  func selection() async throws {
    try await withClient { client in
      func warned(_ path: String, _ change: (inout PushOptions) -> Void = { _ in }) async throws -> [String] {
        let log = WarningLog()
        var options = self.options
        options.isDryRun = true
        change(&options)
        _ = try await client.push(.path(source + path), to: .default, options: options, observer: log)
        return log.paths
      }
      let excluded = try await warned("") { $0.exclude = ["/certs/me"] }
      #expect(excluded == ["certs/ca.key"])
      let outside = try await warned("/site")
      #expect(outside.isEmpty)
      let single = try await warned("/site/link") { $0.format = .file }
      #expect(single == ["link"])
      // The client's own key is refused instead.
      let copied = try await warned("") { $0.copiesLinks = true }
      #expect(copied == ["certs/ca.key", "site/link"])
      try #require(link(source + "/certs/me", source + "/site/hard") == 0)
      let hard = try await warned("/site")
      #expect(hard == ["hard"])
    }
  }

  @Test("a follower warns once of each key, also of one that is issued later", .timeLimit(.minutes(2)))
  func follower() async throws {
    try await withClient { client in
      let log = WarningLog()
      let follower = PushFollower(options: options, settleTime: .zero, observer: log)
      let rounds = AsyncCondition(0)
      let task = Task { [source] in
        try await follower.run { options, purpose, observer in
          try await client.push(
            .path(source), to: .default, options: options, for: purpose, observer: observer)
        } onChange: { _ in
          rounds.update { $0 += 1 }
        }
      }
      defer { task.cancel() }
      let edits: [TreeFixture.Tree] = [
        ["page": .file([1], mode: 0o644)], ["certs/me": .file([2], mode: 0o600)], ["certs/new.key": Self.key],
      ]
      var seen = 0
      for edit in edits {
        seen = try await rounds.waitUnlessCancelled { [seen] count -> Int? in count > seen ? count : nil }
        try TreeFixture.write(edit, at: source)
      }
      try await log.wait(for: "certs/new.key")
      task.cancel()
      _ = await task.result
      #expect(log.paths == Self.both + ["certs/new.key"])
    }
  }
}

/// Records the paths that the warnings about credentials name.
private final class WarningLog: TransferObserver {
  private struct State {
    var paths: [String] = []
    var hasSent = false
    var isLate = false
  }

  private let state = AsyncCondition(State())

  var paths: [String] { state.withLock { $0.paths } }
  /// Whether a warning came after the first change was sent.
  var isLate: Bool { state.withLock { $0.isLate } }

  func noteChange() { state.update { $0.hasSent = true } }

  func wait(for path: String) async throws {
    _ = try await state.waitUnlessCancelled { state -> Bool? in state.paths.contains(path) ? true : nil }
  }

  func warn(_ message: String) {
    guard message.contains("every reader") else { return }
    state.update { state in
      state.paths.append(String(message.split(separator: " ")[1]))
      if state.hasSent { state.isLate = true }
    }
  }

  func output(_ bytes: [UInt8]) { Issue.record("unexpected output") }

  func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws -> Value {
    try await body()
  }

  func guarding<Value>(
    _ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value
  ) async throws -> Value {
    try await body()
  }
}
