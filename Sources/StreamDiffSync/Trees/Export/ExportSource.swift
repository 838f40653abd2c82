package import StreamDiffCore
import Synchronization

/// One version of a keyspace in a backup, as the source of a push.
package protocol BackupContent: SyncSource {
  var kind: KeyspaceKind { get }
  /// Whether a filter may have left entries out.
  var isPartial: Bool { get }
  var warnings: [String] { get }
}

/// One keyspace of an export file, as the source of a push.
final class ExportSource: BackupContent, DeltaBase {
  /// A session reads records and values at different places at once.
  private static let cachedBlocks = 8

  let kind: KeyspaceKind
  let tree: MerkleTree
  let countedEntries: Int
  let pushState: PushState
  let deadlines: (any SyncSource)?
  /// Warns if the export has an older version in place of the newest.
  let warnings: [String]
  private let reader: ExportReader
  private let blocks: [ExportReader.Block]
  private let exclusions: Exclusions
  private let cache = Mutex<[(number: Int, entries: ExportReader.Entries)]>([])

  var isPartial: Bool { reader.manifest.kind == .partialExport }

  var readsInAnyOrder: Bool { true }

  /// Verifies the keyspace, so that a damaged file changes nothing on the server. Blocks.
  convenience init(
    _ reader: ExportReader, keyspace name: KeyspaceName, excluding exclusions: Exclusions, meter: ScanMeter
  ) throws {
    guard let keyspace = reader.manifest[name] else {
      let names = reader.manifest.listedKeyspaces.prefix(20).map(\.name.description).joined(separator: ", ")
      let problem =
        reader.gaps.warnings(about: "the export", in: name).first ?? "the export has no keyspace \(name)"
      throw FileError(.incomplete, path: reader.path, "\(problem); it has: \(names)")
    }
    try self.init(reader, keyspace, exclusions, meter)
  }

  private init(
    _ reader: ExportReader, _ keyspace: SnapshotManifest.Keyspace, _ exclusions: Exclusions,
    _ meter: ScanMeter
  ) throws {
    meter.expect(UInt64(keyspace.bytes))
    var included = MerkleTreeBuilder()
    var counted = 0
    let complete = try reader.read(keyspace, meter: meter) { span, value, digest in
      let key = span.withUnsafeBufferPointer { Array($0) }
      guard !Self.excludes(key, keyspace.kind, exclusions) else { return }
      if !exclusions.isEmpty { included.append(key: key, digest: digest, valueBytes: value.count) }
      if keyspace.kind == .plain || DirectoryKey.isRecord(key) && !DirectoryKey.isDirectory(key.dropLast()) {
        counted += 1
      }
    }
    let reduced = included.finish()
    tree = exclusions.isEmpty ? complete : reduced
    kind = keyspace.kind
    pushState = keyspace.hasUnfinishedPush ? .unfinished : .unknown
    countedEntries = counted
    blocks = reader.blocks[keyspace.name] ?? []
    let expiring = try keyspace.deadlineKeyspace.map { try ExportSource(reader, $0, exclusions, meter) }
    deadlines = expiring?.tree.count == 0 ? nil : expiring
    warnings =
      reader.gaps.affectingRestore(withVersions: false).warnings(about: "the export", in: keyspace.name)
    self.reader = reader
    self.exclusions = exclusions
  }

  func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter { sorter(of: kind, rules) }

  func expectations(of keys: [[UInt8]]) -> [Expectation] { keys.map { _ in .any } }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    var hash = SHA256()
    let start = records.count
    try scan(from: lower) { key, value in
      guard records.count - start < limit, upper.map({ KeyOrder.precedes(key, $0) }) ?? true else {
        return false
      }
      guard !Self.excludes(key, kind, exclusions) else { return true }
      let digest = EntryDigest.of(key: key, value: value, using: &hash)
      records.append(DigestRecord(key: key, digest: digest, valueBytes: value.count))
      return true
    }
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    var values = [[UInt8]?](repeating: nil, count: keys.count)
    // In key order, each block is decompressed once.
    for index in keys.indices.sorted(by: { KeyOrder.precedes(keys[$0], keys[$1]) }) {
      try scan(from: keys[index]) { key, value in
        if key == keys[index] { values[index] = value }
        return false
      }
    }
    for (index, value) in values.enumerated() {
      guard let value else {
        throw SyncLocalError(.sourceChanged, "\(reader.path) lacks \(printable(keys[index]))")
      }
      try visit(index, value.span.bytes)
    }
  }

  static func excludes(_ key: [UInt8], _ kind: KeyspaceKind, _ exclusions: Exclusions) -> Bool {
    !exclusions.isEmpty && exclusions.contains(kind == .directory ? DirectoryKey.path(of: key) : key[...])
  }

  private func scan(from lower: [UInt8], while visit: (_ key: [UInt8], _ value: [UInt8]) -> Bool) throws {
    let first = max(0, blocks.partitioningIndex { KeyOrder.precedes(lower, $0.firstKey) } - 1)
    for number in first..<blocks.count {
      let entries = try entries(ofBlock: number)
      let start = entries.ranges.partitioningIndex { !entries.plain[$0.key].lexicographicallyPrecedes(lower) }
      for range in entries.ranges[start...] {
        guard visit(Array(entries.plain[range.key]), Array(entries.plain[range.value])) else { return }
      }
    }
  }

  private func entries(ofBlock number: Int) throws -> ExportReader.Entries {
    if let cached = cache.withLock({ $0.last { $0.number == number } }) { return cached.entries }
    let entries = try reader.entries(of: blocks[number])
    cache.withLock { cache in
      cache.append((number, entries))
      if cache.count > Self.cachedBlocks { cache.removeFirst() }
    }
    return entries
  }
}

extension SyncSource {
  /// The sorter of a source that may hold either kind of keyspace.
  package func sorter(of kind: KeyspaceKind, _ rules: PlanRules) -> any OperationSorter {
    if kind == .directory { DirectorySorter(self, rules) } else { EntrySorter(rules) }
  }
}
