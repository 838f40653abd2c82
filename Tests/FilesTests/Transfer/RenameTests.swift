import Foundation
import Glibc
import Simulator
import StreamDiffCore
import Synchronization
import Testing
@testable import FilesSupport
import StreamDiffFiles

/// Edits, renames, rotations and interruptions: content that is in both versions is never under no name.
@Suite struct RenameTests {
  private static let pool = ReadPool(threads: 2, queued: 64)
  private static let versions = 8

  private let scratch: ScratchDirectory
  private var dest: String { scratch.sub("dest") }

  init() throws { scratch = try ScratchDirectory() }

  private func source(_ editor: TreeEditor) async throws -> DirectorySource {
    let path = scratch.sub(UUID().uuidString)
    try TreeFixture.write(editor.tree, at: path)
    return try await DirectorySource.scan(path)
  }

  // MARK: Push

  private func push(
    _ source: DirectorySource, to keyspace: WatchedKeyspace, delta: AdaptationSettings.DeltaChoice
  ) async throws {
    let (client, server) = MemoryTransport.pair()
    var settings = AdaptationSettings()
    settings.delta = delta
    var options = SenderOptions(keyspace: .default, kind: .directory)
    options.tuning = SessionTuning(settings)
    options.rules.deletions = .allowed
    options.blockHashBytes = 8
    let sender = Task { [options] in
      defer { client.close() }
      return try await SyncSession.runSender(source: source, over: client, options: options, pool: Self.pool)
    }
    do {
      defer { server.close() }
      let receiving = ReceiverOptions(keyspace: .default, kind: .directory)
      _ = try await SyncSession.runReceiver(sink: keyspace, over: server, options: receiving, pool: Self.pool)
    } catch {
      _ = await sender.result
      throw error
    }
    _ = try await sender.value
    #expect(options.meter.round == 1)
  }

