import Glibc
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffFiles

/// Complete sessions in which a pull skips some paths and does all the rest.
@Suite struct SkippedEntriesTests {
  private static let pool = ReadPool(threads: 2, queued: 64)

  private let scratch: ScratchDirectory
  private var dest: String { scratch.sub("dest") }

  init() throws { scratch = try ScratchDirectory() }

  /// Runs a session between a server with the content that `operations` make and a pull into DEST.
  private func pull(_ operations: [KeyOperation], _ rules: PullRules = PullRules()) async throws
    -> PullSummary
  {
    var entries: [[UInt8]: [UInt8]] = [:]
    for case (let key, .put(let value)) in operations.map({ ($0.key, $0.change) }) { entries[key] = value }
    let source = MapContent(entries)
    let (client, server) = MemoryTransport.pair()
    var sending = SenderOptions(keyspace: .default, kind: .directory)
    (sending.rules.deletions, sending.rules.order) = (.allowed, .byKey)
    let options = sending
    let sender = Task {
      defer { server.close() }
      return try await SyncSession.runSender(source: source, over: server, options: options, pool: Self.pool)
    }
    let sink = try await DirectorySink.open(dest, rules: rules)
    do {
      defer { client.close() }
      let report = try await SyncSession.runReceiver(
        sink: sink, over: client,
        options: ReceiverOptions(keyspace: .default, kind: .directory), pool: Self.pool)
      switch report.outcome {
      case .equal, .sealed: break
      default: Issue.record("both sides do not agree on the rest: \(report.outcome)")
      }
      _ = try await sender.value
    } catch {
      await sink.close()
      throw error
    }
    let summary = try await sink.summary()
    await sink.close()
    return summary
  }

  private static func file(_ path: String, _ pieces: [UInt8]..., lacking: Int? = nil) -> [KeyOperation] {
    [PeerOperation.put(path, PeerOperation.file(pieces))]
      + pieces.enumerated().filter { $0.offset != lacking }.map { PeerOperation.piece(path, $0.element) }
  }

  struct Broken: Sendable, CustomStringConvertible {
    let description: String
    let operations: [KeyOperation]
    let skipped: [String]
  }

  /// Operations beside those of `complete`.
  static let broken: [Broken] = [
    Broken(
      description: "a piece is missing", operations: file("m", [1, 1], [2, 2], [3, 3], lacking: 1),
      skipped: ["m"]),
    Broken(
      description: "a page of a list is missing",
      operations: [
        PeerOperation.put(
          "m", [1, 1, 0, 0xa4, 0x01, 1] + Array(PeerOperation.file([PeerOperation.content])[6...]))
      ],
      skipped: ["m"]),
    Broken(
      description: "a file and a directory have one name",
      operations: file("m", [1]) + [PeerOperation.put("m/", PeerOperation.directory)] + file("m/f", [2])
        + [PeerOperation.put("m/d/", PeerOperation.directory)] + file("m/d/f", [3]),
      skipped: ["m/", "m/d/", "m/d/f", "m/f"]),
    Broken(
      description: "a link and a directory have one name",
      operations: [
        PeerOperation.put("m", PeerOperation.link("..")), PeerOperation.put("m/", PeerOperation.directory),
      ]
        + file("m/f", [2]),
      skipped: ["m/", "m/f"]),
    Broken(
      description: "a directory has no record", operations: file("m/f", [1]) + file("m/g", [2], [3]),
      skipped: ["m/f", "m/g"]),
  ]

  private static let complete =
    file("a", [7, 8]) + [PeerOperation.put("z/", PeerOperation.directory)] + file("z/f", [9])

