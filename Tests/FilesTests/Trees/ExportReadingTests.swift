import Foundation
import StreamDiffCore
import Synchronization
import Testing
@testable import FilesSupport
import StreamDiffFiles

@Suite struct ExportReadingTests {
  private typealias Entries = [(key: [UInt8], value: [UInt8])]

  /// Counts how often each part of an export is read.
  private final class CountedBytes: ExportBytes {
    let reads: Mutex<[Int: Int]> = Mutex([:])
    private let bytes: [UInt8]

    init(_ bytes: [UInt8]) { self.bytes = bytes }

    var count: Int { bytes.count }

    func lend<Value>(_ range: Range<Int>, to body: (UnsafeRawBufferPointer) throws -> Value) throws -> Value {
      reads.withLock { $0[range.lowerBound, default: 0] += 1 }
      return try bytes.lend(range, to: body)
    }
  }

  /// A directory with one file of some hundred pieces between two small ones.
  private let entries: Entries
  /// The positions in `entries` of the large file's pieces.
  private let pieces: [Int]

  init() async throws {
    let scratch = try ScratchDirectory()
    var random = SplitMix64(seed: 1)
    let large: [UInt64] = (0..<500_000).map { _ in random.next() }
    try large.withUnsafeBytes { try Data($0).write(to: URL(fileURLWithPath: scratch.sub("large"))) }
    for name in ["a", "z"] { try Data(name.utf8).write(to: URL(fileURLWithPath: scratch.sub(name))) }
    let source = try await DirectorySource.scan(scratch.path)
    let keys: [[UInt8]] = try records(of: source).map(\.key)
    var found: Entries = []
    try source.readValues(of: keys) { found.append((keys[$0], $1.withUnsafeBytes { Array($0) })) }
    extendLifetime(scratch)
    entries = found
    pieces = keys.indices.filter { keys[$0].starts(with: "large\0\u{2}".utf8) }
  }

  private static func digested(_ entries: Entries) -> [DigestRecord] {
    var hash = SHA256()
    return entries.map { key, value in
      DigestRecord(
        key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
    }
  }

  /// An export with two entries in each block.
  /// - Parameter stated: the entries whose root the manifest has, if those are others.
  private static func export(_ entries: Entries, stating stated: Entries? = nil) throws -> [UInt8] {
    var file = ExportFormat.header(.plain)
    var index = ExportIndex(.plain)
    for start in stride(from: 0, to: entries.count, by: 2) {
      var block = ExportBlock()
      for (key, value) in entries[start...].prefix(2) {
        key.withUnsafeBytes { key in value.withUnsafeBytes { block.append(key: key, value: $0) } }
      }
      let part = try ExportFormat.block(block.plain)
      index.add(blockOf: part.count, firstKey: block.firstKey, in: .default)
      file += part
    }
    var builder = MerkleTreeBuilder()
    for record in digested(stated ?? entries) {
      builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
    }
    let keyspace = SnapshotManifest.Keyspace(
      name: .default, kind: .directory, position: builder.finish().position)
    let manifest = SnapshotManifest(index: .zero, kind: .export, created: 0, keyspaces: [keyspace])
    return file + ExportFormat.tail(index: index.encode(with: manifest, origin: nil), at: index.end)
  }

  private static func open(_ bytes: any ExportBytes) async throws -> any SyncSource {
    try await ExportReader(bytes, path: "export").content(of: .default, meter: ScanMeter())
  }

  /// Reads all records, and then each value alone in an order that jumps between the blocks.
  private static func expect(_ entries: Entries, in source: any SyncSource) throws {
    var found: [DigestRecord] = []
    try source.readRecords(from: [], to: nil, limit: .max, into: &found)
    #expect(found == digested(entries))
    var random = SplitMix64(seed: 2)
    for (key, value) in entries.shuffled(using: &random) {
      var read: [UInt8]?
      try source.readValues(of: [key]) { read = $1.withUnsafeBytes { Array($0) } }
      #expect(read == value)
    }
  }

  @Test("a block of a large file is read once for its checksum, and once for all of its pieces")
  func unpacksOnce() async throws {
    let bytes = CountedBytes(try Self.export(entries))
    let source = try await Self.open(bytes)
    try Self.expect(entries, in: source)
    let counts: [Int] = bytes.reads.withLock { Array($0.values) }
    #expect(counts.count > 64, "the file must not fit the cache of blocks")
    // The exceptions are the header, the footer, and the blocks that have more than pieces of that file.
    #expect(counts.count { $0 > 2 } <= 6)
  }

  @Test("ranges of records end where they should, also within a large file")
  func ranges() async throws {
    let source = try await Self.open(Self.export(entries))
    let all = Self.digested(entries)
    for start in stride(from: 0, to: all.count - 5, by: 7) {
      var found: [DigestRecord] = []
      try source.readRecords(from: all[start].key, to: all[start + 5].key, limit: .max, into: &found)
      try source.readRecords(from: all[start].key + [0], to: nil, limit: 3, into: &found)
      #expect(found == Array(all[start..<start + 5]) + all[start + 1..<start + 4])
    }
  }

  @Test("a keyspace is read as it is if a file lists a piece that it lacks")
  func listDiffers() async throws {
    var entries = entries
    entries.remove(at: pieces[pieces.count / 2])
    try Self.expect(entries, in: await Self.open(Self.export(entries)))
  }

  @Test("a wrong checksum within a large file is found before the first read")
  func wrongChecksum() async throws {
    var file = try Self.export(entries)
    file[file.count / 2] ^= 1
    let damaged: [UInt8] = file
    await #expect(throws: ExportDamage.self) { try await Self.open(damaged) }
  }

  @Test("a wrong piece under a right checksum is never returned, and fails a verification")
  func wrongPiece() async throws {
    var altered = entries
    let position: Int = pieces[pieces.count / 2]
    altered[position].value[0] ^= 1
    let file = try Self.export(altered, stating: entries)
    let source = try await Self.open(file)
    #expect(throws: ExportDamage.self) { try source.readValues(of: [entries[position].key]) { _, _ in } }
    #expect(throws: ExportDamage.self) { try ExportReader(file, path: "export").verify() }
  }
}