  @Test(
    "a keyspace has such content under some name wherever a push can end",
    arguments: Seed.chosen(count: 150, sample: 18))
  func pushes(seed: Seed) async throws {
    var editor = TreeEditor(seed: seed.number)
    // Without deltas a receiver takes no atomic groups, so that every cycle needs a spare name.
    let takesDeltas = seed.number % 3 > 0
    let delta: AdaptationSettings.DeltaChoice = seed.number % 3 == 1 ? .never : .always
    var entries: [[UInt8]: [UInt8]] = [:]
    var cuts = 0
    for version in 0..<Self.versions {
      let source = try await source(editor)
      let kept = try WatchedKeyspace.contents(of: entries).intersection(editor.files.values)
      // An interrupted push is repeated, or followed by one of the next version.
      let isRepeated = version == Self.versions - 1 || editor.random.oneIn(2)
      let limit = version == 0 ? Int.max : editor.random.below(12)
      for limit in isRepeated ? [limit, .max] : [limit] {
        let keyspace = WatchedKeyspace(entries, keeping: kept, takesDeltas: takesDeltas, cutAfter: limit)
        do { try await push(source, to: keyspace, delta: delta) } catch is WatchedKeyspace.Cut { cuts += 1 }
        #expect(keyspace.faults.isEmpty, "version \(version); \(seed.replay("RenameTests"))")
        entries = keyspace.entries
        if limit == .max { #expect(MapContent(entries).tree.root == source.tree.root) }
      }
      editor.edit()
    }
    // A delta group may hold a whole push.
    #expect(cuts > 0 || takesDeltas && delta == .always)
  }

  @Test(
    "a log that grew before its rotation is written before its old name is replaced",
    arguments: [(100, "log.1"), (100, "log-2026-01-31"), (testSize(200_000, sample: 60_000), "z/archived")],
    [false, true])
  func grownLog(file: (bytes: Int, name: String), replacesOlderLog: Bool) async throws {
    var random = SplitMix64(seed: 1)
    let grown = (0..<file.bytes + 50).map { _ in UInt8.random(in: 0...255, using: &random) }
    let old = Array(grown.prefix(file.bytes))
    func version(_ files: [String: [UInt8]]) async throws -> DirectorySource {
      let path = scratch.sub(UUID().uuidString)
      var tree = files.mapValues { TreeFixture.Node.file($0, mode: 0o644) }
      tree["z"] = .directory(mode: 0o755)
      try TreeFixture.write(tree, at: path)
      return try await DirectorySource.scan(path)
    }
    let first = WatchedKeyspace([:], keeping: [], takesDeltas: false, cutAfter: .max)
    let before = try await version(replacesOlderLog ? ["log": old, file.name: [1]] : ["log": old])
    try await push(before, to: first, delta: .never)
    let after = try await version(["log": [2], file.name: grown])
    for limit in 0... {
      let keyspace = WatchedKeyspace(first.entries, keeping: [], takesDeltas: false, cutAfter: limit)
      var wasCut = false
      do { try await push(after, to: keyspace, delta: .never) } catch is WatchedKeyspace.Cut { wasCut = true }
      let contents = try WatchedKeyspace.contents(of: keyspace.entries)
      #expect(contents.contains(old) || contents.contains(grown), "after \(limit) operations")
      guard !wasCut else { continue }
      #expect(limit > 2 && contents == [[2], grown])
      return
    }
  }

  // MARK: Pull

  private func contents() throws -> Set<[UInt8]> {
    var contents: Set<[UInt8]> = []
    for case (let path, .file(let bytes, _)) in try TreeFixture.read(dest) where !path.hasSuffix(".part") {
      contents.insert(bytes)
    }
    return contents
  }

  @Test(
    "DEST has such content under some name after cut connections, abandoned pulls and skipped names",
    arguments: Seed.chosen(count: 100, sample: 12))
  func pulls(seed: Seed) async throws {
    let replay = Comment(rawValue: seed.replay("RenameTests"))
    var editor = TreeEditor(seed: seed.number)
    try TreeFixture.write(editor.tree, at: dest)
    for _ in 0..<Self.versions {
      editor.edit()
      var source = try await source(editor)
      var kept = try contents().intersection(editor.files.values)
      let obstacle = try blockNewName(of: &editor)
      var sink = try await DirectorySink.open(dest)
      for _ in 0..<editor.random.below(4) {
        try await transfer(source, into: sink, limit: editor.random.below(16))
        if editor.random.oneIn(2) {
          await sink.close(keepingPartialFiles: editor.random.oneIn(2))
          sink = try await DirectorySink.open(dest)
        }
        #expect(try contents().isSuperset(of: kept), replay)
        guard obstacle == nil, editor.random.oneIn(3) else { continue }
        // The next connection finds a newer version.
        editor.edit()
        source = try await self.source(editor)
        kept.formIntersection(editor.files.values)
      }
      try await transfer(source, into: sink)
      #expect(try contents().isSuperset(of: kept), replay)
      let skipped = try await sink.summary().skipped.map { "\(printable($0.path)): \($0.reason)" }
      #expect(skipped.isEmpty == (obstacle == nil), "\(skipped); \(replay)")
      await sink.close()
      if let obstacle {
        try FileManager.default.removeItem(atPath: obstacle)
        sink = try await DirectorySink.open(dest)
        try await transfer(source, into: sink)
        await sink.close()
      }
      let (found, wanted) = (try TreeFixture.read(dest), editor.tree)
      let differing = Set(found.keys).union(wanted.keys).filter { found[$0] != wanted[$0] }
      try #require(differing.isEmpty, "\(differing); \(replay)")
    }
  }

  /// Sometimes gives the name of a new file to a directory that no pull removes.
  /// - Returns: the directory's path.
  private func blockNewName(of editor: inout TreeEditor) throws -> String? {
    guard editor.random.oneIn(2) else { return nil }
    for path in editor.files.keys.sorted().map({ "\(dest)/\($0)" }) where mkdir(path, 0o755) == 0 {
      try #require(mkfifo("\(path)/pipe", 0o600) == 0)
      return path
    }
    return nil
  }

  @Test("a connection that breaks after the last operation is followed by a round that settles it")
  func cutBeforeSeal() async throws {
    let (one, two) = (TreeFixture.Node.file([1], mode: 0o644), TreeFixture.Node.file([2], mode: 0o644))
    try TreeFixture.write(["x": one, "y": two], at: dest)
    try TreeFixture.write(["x": two, "y": one, "z": .directory(mode: 0o755)], at: scratch.sub("new"))
    let source = try await DirectorySource.scan(scratch.sub("new"))
    let sink = try await DirectorySink.open(dest)
    try await transfer(source, into: sink, limit: 100)
    #expect(try await sink.content().tree.root != source.tree.root)
    #expect(try await transfer(source, into: sink) == 1)
    await sink.close()
    #expect(try TreeFixture.read(dest) == TreeFixture.read(scratch.sub("new")))
  }
}

/// A directory keyspace that reads its files at every point at which a push can end: after each delta group, and after
/// each operation outside a group.
private final class WatchedKeyspace: SyncSink {
  struct Cut: Error {}

