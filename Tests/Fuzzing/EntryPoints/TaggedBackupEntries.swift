import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension EntryPoints {
  /// The tagged versions in exports and repositories.
  static let taggedBackups = [
    EntryPoint("tagged-history", seeds: { [TaggedSample.history.encode()] }) { input, seen in
      guard let history = TaggedHistory(decoding: input) else { return }
      seen.note(count: history.versions.count)
      let restored: [VersionRecord] = history.restored(after: .unknown, at: LogIndex(9), now: .max)
      try require(
        restored.allSatisfy { VersionRecord(decoding: $0.encode()) == $0 }, "a restored version is invalid")
      try require(
        restored.map(\.position).starts(with: history.older.map(\.position)),
        "a restore loses a tagged version")
    },
    EntryPoint("export-version-block", maximumBytes: 2048, cost: 2, seeds: { [TaggedSample.block] }) {
      input, seen in
      try ExportReader(TaggedSample.file(block: input), path: "export").verify()
      seen.note("accepted")
      let changes: [VersionChange] = VersionChange.list(decoding: input) ?? []
      try require(changes.contains(TaggedSample.change), "a version without its entry passed verification")
    },
    EntryPoint(
      "export-version-list", maximumBytes: 2048, cost: 2, seeds: { [(try? TaggedSample.list()) ?? []] }
    ) {
      input, seen in
      let reader = try ExportReader(TaggedSample.file(list: input), path: "export")
      seen.note(count: reader.histories.count)
      try reader.verify()
    },
    EntryPoint("repository-history", seeds: { [TaggedSample.table] }) { input, seen in
      let table = try HistoryTable(decoding: input)
      seen.note(count: table.segments.joined().count)
      let header: Int = RootPatchHeader.byteCount
      try require(table.encode(of: .plain)[header...] == input[header...], "a table has two encodings")
    },
    EntryPoint("repository-history-manifest", seeds: { [TaggedSample.manifest.encoded] }) { input, seen in
      let manifest = try RepositoryManifest(decoding: input)
      seen.note(count: manifest.keyspaces.count { $0.history != nil })
      try require(manifest.encoded == input, "a manifest has two encodings")
    },
  ]
}

/// A keyspace that is empty now, and had one entry in its tagged version.
private enum TaggedSample {
  static let change = VersionChange(key: [1], value: [2, 3])
  static let object = ObjectReference(generation: 1, digest: SHA256.digest([]), bytes: 20)
  private static let page = 4096

  static let history: TaggedHistory = {
    var hasher = SHA256()
    var builder = MerkleTreeBuilder()
    builder.append(key: [1], digest: EntryDigest.of(key: [1], value: [2, 3], using: &hasher), valueBytes: 2)
    let note = VersionNote(session: SessionID(high: 1, low: 2), time: 3, writer: "writer", message: "first")
    let tagged = VersionRecord(
      number: .first, position: KeyspacePosition(root: builder.finish().root, entries: 1, bytes: 3),
      index: .zero,
      note: note, tags: [VersionTag("stable")!])
    let head = VersionRecord(number: VersionNumber(2), position: .empty, index: .zero, note: note)
    return TaggedHistory(of: [tagged, head], keep: 10)!
  }()

  static let block: [UInt8] = {
    var bytes: [UInt8] = []
    for each in [change, VersionChange(key: [4], value: nil)] { each.append(to: &bytes) }
    return bytes
  }()

  static let table: [UInt8] = {
    var segment = HistoryTable.Segment()
    (segment.plainBytes, segment.index, segment.values) = (3, [object], [object])
    return HistoryTable(history, segments: [[segment]]).encode(of: .plain)
  }()

  static let manifest: RepositoryManifest = {
    var keyspace = RepositoryManifest.Keyspace(
      name: .default, kind: .plain, position: .empty, keptVersions: 10)
    keyspace.history = StoredHistory(digest: object.digest, table: object, parts: [object])
    return RepositoryManifest(
      version: 1, time: 2, message: "", origin: .backup(index: LogIndex(3), history: nil),
      keyspaces: [keyspace])
  }()

  static func file(block: [UInt8] = block) throws -> [UInt8] {
    let manifest = SnapshotManifest(
      index: LogIndex(7), kind: .export, created: 1,
      keyspaces: [.init(name: .default, kind: .plain, position: .empty)])
    var section = ExportVersionWriter(
      index: ExportIndex(.plain).encode(with: manifest, origin: nil), at: page)
    let part: [UInt8] = try ExportFormat.block(block)
    section.add(block: part, of: .first)
    var saved: TaggedHistory = history
    saved.ledger.wasStableRemoved = true
    section.add(saved, ofKeyspace: 0)
    return ExportFormat.header(.plain) + section.index + part + section.tail
  }

  /// The start of the list, which is the fourth page.
  static func list() throws -> [UInt8] { Array(try file()[(3 * page)...].prefix(400)) }

  /// The file with another list, and valid checksums.
  static func file(list: [UInt8]) throws -> [UInt8] {
    var bytes: [UInt8] = try file()
    bytes.replaceSubrange(3 * page..<3 * page + list.count, with: list)
    for checked in [3 * page..<4 * page - 4, page..<5 * page - 4] {
      let checksum = [UInt8](littleEndian: CRC32C(Array(bytes[checked])).rawValue)
      bytes.replaceSubrange(checked.upperBound..<checked.upperBound + 4, with: checksum)
    }
    return bytes
  }
}
