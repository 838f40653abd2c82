/// Scans entries in key order into `ScanBlocks`, several blocks at a time.
///
/// It stops at the first entry that it cannot read, and when the session ends. The ordinary scan then reads the entries
/// that are missing, and reports or retries their errors.
struct BlockScan: Sendable {
  let found: [FoundEntry]
  let location: TreeLocation
  let blocks: ScanBlocks
  /// Receives complete entries.
  let report: @Sendable ([ScanWorker.Outcome]) -> Void
  /// Receives the size of each section of a large file, before the file's entry is reported.
  let advance: @Sendable (_ index: Int, _ bytes: UInt64) -> Void

  func run() async throws {
    defer { blocks.close() }
    try await withTaskExecutorPreference(FileThreads.executor) { try await scan() }
  }

  /// Blocks, as do its child tasks.
  private func scan() async throws {
    try await withThrowingDiscardingTaskGroup { group in
      var index: Int = 0
      var large: LargeFile?
      while index < found.count, let (number, buffer) = try await blocks.reserve() {
        let first: Int = index
        guard found[first].bytes > PieceHasher.capacity else {
          let entries: Range<Int> = batch(from: first)
          group.addTask { blocks.put(read(entries, into: buffer), number: number) }
          index = entries.upperBound
          continue
        }
        // Each cut depends on the one before, so only the hashing of a large file is concurrent.
        let file: LargeFile = large ?? LargeFile(found[first])
        guard let section: Section = cut(file, into: buffer) else {
          return blocks.put(nil, number: number)
        }
        group.addTask { blocks.put(hash(section, of: file, index: first), number: number) }
        (index, large) = section.block.isEnd ? (first + 1, nil) : (first, file)
        // Lets this thread hash the bytes that are in its cache, and other work on files have its turn.
        await Task.yield()
      }
    }
  }

  // MARK: Small entries

  /// The entries from `first` on that fit one buffer.
  private func batch(from first: Int) -> Range<Int> {
    var bytes: UInt64 = 0
    return found[first...].prefix(ScanWorker.batchEntries).prefix { entry in
      bytes += entry.bytes
      return bytes <= PieceHasher.capacity
    }.indices
  }

  private func read(_ indices: Range<Int>, into buffer: PieceBuffer) -> ScanBlocks.Block? {
    guard var reader: FileReader = makeReader() else { return nil }
    var hasher: PieceHasher = PieceHasher(buffer)
    var entries: [(entry: DirectoryEntry, pieces: Range<Int>)] = []
    for index in indices {
      let first: Int = hasher.count
      guard let opened: OpenedEntry = try? reader.open(found[index]), opened.bytes <= hasher.room,
        (try? hasher.add(opened, from: reader)) != nil
      else { break }
      entries.append((opened.entry, first..<hasher.count))
    }
    let pieces: [FileContent.Piece] = hasher.finish()
    var outcomes: [ScanWorker.Outcome] = []
    var parts: [ScanBlocks.Part] = []
    for (index, (entry, range)) in zip(indices, entries) {
      guard let complete: DirectoryEntry = try? reader.complete(entry, with: Array(pieces[range])) else {
        break
      }
      outcomes.append((index, .success(complete)))
      parts.append(ScanBlocks.Part(path: entry.path, pieces: pieces[range], isEnd: true))
    }
    report(outcomes)
    return ScanBlocks.Block(buffer: buffer, parts: parts, isLast: parts.count < indices.count)
  }

  // MARK: Large files

  /// A block of a large file that is cut, and not yet hashed.
  private struct Section: Sendable {
    let block: LargeFile.Block
    let hasher: PieceHasher
  }

  private func cut(_ file: LargeFile, into buffer: PieceBuffer) -> Section? {
    guard var reader: FileReader = makeReader() else { return nil }
    var hasher: PieceHasher = PieceHasher(buffer)
    guard let block: LargeFile.Block = try? file.cutBlock(with: &reader, &hasher) else { return nil }
    return Section(block: block, hasher: hasher)
  }

  private func hash(_ section: Section, of file: LargeFile, index: Int) -> ScanBlocks.Block? {
    var hasher: PieceHasher = section.hasher
    var block: LargeFile.Block = section.block
    block.pieces = hasher.finish()
    advance(index, block.pieces.reduce(0) { $0 + UInt64($1.length) })
    if let (entry, pieces) = file.collect(block) {
      guard let complete: DirectoryEntry = try? makeReader()?.complete(entry, with: pieces) else {
        return nil
      }
      report([(index, .success(complete))])
    }
    let part: ScanBlocks.Part = .init(path: found[index].path, pieces: block.pieces[...], isEnd: block.isEnd)
    return ScanBlocks.Block(buffer: hasher.storage, parts: [part])
  }

  private func makeReader() -> FileReader? {
    guard let tree: RootedDirectory = try? RootedDirectory(opening: location) else { return nil }
    return FileReader(tree)
  }
}
