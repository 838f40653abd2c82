package import StreamDiffCore

/// The source of a session that pushes an NDJSON file. Sorts its entries into a temporary file, so that the original
/// may change after `scan` has returned.
package struct NDJSONSource: SyncSource, ContentWrapper {
  package let content: SortedEntries
  /// The number of lines that a later line with the same key replaces.
  let repeatedKeys: Int

  /// - Throws: a `FileError` that names the line and column of the first error.
  package static func scan(
    _ path: String, excluding exclusions: Exclusions = .none, meter: ScanMeter = ScanMeter(),
    bounds: SortBounds = SortBounds()
  ) async throws -> NDJSONSource {
    NDJSONSource(try await EntryFile(path: path, exclusions: exclusions, meter: meter, bounds: bounds).read())
  }

  init(_ file: EntryFile.Content) {
    content = file.entries
    repeatedKeys = file.lines - file.entries.tree.count
  }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try content.readValues(of: keys, visit)
  }
}
