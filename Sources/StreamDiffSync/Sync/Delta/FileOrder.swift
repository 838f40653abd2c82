import DequeModule
import StreamDiffCore

/// Puts the new pieces of each file in file order. A comparison finds them in digest order, in which neighbours have
/// little in common for a compressor. All other operations keep their order, and no piece passes a record.
struct FileOrder: Sendable {
  private var input: Deque<PlannedOperation> = []
  private var path: [UInt8] = []
  /// The new pieces of the file at `path`, in digest order.
  private var pieces: [(digest: Digest, length: UInt32, isReleased: Bool)] = []
  private var unreleased = 0
  /// Set while `pieces` are being released.
  private var cursor: PieceCursor?

  var isEmpty: Bool { input.isEmpty && unreleased == 0 }

  mutating func add(_ operations: [PlannedOperation]) { input += operations }

  /// Returns the next operations, or none if it needs more input. Blocks.
  /// - Parameter isEnd: no input follows.
  mutating func take(isEnd: Bool, read: PieceCursor.Read) -> [PlannedOperation] {
    var output: [PlannedOperation] = []
    while output.count < SessionLimits.batchOperations {
      if cursor != nil {
        if let piece = releasePiece(read) { output.append(piece) }
      } else if unreleased > 0, input.first.map(endsFile) ?? isEnd {
        if unreleased == 1 { output.append(release(0)) } else { cursor = PieceCursor(path, read: read) }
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
      || pieces.count == DeltaLimits.filePieces
  }

  /// - Returns: whether the operation adds a piece, which now waits for the end of its file.
  private mutating func collect(_ operation: PlannedOperation) -> Bool {
    let key = operation.key
    let owner = DirectoryKey.path(of: key)
    guard case .put(let length) = operation.change, operation.expectation == .absent,
      key.count == owner.count + 2 + Digest.byteCount, key[owner.count + 1] == DirectoryKey.pieceTag
    else { return false }
    if pieces.isEmpty { path = Array(owner) }
    pieces.append((Digest(copying: key.span.extracting(last: Digest.byteCount).bytes), UInt32(length), false))
    unreleased += 1
    return true
  }

  /// Takes one step through the file's list. Pieces that the list lacks come last.
  private mutating func releasePiece(_ read: PieceCursor.Read) -> PlannedOperation? {
    guard let item = cursor?.next(read: read) else {
      while pieces[pieces.count - 1].isReleased { pieces.removeLast() }
      return release(pieces.count - 1)
    }
    let index = pieces.partitioningIndex { $0.digest >= item.digest }
    guard index < pieces.count, pieces[index].digest == item.digest, !pieces[index].isReleased else {
      return nil
    }
    return release(index)
  }

  private mutating func release(_ index: Int) -> PlannedOperation {
    let piece = pieces[index]
    pieces[index].isReleased = true
    unreleased -= 1
    if unreleased == 0 {
      pieces = []
      cursor = nil
    }
    return PlannedOperation(
      key: DirectoryKey.piece(path, piece.digest), change: .put(valueBytes: Int(piece.length)),
      expectation: .absent)
  }
}
