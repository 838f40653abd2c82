import StreamDiffCore

/// The entries of an `ExternalSource` as they were read.
package struct ExternalContent: SyncSource {
  let entries: SortedEntries
  let deadlineTable: DeadlineTable
  let skipped: SkippedEntries
  /// Replaces `entries` in a push or a comparison.
  private let adopted: (any SyncSource)?
  private let source: any ExternalSource
  private let exclusions: Exclusions

  init(
    reading source: any ExternalSource, excluding exclusions: Exclusions, observer: any TransferObserver
  ) async throws {
    let collector = EntryCollector(excluding: exclusions)
    entries = try await observer.show(.scan(collector.meter)) {
      try await source.read(into: collector)
      return try await collector.entries()
    }
    deadlineTable = await collector.deadlines()
    skipped = collector.skipped
    adopted = collector.adopted
    self.source = source
    self.exclusions = exclusions
  }

  var prefix: [UInt8] { source.prefix }
  var carriesDeadlines: Bool { source.carriesDeadlines }

  /// Whether a transfer may change the key, on either side.
  func covers(_ key: [UInt8]) -> Bool {
    source.covers(key) && !skipped.contains(key) && !exclusions.contains(key)
  }

  package var tree: MerkleTree { adopted?.tree ?? entries.tree }
  package var deadlines: (any SyncSource)? { deadlineTable.count == 0 ? nil : deadlineTable }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    if let adopted { return try adopted.readRecords(from: lower, to: upper, limit: limit, into: &records) }
    try entries.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    if let adopted { return try adopted.readValues(of: keys, visit) }
    try entries.readValues(of: keys, visit)
  }

  package func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    CoveredKeySorter(content: self, covered: EntrySorter(rules))
  }
}

extension SyncSource {
  /// Whether a push is about every key. Another database leaves some out, by a prefix or because it cannot hold them.
  package var coversAllKeys: Bool { !(self is ExternalContent) }
}

/// Drops operations on other keys before the deletion guard counts them, so that its "half" is half of the prefix.
private struct CoveredKeySorter: OperationSorter {
  let content: ExternalContent
  var covered: EntrySorter

  var deletions: DeletionGuard.Round { covered.deletions }

  mutating func sort(_ operations: [PlannedOperation]) -> SortedOperations {
    let selected = operations.filter { content.covers($0.key) }
    var sorted = covered.sort(selected)
    sorted.skipped += operations.count - selected.count
    return sorted
  }

  func finish() -> SortedOperations { covered.finish() }
}
