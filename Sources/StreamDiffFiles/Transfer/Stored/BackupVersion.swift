package import StreamDiffCore

/// One tagged version of a backup: the newest content, under a layer of what differs. Calls that are not `async` block.
package struct BackupVersion: BackupContent, StoredContent {
  package let record: VersionRecord
  package let name: KeyspaceName
  package let kind: KeyspaceKind
  package let countedEntries: Int
  package internal(set) var isPartial: Bool = false
  /// The backup that has this version.
  var backup: (any RestoreSource)?
  private let layers: LayeredSource
  private let newest: any SyncSource

  init(
    _ record: VersionRecord, of name: KeyspaceName, kind: KeyspaceKind, _ layers: LayeredSource,
    over newest: any SyncSource
  )
    throws
  {
    var count = newest.countedEntries
    try layers.forEachDifference { operations in
      for operation in operations where kind == .plain || DirectoryKey.isFileRecord(operation.key) {
        count += operation.change == .delete ? -1 : operation.expectation == .absent ? 1 : 0
      }
    }
    (self.record, self.name, self.kind, self.layers, self.newest) = (record, name, kind, layers, newest)
    countedEntries = count
  }

  /// Only a push may use the result, because its root is no longer that of `record`.
  func without(_ exclusions: Exclusions) throws -> BackupVersion {
    guard !exclusions.isEmpty else { return self }
    var writer = ChangeLayerWriter(over: layers.layer)
    try forEachPage { page in
      for entry in page where ExportSource.excludes(entry.key, kind, exclusions) {
        try writer.delete(entry.key)
      }
    }
    return try BackupVersion(record, of: name, kind: kind, layers.adding(&writer), over: newest)
  }

  /// What turns the newest content into this version.
  var changes: ChangeLayer { layers.layer }

  package var tree: MerkleTree { layers.tree }
  package var pushState: PushState { record.hasUnfinishedPush ? .unfinished : .finished }
  package var warnings: [String] { [] }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    try layers.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try layers.readValues(of: keys, visit)
  }

  package func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    sorter(of: kind, rules)
  }

  package func expect(_ keys: [[UInt8]]) throws {
    try (newest as? any StoredContent)?.expect(keys.filter { try layers.layer.change(of: $0) == nil })
  }

  /// - Returns: `nil` if the version lacks the key.
  func value(of key: [UInt8]) throws -> [UInt8]? {
    var records: [DigestRecord] = []
    try readRecords(from: key, to: key + [0], limit: 1, into: &records)
    var value: [UInt8]?
    try readValues(of: records.map(\.key)) { value = $1.withUnsafeBytes { Array($0) } }
    return value
  }

  /// Runs `body` with a client that reads this version.
  package func withClient(_ body: (any PullClient) async throws -> VerifyResult) async throws -> VerifyResult
  {
    let client = StoredClient(self)
    defer { client.close() }
    return try await body(client)
  }
}

/// A version has no deadlines, and a backup no patches that lead to it.
extension BackupVersion: StoredKeyspace {
  package var position: KeyspacePosition { record.position }
  package var version: UInt64? { record.number.rawValue }
  package var deadlineSummary: DeadlineSummary? { nil }
  package var publisher: String? { nil }
  package var trustsPatches: Bool { false }
  package var patchedRoots: [Digest] { [] }
  package var bytesFetched: UInt64 { 0 }
  package var spool: SpoolSpace { .temporary }

  package func isArchive() async throws -> Bool {
    try await FileThreads.run { () throws in try kind == .directory && value(of: DirectoryKey.top) != nil }
  }

  package func topMode() async -> TopMode? { await backup?.topMode(of: name, at: record.number) }
  package func patches(from root: Digest) -> [StoredPatch] { [] }
  package func content() -> any StoredContent { self }
  package func deadlines() -> DeadlineTable { DeadlineTable() }
  package func cancelReads() {}
}
