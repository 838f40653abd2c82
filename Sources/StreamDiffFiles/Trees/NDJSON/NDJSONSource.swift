public import StreamDiffCore

/// The source of a session that pushes an NDJSON file. Sorts its entries into a temporary file, so that the original
/// may change after `scan` has returned.
public struct NDJSONSource: SyncSource {
  private let entries: SortedEntries
  /// The number of lines that a later line with the same key replaces.
  let repeatedKeys: Int

  /// - Throws: a `FileError` that names the line and column of the first error.
  package static func scan(
    _ path: String, excluding exclusions: Exclusions = .none, meter: ScanMeter = ScanMeter(),
    bounds: SortBounds = SortBounds()
  ) async throws -> NDJSONSource {
    NDJSONSource(try await EntryFile(path: path, exclusions: exclusions, meter: meter, bounds: bounds).read())
  }

  init(_ content: EntryFile.Content) {
    entries = content.entries
    repeatedKeys = content.lines - content.entries.tree.count
  }

  public var tree: MerkleTree { entries.tree }

  public func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    try entries.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  public func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try entries.readValues(of: keys, visit)
  }
}
