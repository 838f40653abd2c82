import Simulator
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffFiles

/// Sessions with deltas between random versions of directories and plain values.
@Suite struct DeltaSessionTests {
  private static let pool = ReadPool(threads: 2, queued: 64)

  /// Runs one connection of a session with `--delta always`.
  /// - Returns: the sender's counters.
  /// - Throws: the receiver's error, if it has one.
  @discardableResult
  private func sync(
    _ source: some SyncSource, to sink: some SyncSink, _ kind: KeyspaceKind,
    _ change: (inout SenderOptions) -> Void = { _ in }
  ) async throws -> SyncMeter {
    let (client, server) = MemoryTransport.pair()
    var settings = AdaptationSettings()
    settings.delta = .always
    var options = SenderOptions(keyspace: .default, kind: kind)
    options.tuning = SessionTuning(settings)
    options.rules.deletions = .allowed
    // The salt is random, and no client is here to retry after a collision.
    options.blockHashBytes = 8
    change(&options)
    let sender = Task { [options] in
      defer { client.close() }
      return try await SyncSession.runSender(source: source, over: client, options: options, pool: Self.pool)
    }
    let receiving = ReceiverOptions(keyspace: .default, kind: kind)
    do {
      defer { server.close() }
      _ = try await SyncSession.runReceiver(sink: sink, over: server, options: receiving, pool: Self.pool)
    }
    _ = try await sender.value
    #expect(receiving.meter.reusedBytes.value == options.meter.reusedBytes.value)
    return options.meter
  }

  @Test("random edits, renames and copies of files arrive exactly, in one round", arguments: UInt64(1)...12)
  func directories(seed: UInt64) async throws {
    var editor = Editor(seed: seed)
    let scratch = try ScratchDirectory()
    let old = editor.files()
    let new = editor.changed(old).mapValues { TreeFixture.Node.file($0, mode: 0o644) }
    try TreeFixture.write(old.mapValues { .file($0, mode: 0o644) }, at: scratch.sub("old"))
    try TreeFixture.write(new, at: scratch.sub("new"))
    let source = try await DirectorySource.scan(scratch.sub("new"))

    let keyspace = SnapshotSink()
    try await sync(try await DirectorySource.scan(scratch.sub("old")), to: keyspace, .directory)
    let push = try await sync(source, to: keyspace, .directory) { $0.overwrites = seed.isMultiple(of: 4) }
    #expect(keyspace.snapshot.tree.root == source.tree.root)

    var rules = PullRules()
    rules.isGuarded = false
    let destination = try await DirectorySink.open(scratch.sub("old"), rules: rules)
    let pull = try await sync(keyspace.snapshot, to: destination, .directory) { $0.rules.order = .byKey }
    await destination.close()
    #expect(try TreeFixture.read(scratch.sub("old")) == new)
    for meter in [push, pull] {
      #expect(meter.round == 1 && meter.conflicts.value == 0)
      #expect(meter.plainBytes.value < meter.reusedBytes.value)
    }
  }

  @Test("colliding signatures never produce a wrong value", arguments: UInt64(1)...8)
  func collisions(seed: UInt64) async throws {
    var editor = Editor(seed: seed)
    var old = Dictionary(uniqueKeysWithValues: editor.files().map { (Array($0.utf8), $1) })
    var new = old
    for key in old.keys.sorted(by: { $0.lexicographicallyPrecedes($1) }) {
      new[key] = editor.edited(old[key] ?? [])
    }
    // With hashes of one byte, some of these 1,600 unrelated blocks are certain to collide.
    old[[0xff]] = editor.random.bytes(400_000)
    new[[0xff]] = editor.random.bytes(400_000)
    let sink = SnapshotSink(map: MapSink(old))

    let error = await #expect(throws: SyncProtocolError.self) {
      try await sync(Snapshot(new), to: sink, .plain) { $0.blockHashBytes = 1 }
    }
    #expect(error?.code == .dataLoss)
    #expect(sink.map.entries.allSatisfy { $1 == old[$0] || $1 == new[$0] })

