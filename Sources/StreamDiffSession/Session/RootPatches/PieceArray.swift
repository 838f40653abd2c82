import Synchronization

/// A list of pieces that need not fit in memory. The list of a stored file can stay in its pages, and a growing list moves
/// to an unnamed file. Copies share that file, so only one of them may grow. Calls block.
package struct PieceArray: Sendable {
  typealias Item = DirectoryRecord.Item
  /// Consecutive pieces, and the index of the first one.
  typealias Block = (start: Int, items: [Item])

  /// The size of the unnamed file of the longest list.
  package static let largestFileBytes = PieceList.maximumPieces * MemoryLayout<Item>.stride
  /// The pieces in one read of the unnamed file, and those that wait for a write to it.
  private static let spilledPieces = (read: 64, written: 4096)

  /// Reads the first `storedCount` pieces. The others are `held`.
  private var stored: BlockCache?
  private var storedCount = 0
  private var held: [Item] = []
  private var spill: SpillFile?

  init(_ items: [Item] = []) { held = items }

  /// - Parameter read: returns the page that has the piece with an index.
  init(count: Int, read: @escaping @Sendable (Int) throws -> Block) {
    (stored, storedCount) = (BlockCache(read: read), count)
  }

  var count: Int { storedCount + held.count }

  /// The most memory that the list takes, in pieces.
  var weight: Int {
    guard stored != nil else { return held.count }
    return held.count + BlockCache.capacity * PieceList.maximumPageItems
      + storedCount / PieceList.minimumPageItems
  }

  subscript(index: Int) -> Item {
    get throws {
      guard index < storedCount, let stored else { return held[index - storedCount] }
      let block = try stored.block(containing: index)
      return block.items[index - block.start]
    }
  }

  /// Visits all pieces in order, some at a time.
  func forEachBlock(_ visit: (Block) throws -> Void) throws {
    var index = 0
    while index < storedCount, let block = try stored?.block(containing: index) {
      try visit(block)
      index += block.items.count
    }
    try visit((storedCount, held))
  }

  func forEach(_ visit: (_ index: Int, Item) throws -> Void) throws {
    try forEachBlock { block in
      for offset in block.items.indices { try visit(block.start + offset, block.items[offset]) }
    }
  }

  /// Adds a piece to a list that is not read from pages. After an error the list is unchanged.
  /// - Parameters:
  ///   - limit: the length from which the list is kept in a file.
  ///   - directory: the place of that file; `nil` for `TMPDIR`.
  mutating func append(_ item: Item, holding limit: Int, spillDirectory directory: @autoclosure () -> String?)
    throws(FileError)
  {
    let limit = spill == nil ? limit : min(limit, Self.spilledPieces.written)
    if held.count >= max(limit, Self.spilledPieces.read) { try writeBlocks(in: directory) }
    held.append(item)
  }

  /// Moves all complete blocks to the file. Only this process reads it, so items keep their layout in memory.
  private mutating func writeBlocks(in directory: () -> String?) throws(FileError) {
    let file = if let spill { spill } else { try SpillFile(in: directory()) }
    let count = held.count - held.count % Self.spilledPieces.read
    let offset = UInt64(storedCount * MemoryLayout<Item>.stride)
    try held[..<count].withUnsafeBytes { bytes in
      Result { () throws(FileError) in try file.file.write(bytes, at: offset, path: file.path) }
    }.get()
    if spill == nil { (spill, stored) = (file, BlockCache { try Self.block(containing: $0, in: file) }) }
    storedCount += count
    held = Array(held[count...])
  }

  private static func block(containing index: Int, in spill: SpillFile) throws -> Block {
    let (count, stride) = (spilledPieces.read, MemoryLayout<Item>.stride)
    let start = index - index % count
    let items = try [Item](unsafeUninitializedCapacity: count) { buffer, initialized in
      let bytes = UnsafeMutableRawBufferPointer(start: buffer.baseAddress, count: count * stride)
      guard try spill.file.read(into: bytes, at: UInt64(start * stride), path: spill.path) == bytes.count
      else { throw FileError(.changed, path: spill.path, "a list of pieces was cut short") }
      initialized = count
    }
    return (start, items)
  }
}

/// Keeps the blocks that were read last.
private final class BlockCache: Sendable {
  static let capacity = 32

  private let read: @Sendable (Int) throws -> PieceArray.Block
  /// The newest block comes first.
  private let blocks = Mutex<[PieceArray.Block]>([])

  init(read: @escaping @Sendable (Int) throws -> PieceArray.Block) { self.read = read }

  func block(containing index: Int) throws -> PieceArray.Block {
    let cached = blocks.withLock { $0.first { index >= $0.start && index < $0.start + $0.items.count } }
    if let cached { return cached }
    let block = try read(index)
    blocks.withLock { blocks in
      if blocks.count == Self.capacity { blocks.removeLast() }
      blocks.insert(block, at: 0)
    }
    return block
  }
}