  @Test(
    "an entry that a keyspace has incompletely is skipped by name, and all the rest is pulled",
    arguments: broken)
  func skipped(_ broken: Broken) async throws {
    for _ in 0..<2 {
      let summary = try await pull(Self.complete + broken.operations)
      #expect(summary.skipped.map { String(decoding: $0.path, as: UTF8.self) }.sorted() == broken.skipped)
      let tree = try TreeFixture.read(dest)
      #expect(tree["a"] == .file([7, 8], mode: 0o644))
      #expect(tree["z/f"] == .file([9], mode: 0o644))
      #expect(tree.keys.allSatisfy { !$0.contains(".part") })
      #expect(summary.root == (try await DirectorySource.scan(dest)).tree.root)
    }
    // The keyspace is repaired.
    let repaired = try await pull(Self.complete + Self.file("m", [1, 1], [2, 2], [3, 3]))
    #expect(repaired.skipped.isEmpty)
    #expect(try TreeFixture.read(dest)["m"] == .file([1, 1, 2, 2, 3, 3], mode: 0o644))
  }

  @Test("DEST keeps its old entry where one is skipped", arguments: [[1, 1, 2, 2, 3, 3], [5]] as [[UInt8]])
  func keepsOld(old: [UInt8]) async throws {
    try TreeFixture.write(["m": .file(old, mode: 0o644), "gone": .file([1], mode: 0o644)], at: dest)
    let summary = try await pull(Self.complete + Self.file("m", [1, 1], [2, 2], [3, 3], lacking: 1))
    #expect(summary.skipped.map(\.path) == [Array("m".utf8)])
    let tree = try TreeFixture.read(dest)
    #expect(tree["m"] == .file(old, mode: 0o644))
    #expect(tree["gone"] == nil)
    #expect((summary.entries, summary.changed, summary.deleted) == (3, 3, 1))
  }

  @Test("a directory with an entry that no pull removes stays, is named, and hinders nothing else")
  func unremovable() async throws {
    try TreeFixture.write(
      ["d": .directory(mode: 0o755), "d/pipe": .other, "d/file": .file([1], mode: 0o644)], at: dest)
    let summary = try await pull(Self.complete)
    #expect(summary.skipped.map(\.path) == [Array("d/".utf8)])
    #expect(Set(try TreeFixture.read(dest).keys) == ["a", "z", "z/f", "d", "d/pipe"])
  }

  @Test("--no-delete: entries that only DEST has stay, also where they have the name of another")
  func keepsOthers() async throws {
    try TreeFixture.write(
      [
        "own": .file([1], mode: 0o644), "a": .directory(mode: 0o755), "a/own": .file([2], mode: 0o644),
        "z": .file([3], mode: 0o644),
      ], at: dest)
    var rules = PullRules()
    rules.keepsOthers = true
    let summary = try await pull(Self.complete + Self.file("new", [4]), rules)
    #expect(summary.skipped.map { String(decoding: $0.path, as: UTF8.self) }.sorted() == ["a", "z/", "z/f"])
    #expect(Set(try TreeFixture.read(dest).keys) == ["own", "a", "a/own", "z", "new"])
    #expect(summary.deleted == 0)
    #expect(summary.root == (try await DirectorySource.scan(dest)).tree.root)
  }

  @Test("an excluded entry that a server sends is refused, and not written")
  func excluded() async throws {
    var rules = PullRules()
    rules.exclusions = try Exclusions(["z/"])
    let error = await #expect(throws: FileError.self) { _ = try await pull(Self.complete, rules) }
    #expect(error?.detail.contains("--exclude") == true)
    #expect(try TreeFixture.read(dest)["z"] == nil)
  }

  @Test("a keyspace that was emptied since the comparison deletes nothing")
  func limit() async throws {
    try TreeFixture.write(["x": .file([1], mode: 0o644), "y": .file([2], mode: 0o644)], at: dest)
    var rules = PullRules()
    rules.isGuarded = true
    let error = await #expect(throws: SyncLocalError.self) { _ = try await pull(Self.complete, rules) }
    #expect(error?.code == .tooManyDeletions(count: 2, of: 2))
    #expect(Set(try TreeFixture.read(dest).keys).isSuperset(of: ["x", "y"]))
    rules.isGuarded = false
    #expect(try await pull(Self.complete, rules).deleted == 2)
  }
}