    try await sync(Snapshot(new), to: sink, .plain)
    #expect(sink.map.entries == new)
  }

  @Test("a write after the comparison is a conflict, although no digest travelled")
  func conflicts() async throws {
    let sink = SnapshotSink(map: MapSink([[1]: [9], [2]: [9]]), compared: Snapshot([[1]: [1], [2]: [2]]))
    let meter = try await sync(Snapshot([[1]: [5]]), to: sink, .plain)
    #expect(meter.conflicts.value == 2 && meter.round == 2)
    #expect(sink.map.entries == [[1]: [5]])
  }
}

/// Makes files, and new versions of them, from a seed.
private struct Editor {
  var random: SeededRandom

  init(seed: UInt64) { random = SeededRandom(seed: seed) }

  private mutating func number(upTo limit: Int) -> Int { Int.random(in: 0...limit, using: &random) }

  mutating func files() -> [String: [UInt8]] {
    var files = ["zeros": [UInt8](repeating: 0, count: 100_000)]
    for index in 0..<20 {
      let size = number(upTo: [0, 500, 8000, 60_000, 200_000][index % 5])
      files["file-\(index)"] = random.bytes(size)
    }
    return files
  }

  /// Replaces a few ranges by nothing, by new bytes or by a copy of another range.
  mutating func edited(_ original: [UInt8]) -> [UInt8] {
    var bytes = original
    for _ in 0...number(upTo: 6) {
      let start = number(upTo: bytes.count)
      let end = min(bytes.count, start + number(upTo: 600))
      let copied = Array(bytes.dropFirst(number(upTo: bytes.count)).prefix(3000))
      bytes.replaceSubrange(start..<end, with: [[], random.bytes(40), copied][number(upTo: 2)])
    }
    return bytes
  }

  mutating func changed(_ old: [String: [UInt8]]) -> [String: [UInt8]] {
    var new: [String: [UInt8]] = [:]
    for (name, bytes) in old.sorted(by: { $0.key < $1.key }) {
      let otherName = "\(number(upTo: 1) == 0 ? "a" : "z")-\(name)"
      switch number(upTo: 7) {
      case 0: break
      case 1: new[name] = bytes
      case 2: new[otherName] = bytes
      case 3: new[otherName] = edited(bytes)
      case 4:
        new[otherName] = bytes
        new[name] = random.bytes(100)
      case 5: new["joined", default: []] += bytes
      default: new[name] = edited(bytes)
      }
    }
    return new
  }
}

/// Entries that serve as a source, and as the base of deltas.
private struct Snapshot: SyncSource, DeltaBase {
  private let content: MapContent
  private let sorted: [DigestRecord]
  let tree: MerkleTree
  let index = LogIndex.zero

  init(_ entries: [[UInt8]: [UInt8]]) {
    content = MapContent(entries)
    sorted = (try? records(of: content)) ?? []
    tree = content.tree
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]) {
    records += sorted.filter { KeyRange(from: lower, to: upper).contains($0.key) }.prefix(limit)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try content.readValues(of: keys, visit)
  }

  func expectations(of keys: [[UInt8]]) -> [StreamDiffCore.Expectation] {
    keys.map { key in sorted.first { $0.key == key }.map { .digest($0.digest) } ?? .absent }
  }
}

/// A `MapSink` that takes deltas.
private struct SnapshotSink: SyncSink {
  var map = MapSink()
  /// What the first round compares with, if the map has changed since.
  var compared: Snapshot?

  var snapshot: Snapshot { Snapshot(map.entries) }

  func content() -> any SyncContent { compared ?? snapshot }
  func seal() -> any SyncContent { snapshot }

  func apply(_ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void)
    async throws
  {
    try await map.apply(run, done: done)
  }
}
