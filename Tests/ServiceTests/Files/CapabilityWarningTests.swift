import Foundation
import Glibc
import Logging
import StreamDiffCore
import StreamDiffService
import Testing
@testable import FilesSupport

private typealias SetAttribute =
  @convention(c) (UnsafePointer<CChar>, UnsafePointer<CChar>, UnsafeRawPointer, Int, Int32) -> Int32

/// Gives a file CAP_NET_BIND_SERVICE, as `struct vfs_cap_data` of revision 2.
private func grantCapability(to path: String) -> Bool {
  let value: [UInt8] = [1, 0, 0, 2, 0, 4, 0, 0] + [UInt8](repeating: 0, count: 12)
  // Glibc's module lacks <sys/xattr.h>.
  let setxattr = unsafeBitCast(dlsym(nil, "setxattr"), to: SetAttribute.self)
  return setxattr(path, "security.capability", value, value.count, 0) == 0
}

private func canGrantCapabilities() throws -> Bool {
  let scratch = try ScratchDirectory()
  defer { withExtendedLifetime(scratch) {} }
  try TreeFixture.write(["probe": .file([], mode: 0o755)], at: scratch.path)
  return grantCapability(to: scratch.sub("probe"))
}

@Suite(.enabled(if: try canGrantCapabilities(), "needs CAP_SETFCAP"))
struct CapabilityWarningTests {
  private static let warning = "bin/serve: capabilities are not transferred without --archive"

  private let scratch: ScratchDirectory
  private var source: String { scratch.sub("source") }

  init() throws {
    scratch = try ScratchDirectory()
    let tree: TreeFixture.Tree = [
      "bin": .directory(mode: 0o755), "bin/serve": .file([1], mode: 0o750),
      "bin/plain": .file([2], mode: 0o755), "bin/alias": .link("serve"), "data": .file([3], mode: 0o644),
    ]
    try TreeFixture.write(tree, at: source)
    try #require(grantCapability(to: source + "/bin/serve") && grantCapability(to: source + "/data"))
  }

  private func withClient(_ body: (StreamDiffClient) async throws -> Void) async throws {
    let configuration = ServerConfiguration(directory: scratch.sub("data"), port: 0)
    try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { try await body($0) }
    }
  }

  private func warnings(of body: (@escaping @Sendable (String) -> Void) async throws -> Void) async throws
    -> [String]
  {
    let warnings = AsyncCondition<[String]>([])
    try await body { warning in warnings.withLock { $0.append(warning) } }
    return warnings.withLock { $0 }
  }

  @Test("a push and a verification warn of each program whose capabilities the keyspace lacks")
  func pushAndVerification() async throws {
    try await withClient { client in
      func push(_ path: String, to name: String, _ change: (inout PushOptions) -> Void) async throws
        -> [String]
      {
        var options = PushOptions()
        options.cache = ScanCache(directory: scratch.sub("cache"))
        change(&options)
        let keyspace = try #require(KeyspaceName(name))
        return try await warnings {
          _ = try await client.push(path, to: keyspace, options: options, onWarning: $0)
        }
      }
      let first = try await push(source, to: "default") { _ in }
      let unchanged = try await push(source, to: "default") { _ in }
      let verified = try await warnings { _ = try await client.verify(source, onWarning: $0) }
      #expect(first == [Self.warning] && unchanged == first && verified == first)
      let excluded = try await push(source, to: "default") { $0.exclude = ["serve"] }
      #expect(excluded.isEmpty)
      let linked = try await push(source, to: "linked") { $0.copiesLinks = true }
      #expect(linked.map { $0.prefix(9) }.sorted() == ["bin/alias", "bin/serve"])
      let single = try await push(source + "/bin/serve", to: "single") { $0.format = .file }
      #expect(single == [String(Self.warning.dropFirst(4))])
      let archived = try await push(source, to: "archive") { $0.format = .archive }
      let remembered = try await push(source, to: "archive") { _ in }
      #expect(archived.isEmpty && remembered.isEmpty)
    }
  }

  @Test("a pull warns when it replaces a program that has capabilities")
  func replacedFile() async throws {
    try await withClient { client in
      let next = scratch.sub("next")
      let tree: TreeFixture.Tree = [
        "bin": .directory(mode: 0o755), "bin/serve": .file([4], mode: 0o750),
        "bin/plain": .file([5], mode: 0o755), "bin/alias": .link("serve"), "data": .file([3], mode: 0o644),
      ]
      try TreeFixture.write(tree, at: next)
      _ = try await client.push(next)
      var options = PullOptions()
      options.deletesOtherFiles = true
      let said = try await warnings { [options] in
        _ = try await client.pull(to: source, options: options, onWarning: $0)
      }
      #expect(said == ["bin/serve: the pull did not keep its capabilities"])
      let pulled = try await DirectorySource.scan(source)
      #expect(pulled.capabilityFiles.isEmpty)
    }
  }

  @Test("a watched tree notices capabilities that come and go")
  func watchedTree() async throws {
    let watched = WatchedTree(.source) { Issue.record("\($0)") }
    let before = try await DirectorySource.scan(source, excluding: .none, isArchive: false, watched: watched)
    #expect(before.capabilityFiles == ["bin/serve"])
    // The kernel removes capabilities with every chown.
    try #require(chown(source + "/bin/serve", getuid(), getgid()) == 0)
    try #require(grantCapability(to: source + "/bin/plain"))
    let after = try await DirectorySource.scan(source, excluding: .none, isArchive: false, watched: watched)
    #expect(after.capabilityFiles == ["bin/plain"] && watched.fullScans == 1)
  }
}
