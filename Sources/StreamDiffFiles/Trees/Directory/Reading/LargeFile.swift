import Synchronization

/// A file that several threads scan together. Each cut depends on the one before, so the threads take turns to read and
/// cut the next block. They hash their blocks at the same time.
final class LargeFile: Sendable {
  private struct Cursor {
    var opened: OpenedEntry?
    /// The last cut, and the bytes behind it that are read already.
    var offset: UInt64 = 0
    var rest: [UInt8] = []
    var blocks = 0
    var isOver = false
  }

  struct Block: Sendable {
    let number: Int
    /// Only the last block has it.
    let entry: DirectoryEntry?
    var pieces: [FileContent.Piece] = []

    var isEnd: Bool { entry != nil }
  }

  private struct Hashed {
    /// The pieces of all blocks before `next`.
    var pieces: [FileContent.Piece] = []
    var next = 0
    /// Later blocks that were finished first.
    var waiting: [Int: Block] = [:]
  }

  /// How often to check that the file is unchanged, so that a busy one is given up early.
  private static let blocksPerCheck = 4

  private let found: FoundEntry
  private let advance: @Sendable (UInt64) -> Void
  private let cursor = Mutex(Cursor())
  private let hashed = Mutex(Hashed())

  /// - Parameter advance: takes the size of each block that `scan` has hashed.
  init(_ found: FoundEntry, advance: @escaping @Sendable (UInt64) -> Void = { _ in }) {
    (self.found, self.advance) = (found, advance)
  }

  /// Scans blocks until none is left. Of all calls, exactly one returns the entry or throws.
  /// - Parameter hasher: must be empty.
  func scan(with reader: inout FileReader, _ hasher: inout PieceHasher) throws(FileError) -> DirectoryEntry? {
    while var block = try cutBlock(with: &reader, &hasher) {
      block.pieces = hasher.finish()
      advance(UInt64(block.pieces.reduce(0) { $0 + $1.length }))
      if let (entry, pieces) = collect(block) { return try reader.complete(entry, with: pieces) }
    }
    return nil
  }

  /// Reads the next block into `hasher`. The caller hashes it, and passes it to `collect` with its pieces.
  /// - Returns: `nil` if no block is left.
  func cutBlock(with reader: inout FileReader, _ hasher: inout PieceHasher) throws(FileError) -> Block? {
    try cursor.withLock { cursor throws(FileError) in try cut(&cursor, &reader, &hasher) }
  }

  private func cut(_ cursor: inout Cursor, _ reader: inout FileReader, _ hasher: inout PieceHasher)
    throws(FileError) -> Block?
  {
    guard !cursor.isOver else { return nil }
    // After an error or the last block, the file is closed and no other thread continues.
    var current = exchange(&cursor, with: Cursor(isOver: true))
    let opened = if let opened = current.opened { opened } else { try reader.open(found) }
    let (offset, rest) = (current.offset, current.rest)
    let bytes = Int(min(opened.bytes - offset, UInt64(hasher.room)))
    let isEnd = offset + UInt64(bytes) == opened.bytes
    let isChecked = isEnd || (current.blocks + 1).isMultiple(of: Self.blocksPerCheck)
    current.rest = try hasher.add(bytes: bytes, at: offset, isEnd: isEnd, lookahead: reader.lookahead) {
      buffer throws(FileError) in
      rest.withUnsafeBytes { buffer.copyMemory(from: $0) }
      let unread = UnsafeMutableRawBufferPointer(rebasing: buffer[rest.count...])
      try reader.read(opened, into: unread, at: offset + UInt64(rest.count))
      try reader.refuseSecrets(in: buffer, of: opened)
      if isChecked { try reader.checkUnchanged(opened) }
    }
    let block = Block(number: current.blocks, entry: isEnd ? opened.entry : nil)
    current.opened = opened
    current.offset += UInt64(bytes - current.rest.count)
    current.blocks += 1
    if !isEnd { cursor = current }
    return block
  }

  /// - Returns: the file's entry and all its pieces if no other block is missing.
  func collect(_ block: Block) -> (DirectoryEntry, [FileContent.Piece])? {
    hashed.withLock { hashed in
      hashed.waiting[block.number] = block
      while let block = hashed.waiting.removeValue(forKey: hashed.next) {
        hashed.pieces += block.pieces
        hashed.next += 1
        if let entry = block.entry { return (entry, exchange(&hashed.pieces, with: [])) }
      }
      return nil
    }
  }
}
