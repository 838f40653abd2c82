import Foundation
import Glibc
import Logging
import StreamDiffCore
import StreamDiffService
import Synchronization
import Testing
@testable import FilesSupport

/// A deployment switches `current` from one release to another in the middle of a transfer.
@Suite final class SwitchedPathTests: Sendable {
  enum Switch: CaseIterable, Sendable {
    /// `current` is a link, which is replaced.
    case link
    /// `current` is a directory, which is moved away for another.
    case directory
  }

  private let directory = ReplicaDirectory()
  private var old: String { directory.path + "/old" }
  private var new: String { directory.path + "/new" }
  private var current: String { directory.path + "/current" }

  private static func release(_ text: String) -> TreeFixture.Tree {
    let file = TreeFixture.Node.file(Array(#"{"key":"k","value":"\#(text)"}\#n"#.utf8), mode: 0o644)
    var tree: TreeFixture.Tree = ["site": .directory(mode: 0o755)]
    for name in ["a", "b", "c"] { tree["site/" + name] = file }
    return tree
  }

  private func withReleases(_ kind: Switch, _ body: (StreamDiffClient) async throws -> Void) async throws {
    try FileManager.default.createDirectory(atPath: directory.path, withIntermediateDirectories: true)
    try TreeFixture.write(Self.release("old"), at: old)
    try TreeFixture.write(Self.release("new"), at: new)
    try #require((kind == .link ? symlink("old", current) : rename(old, current)) == 0)
    let configuration = ServerConfiguration(directory: directory.path + "/data", port: 0)
    try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { try await body($0) }
    }
  }

  private func switchToNew(_ kind: Switch) {
    if kind == .link {
      #expect(unlink(current) == 0 && symlink("new", current) == 0)
    } else {
      #expect(rename(current, old) == 0 && rename(new, current) == 0)
    }
  }

  private func pulled(by client: StreamDiffClient) async throws -> TreeFixture.Tree {
    _ = try await client.pull(to: directory.path + "/copy")
    return try TreeFixture.read(directory.path + "/copy")
  }

  @Test("a push sends the release that it scanned", arguments: Switch.allCases, [false, true])
  func afterTheScan(kind: Switch, isFile: Bool) async throws {
    try await withReleases(kind) { client in
      var options = PushOptions()
      options.format = isFile ? .file : .automatic
      let observer = PhaseHook(atScan: false) { self.switchToNew(kind) }
      let result = try await client.push(
        .path(current + (isFile ? "/site/a" : "")), to: .default, options: options, observer: observer)
      #expect(observer.hasRun && result.isComplete)
      let expected = isFile ? ["a": try #require(Self.release("old")["site/a"])] : Self.release("old")
      #expect(try await pulled(by: client) == expected)
    }
  }

  @Test(
    "a release that is switched out and removed during the scan deletes nothing", arguments: Switch.allCases)
  func duringTheScan(kind: Switch) async throws {
    try await withReleases(kind) { client in
      _ = try await client.push(current)
      let observer = PhaseHook(atScan: true) {
        self.switchToNew(kind)
        #expect(unlink(self.old + "/site/c") == 0)
      }
      let result = try await client.push(
        .path(current), to: .default, options: PushOptions(), observer: observer)
      #expect(observer.hasRun && result.isComplete && result.deleted == 0)
      #expect(try await pulled(by: client) == Self.release("new"))
    }
  }

  @Test("a verification reads one release", arguments: Switch.allCases)
  func verification(kind: Switch) async throws {
    try await withReleases(kind) { client in
      _ = try await client.push(current + "/site")
      let observer = PhaseHook(atScan: true) { self.switchToNew(kind) }
      let result = try await client.verify(.path(current + "/site"), against: .default, observer: observer) {
        _ in
      }
      #expect(observer.hasRun && result.isEqual)
    }
  }

  @Test(
    "a pull writes only to the release that it compared", arguments: Switch.allCases,
    [DestinationFormat.automatic, .file, .values])
  func destination(kind: Switch, format: DestinationFormat) async throws {
    try await withReleases(kind) { client in
      let source = directory.path + "/source"
      try TreeFixture.write(Self.release("pulled"), at: source)
      let isDirectory = format == .automatic
      let path = isDirectory ? "/site" : "/site/a"
      let sourceFormat: SourceFormat =
        format == .values ? .records(key: "key") : isDirectory ? .automatic : .file
      var pushing = PushOptions()
      pushing.format = sourceFormat
      _ = try await client.push(source + path, options: pushing)
      var options = PullOptions()
      options.format = format
      // No pull wrote the release, so replacing its files takes consent.
      options.deletesOtherFiles = isDirectory
      options.deletions = .allowed
      let observer = PhaseHook(atScan: false) { self.switchToNew(kind) }
      _ = try await PullDriver(
        ServerSource(client, .default, at: nil), to: .path(current + path), options, observer
      ).pull()
      #expect(observer.hasRun)
      #expect(try await client.verify(old + path, format: sourceFormat).isEqual)
      #expect(try TreeFixture.read(current + "/") == Self.release("new"))
    }
  }
}

/// Runs an action once, before the first scan or before the first session.
private final class PhaseHook: TransferObserver {
  private let atScan: Bool
  private let action: @Sendable () -> Void
  private let isDone = Atomic(false)

  init(atScan: Bool, _ action: @escaping @Sendable () -> Void) {
    self.atScan = atScan
    self.action = action
  }

  var hasRun: Bool { isDone.load(ordering: .relaxed) }

  func warn(_ message: String) { Issue.record("unexpected warning: \(message)") }
  func output(_ bytes: [UInt8]) { Issue.record("unexpected output") }

  func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws -> Value {
    let isScan = if case .scan = phase { true } else { false }
    if isScan == atScan, !isDone.exchange(true, ordering: .relaxed) { action() }
    return try await body()
  }

  func guarding<Value>(
    _ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value
  ) async throws -> Value {
    try await body()
  }
}
