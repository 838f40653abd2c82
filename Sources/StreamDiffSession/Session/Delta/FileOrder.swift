import DequeModule
package import StreamDiffCore

/// Puts the new pieces of each file in file order. A comparison finds them in digest order, in which neighbours have
/// little in common for a compressor. All other operations keep their order, and no piece passes a record.
///
/// The pieces of a very large file wait in an unnamed file. Without space for it, they are put in order in several parts.
package struct FileOrder: Sendable {
  private let space: SpoolSpace
  private let heldPieces: Int
  private var input: Deque<PlannedOperation> = []
  private var path: [UInt8] = []
  /// The new pieces of the file at `path`, in digest order.
  private var pieces = PieceArray()
  /// The first bytes of their digests, which spare a search most reads of `pieces`.
  private var selectors: [UInt32] = []
  private var isReleased: [Bool] = []
  private var unreleased = 0
  /// Whether `pieces` can take no more.
  private var isFull = false
  /// Set while `pieces` are being released.
  private var cursor: PieceCursor?

  /// - Parameter heldPieces: the pieces that may wait in memory.
  package init(space: SpoolSpace = .temporary, heldPieces: Int = 768 << 10) {
    (self.space, self.heldPieces) = (space, heldPieces)
  }

  package var isEmpty: Bool { input.isEmpty && unreleased == 0 }

  package mutating func add(_ operations: [PlannedOperation]) { input += operations }

  /// Returns the next operations, or none if it needs more input. Blocks.
  /// - Parameters:
  ///   - isEnd: no input follows.
  ///   - read: `readValues` of the source.
  package mutating func take(isEnd: Bool, read: ([[UInt8]], (Int, RawSpan) throws -> Void) throws -> Void)
    throws
    -> [PlannedOperation]
  {
    var output: [PlannedOperation] = []
    while output.count < SessionLimits.batchOperations {
      if cursor != nil {
        if let piece = try releasePiece(read) { output.append(piece) }
      } else if unreleased > 0, input.first.map(endsFile) ?? isEnd {
        if unreleased == 1 { output.append(try release(0)) } else { cursor = PieceCursor(path, read: read) }
      } else if let operation = input.popFirst() {
        if !collect(operation) { output.append(operation) }
      } else {
        break
      }
    }
    return output
  }

  private func endsFile(_ operation: PlannedOperation) -> Bool {
    DirectoryKey.path(of: operation.key) != path[...] || operation.key.count == path.count + 1
      || isFull
  }

  /// - Returns: whether the operation adds a piece, which now waits for the end of its file or is back in `input`.
  private mutating func collect(_ operation: PlannedOperation) -> Bool {
    let key = operation.key
    let owner = DirectoryKey.path(of: key)
    guard case .put(let length) = operation.change, operation.expectation == .absent,
      key.count == owner.count + 2 + Digest.byteCount, key[owner.count + 1] == DirectoryKey.pieceTag
    else { return false }
    if unreleased == 0 { path = Array(owner) }
    let digest = Digest(copying: key.span.extracting(last: Digest.byteCount).bytes)
    let space = space
    do {
      try pieces.append(
        PieceArray.Item(digest: digest, length: length), holding: heldPieces,
        spillDirectory: space.place(for: PieceArray.largestFileBytes, result: 0).directory)
    } catch {
      isFull = true
      input.prepend(operation)
      return true
    }
    selectors.append(ContentID.selector(of: digest))
    isReleased.append(false)
    unreleased += 1
    isFull = unreleased == DeltaLimits.filePieces
    return true
  }

  /// Takes one step through the file's list. Pieces that the list lacks come last.
  private mutating func releasePiece(_ read: PieceCursor.Read) throws -> PlannedOperation? {
    guard let item = cursor?.next(read: read) else {
      while isReleased.last == true { isReleased.removeLast() }
      return try release(isReleased.count - 1)
    }
    guard let index = try find(item.digest), !isReleased[index] else { return nil }
    return try release(index)
  }

  private func find(_ digest: Digest) throws -> Int? {
    let selector = ContentID.selector(of: digest)
    var range = isReleased.indices
    while !range.isEmpty {
      let middle = range.lowerBound + range.count / 2
      var isBefore = selector < selectors[middle]
      if selector == selectors[middle] {
        let other = try pieces[middle].digest
        if other == digest { return middle }
        isBefore = digest < other
      }
      range = isBefore ? range.lowerBound..<middle : middle + 1..<range.upperBound
    }
    return nil
  }

  private mutating func release(_ index: Int) throws -> PlannedOperation {
    let piece = try pieces[index]
    isReleased[index] = true
    unreleased -= 1
    if unreleased == 0 {
      (pieces, selectors, isReleased, isFull, cursor) = (PieceArray(), [], [], false, nil)
    }
    return PlannedOperation(
      key: DirectoryKey.piece(path, piece.digest), change: .put(valueBytes: piece.length),
      expectation: .absent)
  }
}
