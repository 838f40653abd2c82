import StreamDiffCore

/// Walks the covered keys of two versions of a content in key order. Its methods block.
struct EntryChanges: Sendable {
  private static let batchOperations = 2048
  private static let batchBytes = 4 << 20

  private let before: ExternalContent
  private var old: RecordCursor
  private var new: RecordCursor

  init(from before: ExternalContent, to after: SortedEntries) {
    self.before = before
    old = RecordCursor(entries: before.entries)
    new = RecordCursor(entries: after)
  }

  /// - Returns: the old record on the left, and the new one on the right.
  mutating func next() throws -> DigestPair? {
    while let pair = try old.merge(&new) {
      if before.covers(pair.key) { return pair }
    }
    return nil
  }

  /// The next puts or deletions, each expecting the old entry; empty at the end.
  mutating func nextBatch(deletions: Bool) throws -> [Operation] {
    var batch: [Operation] = []
    var bytes = 0
    while batch.count < Self.batchOperations, bytes < Self.batchBytes, let pair = try next() {
      guard pair.differs, (pair.right == nil) == deletions else { continue }
      let expectation: Expectation = pair.left.map { .digest($0.digest) } ?? .absent
      batch.append(Operation(key: pair.key, expectation: expectation, change: .delete))
      bytes += pair.key.count + (pair.left?.valueBytes ?? 0) + (pair.right?.valueBytes ?? 0)
    }
    if deletions { return batch }
    try new.entries.readValues(of: batch.map(\.key)) { index, value in
      batch[index].change = .put(value: value.withUnsafeBytes { Array($0) })
    }
    return batch
  }
}
