import StreamDiffCore

/// The entries that a running scan has read so far, as the source of a session without a comparison.
struct GrowingSource: SyncSource {
  /// The position of the next operation.
  struct Cursor {
    fileprivate var entry = 0
    /// The entry's pieces that are planned; `nil` before its record and pages.
    fileprivate var pieces: Int?
  }

  let files: ScannedFiles
  let location: TreeLocation

  let index = LogIndex.zero
  let tree = MerkleTree()

  /// Plans the next puts in key order. Waits for the scan to read the next entry, forever if it cannot.
  /// - Returns: `nil` after the last entry.
  func nextOperations(from cursor: inout Cursor) async throws -> [PlannedOperation]? {
    guard cursor.entry < files.count else { return nil }
    var operations: [PlannedOperation] = []
    func put(_ key: [UInt8], bytes: Int) {
      operations.append(PlannedOperation(key: key, change: .put(valueBytes: bytes), expectation: .absent))
    }
    for entry in try await files.entries(from: cursor.entry, limit: SessionLimits.batchOperations) {
      if cursor.pieces == nil { put(DirectoryKey.record(entry.path), bytes: entry.record.encode().count) }
      if let file = entry.file {
        for page in cursor.pieces == nil ? file.pagesInKeyOrder : [] {
          put(
            DirectoryKey.page(entry.path, page.digest), bytes: page.pieces.count * DirectoryRecord.itemBytes)
        }
        let next = file.order[(cursor.pieces ?? 0)...].prefix(SessionLimits.batchOperations)
        for index in next {
          let piece = file.pieces[Int(index)]
          put(DirectoryKey.piece(entry.path, piece.digest), bytes: piece.length)
        }
        guard next.endIndex == file.order.count else {
          cursor.pieces = next.endIndex
          break
        }
      }
      cursor = Cursor(entry: cursor.entry + 1)
      if operations.count >= SessionLimits.batchOperations { break }
    }
    return operations
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]) {}

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try FileValues(entry: files.entry).read(
      keys, in: RootedDirectory(opening: location), onChange: { _ in }, visit)
  }

  func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try FileValues(entry: files.entry).readLists(keys, visit)
  }

  func sorter(_ options: SyncOptions) -> any OperationSorter { DirectorySorter(self, options) }
}
