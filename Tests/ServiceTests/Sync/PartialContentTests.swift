import StreamDiffCore
import StreamDiffService
import StreamDiffSync
import StreamDiffWire
import Synchronization
import Testing

/// The keys of a directory keyspace. It counts the records that are read.
private final class Listing: SyncSource {
  let records: [DigestRecord]
  let tree: MerkleTree
  let recordsRead = Count()

  /// Gives each file a piece, and adds the directories.
  init(files: some Sequence<String>) {
    var keys: Set<[UInt8]> = []
    for path in files.map({ Array($0.utf8) }) {
      keys.formUnion([DirectoryKey.record(path), DirectoryKey.piece(path, SHA256.digest(path))])
      for end in path.indices where path[end] == UInt8(ascii: "/") {
        keys.insert(DirectoryKey.record(Array(path[...end])))
      }
    }
    records = keys.sorted { KeyOrder.precedes($0, $1) }.map {
      DigestRecord(key: $0, digest: SHA256.digest($0), valueBytes: 0)
    }
    var builder = MerkleTreeBuilder()
    for record in records { builder.append(key: record.key, digest: record.digest, valueBytes: 0) }
    tree = builder.finish()
  }

  var index: LogIndex { .zero }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into found: inout [DigestRecord]) {
    let page = records.lazy.filter { KeyRange(from: lower, to: upper).contains($0.key) }.prefix(limit)
    let before = found.count
    found += page
    recordsRead.add(found.count - before)
  }

  func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
    throw SyncLocalError(.sourceFailed, "a listing has no values")
  }
}

struct PartialContentTests {
  private func part(_ paths: [String], of listing: Listing) async throws -> PartialContent<Listing> {
    let pool = ReadPool(threads: 1, queued: 8)
    defer { pool.stop() }
    let exclusions = try Exclusions(patterns: [], paths: paths)
    return try await PartialContent(listing, without: exclusions, isDirectory: true, on: pool)
  }

  @Test("a selection has the root of a tree with only its files, and reads no others", arguments: 1...20)
  func selection(seed: UInt64) async throws {
    var random = SplitMix64(seed: seed)
    // These names sort around the "/" after "b".
    let names = ["b", "b.", "b0", "b-c", "bb", "a"]
    let files = Set((0..<80).map { _ in (0..<3).map { _ in names.randomElement(using: &random)! } })
      .map { $0.joined(separator: "/") }.sorted()
    let paths = (0..<3).map { _ in
      files.randomElement(using: &random)!.split(separator: "/").prefix(.random(in: 1...3, using: &random))
        .joined(separator: "/")
    }
    let expected = Listing(files: files.filter { file in paths.contains { "\(file)/".hasPrefix("\($0)/") } })
    let listing = Listing(files: files)
    let part = try await part(paths, of: listing)
    #expect(part.tree.root == expected.tree.root)
    #expect(listing.recordsRead.value <= expected.records.count + paths.count)
    var records: [DigestRecord] = []
    try part.readRecords(
      from: expected.records[1].key, to: expected.records.last?.key, limit: .max, into: &records)
    #expect(records.map(\.key) == expected.records.dropFirst().dropLast().map(\.key))
  }

  @Test("a selection may take several pages")
  func pages() async throws {
    let files = (0..<SyncLimits.recordsPerRead).map { "a/\($0)" } + ["c/file"]
    let part = try await part(["a", "c"], of: Listing(files: files + ["b/file"]))
    #expect(part.tree.root == Listing(files: files).tree.root)
  }

  @Test("a path that does not exist is an error", arguments: ["a/b", "a/bc/d", "b"])
  func missing(path: String) async {
    let status = await #expect(throws: GRPCStatus.self) {
      try await part([path], of: Listing(files: ["a/bc"]))
    }
    #expect(status?.code == .notFound)
  }
}

struct FileCounterTests {
  private static let files = (0..<4000).map { "\($0 % 7)/\($0)" }

  @Test("a count reads only what has changed since the last one")
  func incremental() throws {
    let counter = FileCounter()
    let first = Listing(files: Self.files)
    #expect(try counter.files(in: first) { true } == 4000)
    #expect(try counter.files(in: first) { true } == 4000)
    #expect(first.recordsRead.value == first.records.count)
    let second = Listing(files: Self.files + ["3/new"])
    #expect(try counter.files(in: second) { true } == 4001)
    #expect(second.recordsRead.value <= 2048)
    #expect(try counter.files(in: Listing(files: [])) { true } == 0)
  }

  @Test("counts that run out of time add up to the result, also with a cache that forgets")
  func interrupted() throws {
    let counter = FileCounter(capacity: 12)
    let listing = Listing(files: Self.files)
    let results = try (0..<40).map { _ in try counter.files(in: listing) { false } }
    #expect(results.first == .some(nil) && results.last == 4000)
  }
}
