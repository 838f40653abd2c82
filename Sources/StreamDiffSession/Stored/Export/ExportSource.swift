package import StreamDiffCore

/// One version of a keyspace in a backup, as the source of a push.
package protocol BackupContent: SyncSource {
  var kind: KeyspaceKind { get }
  /// Whether a filter may have left entries out.
  var isPartial: Bool { get }
  var warnings: [String] { get }
}

/// One keyspace of an export file, as the source of a push.
///
/// The pieces of a file are stored in digest order, and read in file order. The unpacked blocks of a large file
/// therefore wait in `TMPDIR`, within a quarter of its free space. Without that space they are unpacked again, which is
/// several times slower.
package final class ExportSource: BackupContent, DeltaBase {
  /// The entries that the exclusions leave.
  private struct Selection: ~Copyable {
    let kind: KeyspaceKind
    let exclusions: Exclusions
    /// Stays empty without exclusions.
    var builder: MerkleTreeBuilder = MerkleTreeBuilder()
    var counted: Int = 0

    mutating func add(_ key: [UInt8], digest: Digest, valueBytes: Int) {
      guard !ExportSource.excludes(key, kind, exclusions) else { return }
      if !exclusions.isEmpty { builder.append(key: key, digest: digest, valueBytes: valueBytes) }
      if kind == .plain || DirectoryKey.isRecord(key) && !DirectoryKey.isDirectory(key.dropLast()) {
        counted += 1
      }
    }

    consuming func finish(of complete: MerkleTree, in entries: ExportEntries) -> Checked {
      let (isWhole, count) = (exclusions.isEmpty, counted)
      let reduced = builder.finish()
      return Checked(entries: entries, tree: isWhole ? complete : reduced, counted: count)
    }
  }

  /// A keyspace that has its root.
  private struct Checked {
    let entries: ExportEntries
    let tree: MerkleTree
    let counted: Int
    /// The records of the first blocks that had to be hashed.
    var records: [[DigestRecord]?] = []
  }

  /// Bounds the memory of `Checked.records` to about 10 MiB.
  private static let keptRecords: Int = 64 << 10

  package let kind: KeyspaceKind
  package let pushState: PushState
  package let deadlines: (any SyncSource)?
  /// Warns if the export has an older version in place of the newest.
  package let warnings: [String]
  private let reader: ExportReader
  private let exclusions: Exclusions
  private let checked: Checked

  package var tree: MerkleTree { checked.tree }
  package var countedEntries: Int { checked.counted }
  package var isPartial: Bool { reader.manifest.kind == .partialExport }

  package var readsInAnyOrder: Bool { true }

  /// Checks the checksums and the root of the keyspace, so that a damaged file changes nothing on the server. Blocks.
  /// - Parameter hashesAll: also hashes the pieces of large files now, and not only when they are read.
  package convenience init(
    _ reader: ExportReader, keyspace name: KeyspaceName, excluding exclusions: Exclusions, meter: ScanMeter,
    hashesAll: Bool = false
  ) throws {
    guard let keyspace = reader.manifest[name] else {
      let names = reader.manifest.listedKeyspaces.prefix(20).map(\.name.description).joined(separator: ", ")
      let problem =
        reader.gaps.warnings(about: "the export", in: name).first ?? "the export has no keyspace \(name)"
      throw FileError(.incomplete, path: reader.path, "\(problem); it has: \(names)")
    }
    try self.init(reader, keyspace, exclusions, meter, hashesAll: hashesAll)
  }

  private init(
    _ reader: ExportReader, _ keyspace: SnapshotManifest.Keyspace, _ exclusions: Exclusions,
    _ meter: ScanMeter, hashesAll: Bool
  ) throws {
    meter.expect(UInt64(keyspace.bytes))
    let usesLists: Bool = !hashesAll && keyspace.kind == .directory && !keyspace.hasUnfinishedPush
    let listed: Checked? = usesLists ? try Self.checkByLists(reader, keyspace, exclusions, meter) : nil
    checked = try listed ?? Self.checkByValues(reader, keyspace, exclusions, meter)
    kind = keyspace.kind
    pushState = keyspace.hasUnfinishedPush ? .unfinished : .unknown
    let expiring = try keyspace.deadlineKeyspace.map {
      try ExportSource(reader, $0, exclusions, meter, hashesAll: true)
    }
    deadlines = expiring?.tree.count == 0 ? nil : expiring
    warnings =
      reader.gaps.affectingRestore(withVersions: false).warnings(about: "the export", in: keyspace.name)
    self.reader = reader
    self.exclusions = exclusions
  }

  private static func checkByValues(
    _ reader: ExportReader, _ keyspace: SnapshotManifest.Keyspace, _ exclusions: Exclusions,
    _ meter: ScanMeter
  ) throws -> Checked {
    var selection = Selection(kind: keyspace.kind, exclusions: exclusions)
    let complete = try reader.read(keyspace, meter: meter) { key, value, digest in
      selection.add(key.withUnsafeBufferPointer { Array($0) }, digest: digest, valueBytes: value.count)
    }
    return selection.finish(of: complete, in: ExportEntries(reader, keyspace))
  }

  /// Unpacks no block that has only pieces of one file.
  /// - Returns: `nil` if the files list other pieces than the keyspace has.
  private static func checkByLists(
    _ reader: ExportReader, _ keyspace: SnapshotManifest.Keyspace, _ exclusions: Exclusions,
    _ meter: ScanMeter
  ) throws -> Checked? {
    let entries = ExportEntries(reader, keyspace, usesLists: true)
    var selection = Selection(kind: keyspace.kind, exclusions: exclusions)
    var builder = MerkleTreeBuilder()
    var kept: [[DigestRecord]?] = []
    var hashed: Int = 0
    var lastKey: [UInt8] = []
    for (number, block) in entries.blocks.enumerated() {
      guard KeyOrder.precedes(lastKey, block.firstKey) else { throw reader.malformed(block) }
      let listed: [DigestRecord]? = try entries.listedRecords(ofBlock: number)
      let records: [DigestRecord] = try listed ?? entries.hashedRecords(ofBlock: number)
      if listed == nil { hashed += records.count } else { try reader.verifyChecksum(of: block) }
      if hashed <= keptRecords { kept.append(listed == nil ? records : nil) }
      for record in records {
        builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
        selection.add(record.key, digest: record.digest, valueBytes: record.valueBytes)
      }
      lastKey = records.last?.key ?? block.firstKey
      meter.advance(UInt64(records.reduce(0) { $0 + $1.key.count + $1.valueBytes }))
    }
    let complete = builder.finish()
    guard complete.position == keyspace.position else { return nil }
    var checked = selection.finish(of: complete, in: entries)
    checked.records = kept
    return checked
  }

  package func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    sorter(of: kind, rules)
  }

  package func expectations(of keys: [[UInt8]]) -> [Expectation] { keys.map { _ in .any } }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  )
    throws
  {
    guard limit > 0 else { return }
    let start = records.count
    try checked.entries.scan(from: lower, to: upper, known: checked.records) { record in
      if !Self.excludes(record.key, kind, exclusions) { records.append(record) }
      return records.count - start < limit
    }
  }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try checked.entries.readValues(of: keys, visit)
  }

  package static func excludes(_ key: [UInt8], _ kind: KeyspaceKind, _ exclusions: Exclusions) -> Bool {
    !exclusions.isEmpty && exclusions.contains(kind == .directory ? DirectoryKey.path(of: key) : key[...])
  }
}
