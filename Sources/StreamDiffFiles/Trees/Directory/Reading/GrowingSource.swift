import StreamDiffCore

/// The entries that a running scan has read so far, as the source of a session without a comparison.
struct GrowingSource: SyncSource {
  /// The position of the next operation.
  struct Cursor {
    fileprivate var entry = 0
    /// The index of the next piece to plan from the scanned entry.
    fileprivate var pieces: Int = 0
    /// The entry's pieces that are planned.
    fileprivate var planned: Set<Digest> = []
  }

  let files: ScannedFiles
  let location: TreeLocation

  let index = LogIndex.zero
  let tree = MerkleTree()

  /// Plans the next puts: entries in key order, and of each its pieces in file order, its pages and its record. Waits for
  /// the scan to read more, forever if it cannot.
  /// - Returns: `nil` after the last entry.
  /// - Throws: `SyncLocalError(.sourceChanged)` if a file has changed after some of its pieces were planned.
  func nextOperations(from cursor: inout Cursor) async throws -> [PlannedOperation]? {
    var operations: [PlannedOperation] = []
    while operations.isEmpty {
      guard cursor.entry < files.count else { return nil }
      if let block: ScanBlocks.Block = try await files.blocks.next() {
        try await plan(block, &cursor, into: &operations)
      } else {
        try await planScannedEntries(&cursor, into: &operations)
      }
    }
    return operations
  }

  /// Plans pieces whose bytes are still in the scan's buffer. The record of a file follows only when the scan has found
  /// the file unchanged after its last byte.
  private func plan(
    _ block: ScanBlocks.Block, _ cursor: inout Cursor, into operations: inout [PlannedOperation]
  )
    async throws
  {
    var values: [ScanBlocks.Value] = []
    var offset: Int = 0
    for part in block.parts {
      for piece in part.pieces {
        if cursor.plan(piece, of: part.path, into: &operations) {
          values.append(ScanBlocks.Value(digest: piece.digest, range: offset..<offset + piece.length))
        }
        offset += piece.length
      }
      guard part.isEnd else { continue }
      try cursor.finish(try await files.entries(from: cursor.entry, limit: 1)[0], into: &operations)
    }
    files.blocks.hold(values, in: block.buffer)
  }

  /// Plans pieces that the session reads from their files.
  private func planScannedEntries(_ cursor: inout Cursor, into operations: inout [PlannedOperation])
    async throws
  {
    for entry in try await files.entries(from: cursor.entry, limit: SessionLimits.batchOperations) {
      for piece in (entry.file?.pieces ?? [])[cursor.pieces...] {
        guard operations.count < SessionLimits.batchOperations else { return }
        _ = cursor.plan(piece, of: entry.path, into: &operations)
        cursor.pieces += 1
      }
      try cursor.finish(entry, into: &operations)
      if operations.count >= SessionLimits.batchOperations { return }
    }
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]) {}

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try FileValues(entry: files.entry, blocks: files.blocks).read(
      keys, in: RootedDirectory(opening: location), onChange: { _ in }, visit)
  }

  func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try FileValues(entry: files.entry).readLists(keys, visit)
  }

  func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    DirectorySorter(self, rules)
  }
}

extension GrowingSource.Cursor {
  /// - Returns: `false` if the file has had this piece before.
  fileprivate mutating func plan(
    _ piece: FileContent.Piece, of path: [UInt8], into operations: inout [PlannedOperation]
  ) -> Bool {
    guard planned.insert(piece.digest).inserted else { return false }
    operations.append(Self.put(DirectoryKey.piece(path, piece.digest), bytes: piece.length))
    return true
  }

  /// Plans the pages and the record of an entry that must list exactly the planned pieces, and moves to the next entry.
  fileprivate mutating func finish(_ scanned: DirectoryEntry, into operations: inout [PlannedOperation])
    throws
  {
    let file: FileContent? = scanned.file
    // The ordinary session decides about a file that is still being written.
    guard !scanned.wasOpenForWriting, planned.count == file?.order.count ?? 0,
      (file?.pieces ?? []).allSatisfy({ planned.contains($0.digest) })
    else { throw SyncLocalError(.sourceChanged, "\(printable(scanned.path)) changed while it was sent") }
    for page in file?.pagesInKeyOrder ?? [] {
      let bytes: Int = page.pieces.count * DirectoryRecord.itemBytes
      operations.append(Self.put(DirectoryKey.page(scanned.path, page.digest), bytes: bytes))
    }
    operations.append(Self.put(DirectoryKey.record(scanned.path), bytes: scanned.record.encode().count))
    self = Self(entry: entry + 1)
  }

  private static func put(_ key: [UInt8], bytes: Int) -> PlannedOperation {
    PlannedOperation(key: key, change: .put(valueBytes: bytes), expectation: .absent)
  }
}
