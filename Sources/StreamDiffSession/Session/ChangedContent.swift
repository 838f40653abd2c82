package import StreamDiffCore

/// The records and the tree of some content after changes. It keeps the changed keys in memory, and no values. Calls block.
package struct ChangedContent: SyncContent {
  /// The most records that one read of the base returns.
  private static let pageRecords = 4096

  package private(set) var tree: MerkleTree
  private let base: any SyncContent
  /// In key order, each key once.
  private var changes: [DigestChange] = []

  package init(_ base: any SyncContent) { (self.base, tree) = (base, base.tree) }

  package var position: KeyspacePosition { tree.position }

  /// - Parameter added: in any order. The first change of a key counts.
  package func applying(_ added: [DigestChange]) throws -> ChangedContent {
    guard !added.isEmpty else { return self }
    var content: ChangedContent = self
    content.changes = []
    // The sort is stable, so a new change precedes an earlier one of its key.
    for change in (added + changes).sorted(by: { KeyOrder.precedes($0.key, $1.key) })
    where change.key != content.changes.last?.key {
      content.changes.append(change)
    }
    var tree: MerkleTree = tree
    for change in added { _ = tree.touch(change.key) }
    _ = try tree.refresh(reading: &content)
    content.tree = tree
    return content
  }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    var left: Int = limit
    guard left > 0 else { return }
    try scan(from: lower, to: upper, pageRecords: min(Self.pageRecords, max(16, limit))) { record in
      records.append(record)
      left -= 1
      return left > 0
    }
  }

  private func scan(
    from lower: [UInt8], to upper: [UInt8]?, pageRecords: Int, while visit: (DigestRecord) -> Bool
  ) throws {
    var pending: ArraySlice<DigestChange> =
      changes[changes.partitioningIndex { !KeyOrder.precedes($0.key, lower) }...]
    func visitChanges(below end: [UInt8]?) -> Bool {
      while let change = pending.first, end.map({ KeyOrder.precedes(change.key, $0) }) ?? true {
        pending.removeFirst()
        if let record = change.record, !visit(record) { return false }
      }
      return true
    }
    var next: [UInt8]? = lower
    while let start = next {
      var page: [DigestRecord] = []
      try base.readRecords(from: start, to: upper, limit: pageRecords, into: &page)
      for record in page {
        guard visitChanges(below: record.key), pending.first?.key == record.key || visit(record) else {
          return
        }
      }
      next = page.count < pageRecords ? nil : page.last.map { $0.key + [0] }
    }
    _ = visitChanges(below: upper)
  }
}

extension ChangedContent: DigestReader {
  package func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws {
    try scan(from: lower, to: upper, pageRecords: Self.pageRecords) { record in
      let key: [UInt8] = record.key
      body(key.span, record.digest, record.valueBytes)
      return true
    }
  }

  package func disagreement(from lower: [UInt8]) -> any Error {
    SyncLocalError(.sourceFailed, "the entries of a backup contradict their tree after \(printable(lower))")
  }
}
