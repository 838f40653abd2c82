import StreamDiffCore

/// Walks the covered keys of two versions of a content in key order. Its methods block.
struct EntryChanges: Sendable {
  private static let batchOperations = 2048
  private static let batchBytes = 4 << 20

  struct Pair {
    let key: [UInt8]
    let old: DigestRecord?
    let new: DigestRecord?
  }

  private struct Reader {
    let entries: SortedEntries
    var page: ArraySlice<DigestRecord> = []
    var nextPage: [UInt8]? = []

    mutating func peek() throws -> [UInt8]? {
      if page.isEmpty, let start = nextPage {
        var records: [DigestRecord] = []
        try entries.readRecords(from: start, to: nil, limit: SyncLimits.recordsPerRead, into: &records)
        page = records[...]
        nextPage = records.last.map { $0.key + [0] }
      }
      return page.first?.key
    }

    mutating func take(_ key: [UInt8]) -> DigestRecord? { page.first?.key == key ? page.popFirst() : nil }
  }

  private let before: ExternalContent
  private var old: Reader
  private var new: Reader

  init(from before: ExternalContent, to after: SortedEntries) {
    self.before = before
    old = Reader(entries: before.entries)
    new = Reader(entries: after)
  }

  mutating func next() throws -> Pair? {
    while let key = try [old.peek(), new.peek()].compactMap({ $0 }).min(by: { KeyOrder.precedes($0, $1) }) {
      let pair = Pair(key: key, old: old.take(key), new: new.take(key))
      if before.covers(key) { return pair }
    }
    return nil
  }

  /// The next puts or deletions, each expecting the old entry; empty at the end.
  mutating func nextBatch(deletions: Bool) throws -> [Operation] {
    var batch: [Operation] = []
    var bytes = 0
    while batch.count < Self.batchOperations, bytes < Self.batchBytes, let pair = try next() {
      guard pair.old?.digest != pair.new?.digest, (pair.new == nil) == deletions else { continue }
      batch.append(
        Operation(key: pair.key, expectation: pair.old.map { .digest($0.digest) } ?? .absent, change: .delete)
      )
      bytes += pair.key.count + (pair.old?.valueBytes ?? 0) + (pair.new?.valueBytes ?? 0)
    }
    if deletions { return batch }
    try new.entries.readValues(of: batch.map(\.key)) { index, value in
      batch[index].change = .put(value: value.withUnsafeBytes { Array($0) })
    }
    return batch
  }
}