  private struct State {
    var entries: [[UInt8]: [UInt8]]
    var applied = 0
    var isGroupNext = false
    var faults: [String] = []
  }

  private let state: Mutex<State>
  private let kept: Set<[UInt8]>
  private let takesDeltas: Bool
  private let limit: Int

  init(_ entries: [[UInt8]: [UInt8]], keeping kept: Set<[UInt8]>, takesDeltas: Bool, cutAfter limit: Int) {
    state = Mutex(State(entries: entries))
    self.kept = kept
    self.takesDeltas = takesDeltas
    self.limit = limit
  }

  var entries: [[UInt8]: [UInt8]] { state.withLock { $0.entries } }
  var faults: [String] { state.withLock { $0.faults } }

  static func contents(of entries: [[UInt8]: [UInt8]]) throws -> Set<[UInt8]> {
    var contents: Set<[UInt8]> = []
    for case .file(_, let bytes) in try PushedTree.read(entries).values { contents.insert(bytes) }
    return contents
  }

  func content() -> any SyncContent {
    guard takesDeltas else { return MapContent(entries) }
    return Base(entries) { self.state.withLock { $0.isGroupNext = true } }
  }

  func seal() -> any SyncContent { content() }

  func apply(_ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void) throws {
    try state.withLock { state in
      let operations = run.operations.operations
      for step in exchange(&state.isGroupNext, with: false) ? [operations] : operations.map({ [$0] }) {
        guard state.applied < limit else { throw Cut() }
        for operation in step {
          switch operation.change {
          case .put(let value): state.entries[operation.key] = value
          case .delete: state.entries[operation.key] = nil
          }
        }
        state.applied += step.count
        if try !Self.contents(of: state.entries).isSuperset(of: kept) {
          state.faults.append(
            "content has no name after \(step.map { printable($0.key.prefix { $0 != 0 }) })")
        }
      }
    }
    done(.success(AppliedRun()))
  }

  /// The base of deltas. A receiver asks it for expectations once for each group, just before it applies the group.
  private struct Base: SyncContent, DeltaBase {
    let tree: MerkleTree
    let index = LogIndex.zero
    private let values: MapContent
    private let records: [DigestRecord]
    private let onGroup: @Sendable () -> Void

    init(_ entries: [[UInt8]: [UInt8]], onGroup: @escaping @Sendable () -> Void) {
      values = MapContent(entries)
      (records, tree) = PushedTree.digests(of: entries)
      self.onGroup = onGroup
    }

    func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into found: inout [DigestRecord]) {
      found += PushedTree.page(of: records, from: lower, to: upper).prefix(limit)
    }

    func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
      try values.readValues(of: keys, visit)
    }

    func expectations(of keys: [[UInt8]]) -> [StreamDiffCore.Expectation] {
      onGroup()
      return keys.map { _ in .any }
    }
  }
}
