import StreamDiffCore

/// The entries of a plain keyspace in one sorted spill file, with their Merkle tree and a sparse index in memory.
package struct SortedEntries: SyncContent, DeltaBase {
  /// The approximate size of a block of the file: the index has one key for each.
  private static let blockBytes: UInt64 = 64 << 10
  /// Smaller blocks double their size whenever the index has so many keys.
  private static let smallBlocks: Int = 1 << 16

  private let run: Run
  /// The first key and the offset of each block.
  private let blocks: [(key: [UInt8], offset: UInt64)]
  package let tree: MerkleTree
  /// Where the file is; `nil` for `TMPDIR`.
  package let directory: String?

  /// Merges runs, and drops deleted and excluded keys.
  package init(merging runs: [Run], excluding exclusions: Exclusions = .none, in directory: String? = nil)
    throws(FileError)
  {
    try self.init(merging: runs, in: directory) { exclusions.contains($0) }
  }

  /// - Parameters:
  ///   - directory: where the file is written; `nil` for `TMPDIR`.
  ///   - blockBytes: a small size makes lookups in no particular order cheap.
  package init(
    merging runs: [Run], in directory: String?, blockBytes: UInt64 = Self.blockBytes,
    dropping isDropped: (UnsafeRawBufferPointer) -> Bool
  )
    throws(FileError)
  {
    var writer = SpillWriter(try SpillFile(in: directory))
    var blocks: [(key: [UInt8], offset: UInt64)] = []
    var builder = MerkleTreeBuilder()
    var blockBytes = blockBytes
    try RunMerge.forEach(try RunMerge.narrowed(runs, in: directory)) { entry throws(FileError) in
      guard let value = entry.value, !isDropped(entry.key) else { return }
      if blocks.count == Self.smallBlocks, blockBytes < Self.blockBytes {
        blocks = stride(from: 0, to: blocks.count, by: 2).map { blocks[$0] }
        blockBytes *= 2
      }
      if writer.offset >= (blocks.last?.offset ?? 0) + blockBytes || blocks.isEmpty {
        blocks.append((Array(entry.key), writer.offset))
      }
      builder.append(
        key: entry.key.bindMemory(to: UInt8.self).span, digest: entry.digest, valueBytes: value.count)
      // Sequence 0: in a later merge these entries are older than all new ones.
      let settled = RunEntry(key: entry.key, value: value, sequence: 0, digest: entry.digest)
      try writer.append { settled.append(to: &$0) }
    }
    try writer.flush()
    run = Run(spill: writer.spill, byteCount: writer.offset)
    self.blocks = blocks
    self.directory = directory
    tree = builder.finish()
  }

  package func without(_ exclusions: Exclusions) throws(FileError) -> SortedEntries {
    exclusions.isEmpty ? self : try SortedEntries(merging: [run], excluding: exclusions, in: directory)
  }

  /// The same entries as a run for the next merge.
  package var asRun: Run { run }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    try forEachEntry(from: lower, to: upper, limit: limit) { entry in
      records.append(
        DigestRecord(key: Array(entry.key), digest: entry.digest, valueBytes: entry.value?.count ?? 0))
    }
  }

  /// At most `limit` entries with `lower <= key < upper`, in key order.
  package func entries(from lower: [UInt8], to upper: [UInt8]?, limit: Int) throws -> [(
    key: [UInt8], value: [UInt8]
  )] {
    var entries: [(key: [UInt8], value: [UInt8])] = []
    try forEachEntry(from: lower, to: upper, limit: limit) { entry in
      entries.append((Array(entry.key), entry.value.map { Array($0) } ?? []))
    }
    return entries
  }

  private func forEachEntry(from lower: [UInt8], to upper: [UInt8]?, limit: Int, _ visit: (RunEntry) -> Void)
    throws
  {
    var room = limit
    var block = self.block(of: lower)
    let last =
      upper.map { upper in blocks.partitioningIndex { !KeyOrder.precedes($0.key, upper) } } ?? blocks.count
    while block < last, room > 0 {
      // One call reads the small blocks that the remaining entries probably take.
      let bytes = min(Self.blockBytes, UInt64(min(room, 1 << 16)) << 7)
      var end = block + 1
      while end < last, blocks[end].offset - blocks[block].offset < bytes { end += 1 }
      try forEachEntry(inBlocks: block..<end) { entry throws(FileError) in
        guard room > 0 else { return }
        let isIn =
          lower.withUnsafeBytes { KeyOrder.compare(entry.key, $0) >= 0 }
          && (upper?.withUnsafeBytes { KeyOrder.compare(entry.key, $0) < 0 } ?? true)
        guard isIn else { return }
        visit(entry)
        room -= 1
      }
      block = end
    }
  }

  /// Visits the values of keys, which are in key order.
  ///
  /// - Throws: `.changed` for a key that does not exist; what `visit` throws.
  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    var next = 0
    while next < keys.count {
      let first = next
      let block = block(of: keys[first])
      try forEachEntry(inBlocks: block..<block + 1) { entry in
        guard next < keys.count, keys[next].withUnsafeBytes({ KeyOrder.compare(entry.key, $0) == 0 }),
          let value = entry.value
        else { return }
        try visit(next, value.bytes)
        next += 1
      }
      guard next > first else {
        let key = printable(keys[first])
        throw FileError(.changed, path: run.spill.path, "the key \(key) is not in the sort file")
      }
    }
  }

  package func expectations(of keys: [[UInt8]]) -> [Expectation] { keys.map { _ in .any } }

  /// Visits every entry in key order.
  package func visitAll(_ visit: (RunEntry) throws(FileError) -> Void) throws(FileError) {
    try RunMerge.forEach([run], visit)
  }

  /// Returns the index of the block that holds `key`, if any does.
  private func block(of key: [UInt8]) -> Int {
    max(0, blocks.partitioningIndex { KeyOrder.precedes(key, $0.key) } - 1)
  }

  private func forEachEntry<Failure: Error>(
    inBlocks range: Range<Int>, _ visit: (RunEntry) throws(Failure) -> Void
  ) throws {
    let block = range.lowerBound
    guard block < blocks.count else { return }
    let end = range.upperBound < blocks.count ? blocks[range.upperBound].offset : run.byteCount
    let buffer = UnsafeMutableRawBufferPointer.allocate(
      byteCount: Int(end - blocks[block].offset), alignment: 16)
    defer { buffer.deallocate() }
    let count = try run.spill.file.read(into: buffer, at: blocks[block].offset, path: run.spill.path)
    var unread = UnsafeRawBufferPointer(rebasing: buffer[..<count])
    while !unread.isEmpty {
      guard let entry = RunEntry(reading: unread) else {
        throw FileError(.changed, path: run.spill.path, "a sort file was cut short")
      }
      try visit(entry)
      unread = UnsafeRawBufferPointer(rebasing: unread[entry.byteCount...])
    }
  }
}
