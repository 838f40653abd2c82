import StreamDiffCore

/// Reads the digest records of sorted entries a page at a time. Its methods block.
package struct RecordCursor: Sendable {
  package let entries: SortedEntries
  private var page: ArraySlice<DigestRecord> = []
  private var nextPage: [UInt8]? = []

  package init(entries: SortedEntries) { self.entries = entries }

  /// Takes the lowest key of this cursor and `right`; `nil` at the end of both.
  package mutating func merge(_ right: inout RecordCursor) throws -> DigestPair? {
    try fill()
    try right.fill()
    return DigestPair(takingFrom: &page, &right.page)
  }

  private mutating func fill() throws {
    guard page.isEmpty, let start = nextPage else { return }
    var records: [DigestRecord] = []
    try entries.readRecords(from: start, to: nil, limit: SyncLimits.recordsPerRead, into: &records)
    page = records[...]
    nextPage = records.last.map { $0.key + [0] }
  }
}
