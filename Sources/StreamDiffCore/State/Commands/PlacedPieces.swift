/// Where a pack of one member's log holds the pieces of a batch. It accompanies the entry within that process. It is not part
/// of the entry's bytes, so it never reaches another member.
package final class PlacedPieces: Sendable {
  /// Stands for one opened log. Places mean nothing to any other.
  package final class Owner: Sendable {
    package init() {}
  }

  package struct Piece: Hashable, Sendable {
    /// The value's position in the batch's operations.
    package var value: Range<Int>
    /// The bytes of the pack, and their checksum.
    package let offset: UInt32
    package let length: UInt32
    package let checksum: CRC32C

    package init(value: Range<Int>, offset: UInt32, length: UInt32, checksum: CRC32C) {
      self.value = value
      self.offset = offset
      self.length = length
      self.checksum = checksum
    }
  }

  package let owner: Owner
  package let pack: UInt32
  /// The size of the batch's operations.
  package let operationBytes: Int
  /// In the order of the operations; at least one.
  package let pieces: [Piece]

  /// - Returns: `nil` if there are no pieces.
  package init?(_ pieces: [Piece], in pack: UInt32, of owner: Owner, operationBytes: Int) {
    guard !pieces.isEmpty else { return nil }
    self.owner = owner
    self.pack = pack
    self.operationBytes = operationBytes
    self.pieces = pieces
  }

  /// The size of the values before compression.
  package var valueBytes: Int { pieces.reduce(0) { $0 + $1.value.count } }

  /// The places for a batch that consists of these bytes of the operations.
  package func part(_ range: Range<Int>) -> PlacedPieces? {
    let inside: [Piece] = pieces.filter { range.contains($0.value.lowerBound) }.map { piece in
      var moved: Piece = piece
      moved.value = piece.value.lowerBound - range.lowerBound..<piece.value.upperBound - range.lowerBound
      return moved
    }
    return PlacedPieces(inside, in: pack, of: owner, operationBytes: range.count)
  }
}

extension Command {
  /// The batch of a command whose pieces may be placed. Its operations end the payload.
  package var placeableBatch: OperationBatch? {
    switch self {
    case .operations(let batch), .draft(let batch): batch.kind == .directory ? batch : nil
    default: nil
    }
  }
}

extension EncodedCommand {
  /// Where this member's log has the pieces of a batch.
  package var places: PlacedPieces? { attachment as? PlacedPieces }

  /// Attaches the places of the batch. The encoded bytes do not change.
  package func with(_ places: PlacedPieces) -> EncodedCommand {
    let count: Int = places.operationBytes
    if let operations {
      precondition(operations.count == count, "places of \(count) bytes for \(operations.count)")
      return EncodedCommand(head: head, operations: operations, attachment: places)
    }
    return EncodedCommand(
      head: Array(head.dropLast(count)), operations: Array(head.suffix(count)), attachment: places)
  }
}
