import Foundation
import Glibc
import Logging
import Simulator
import StreamDiffCore
import StreamDiffService
import Testing
@testable import FilesSupport

/// A project holds `certs`, with the client's key and the key of its CA.
@Suite struct CredentialRefusalTests {
  enum Route: CaseIterable, Sendable {
    case plain, atomic, archive, rememberedArchive, dryRun, base, early, linkedSource
  }

  private static let key = TreeFixture.Node.file(
    Array("-----BEGIN PRIVATE KEY-----\n\(Base64.encode([UInt8](100..<148)))\n".utf8), mode: 0o600)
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

  /// The paths that a refusal names.
  private static func paths(in message: String) -> [String] {
    guard let end = message.firstRange(of: ", and every reader") else { return [] }
    return message[..<end.lowerBound].split(separator: ", ").map { String($0.prefix { $0 != " " }) }
  }

  private func refused(
    _ path: String, to keyspace: KeyspaceName = .default, _ options: PushOptions, by client: StreamDiffClient
  ) async -> [String] {
    do { _ = try await client.push(path, to: keyspace, options: options) } catch {
      #expect(error.kind == .refused)
      return Self.paths(in: error.detail)
    }
    return []
  }

  @Test("a push refuses all its keys before it sends anything, unless the caller allows them")
  func routes() async throws {
    try await withClient { client in
      for route in Route.allCases {
        var options = self.options
        options.onChange = { _ in Issue.record("\(route) has sent a change") }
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
        #expect(await refused(path, to: keyspace, options, by: client) == Self.both, "\(route)")
        options.onChange = nil
        options.allowed = [.credentials]
        #expect(try await client.push(path, to: keyspace, options: options).isComplete, "\(route)")
        unlink(source + "/large")
      }
      _ = try await client.pull(try #require(KeyspaceName("plain")), to: scratch.sub("copy"))
      #expect(try TreeFixture.read(scratch.sub("copy")) == TreeFixture.read(source))
    }
  }

  @Test("a push refuses exactly the keys that it would send, under any name")
  func selection() async throws {
    try await withClient { client in
      func named(_ path: String, _ change: (inout PushOptions) -> Void = { _ in }) async -> [String] {
        var options = self.options
        options.isDryRun = true
        change(&options)
        return await refused(source + path, options, by: client)
      }
      let excluded = await named("") { $0.exclude = ["/certs/me"] }
      #expect(excluded == ["certs/ca.key"])
      let outside = await named("/site")
      #expect(outside.isEmpty)
      let single = await named("/site/link") { $0.format = .file }
      #expect(single == ["link"])
      // The client's own key counts as unreadable instead.
      let copied = await named("") { $0.copiesLinks = true }
      #expect(copied == ["certs/ca.key", "site/link"])
      try #require(link(source + "/certs/me", source + "/site/hard") == 0)
      let hard = await named("/site")
      #expect(hard == ["hard"])
    }
  }

  @Test("a follower sends nothing while its source has a key that was issued later", .timeLimit(.minutes(2)))
  func follower() async throws {
    try await withClient { client in
      var options = self.options
      options.exclude = Self.both
      let warnings = AsyncCondition<[String]>([])
      let follower = PushFollower(
        of: source, options: options, settleTime: .zero, observer: WarningLog(warnings: warnings))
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
      _ = try await rounds.waitUnlessCancelled { count -> Bool? in count > 0 ? true : nil }
      try TreeFixture.write(["new.key": Self.key], at: scratch.path)
      try #require(rename(scratch.sub("new.key"), source + "/certs/new.key") == 0)
      let refusal = try await warnings.waitUnlessCancelled { $0.first { !Self.paths(in: $0).isEmpty } }
      #expect(Self.paths(in: refusal) == ["certs/new.key"] && rounds.withLock { $0 } == 1)
      unlink(source + "/certs/new.key")
      try TreeFixture.write(["page": .file([1], mode: 0o644)], at: source)
      _ = try await rounds.waitUnlessCancelled { count -> Bool? in count > 1 ? true : nil }
      task.cancel()
      _ = await task.result
    }
  }

  @Test("a release throws for a new secret although it may delete anything, until the caller allows that")
  func release() async throws {
    try await withClient { client in
      let channel = client.channel(of: .default)
      var site = ReleaseSource(source + "/site")
      site.cache = ScanCache(directory: nil)
      var options = ReleaseOptions()
      options.deletesAnyway = true
      options.allowed = [.links]
      let failure = await expectFailure(ClientFailure.self) { [site, options] in
        try await channel.publish(site, options: options)
      }
      #expect(failure?.kind == .refused && failure?.detail.contains("\n/example.key\n") == true)
      options.allowed.insert(.secrets)
      let result = try await channel.publish(site, options: options)
      #expect(result.version == 1)
    }
  }
}

private struct WarningLog: TransferObserver {
  let warnings: AsyncCondition<[String]>

  func warn(_ message: String) { warnings.update { $0.append(message) } }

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
