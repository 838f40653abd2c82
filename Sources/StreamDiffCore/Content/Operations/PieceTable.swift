/// The puts of a batch whose keys name pieces, in their order. A receiver makes the table once, while the bytes are in the
/// processor's cache. Later stages then neither parse those operations nor read their values for a checksum.
package struct PieceTable: Sendable {
  package struct Piece: Hashable, Sendable {
    /// The offset of the put in the encoded operations.
    let start: Int
    package let put: OperationLayout
    /// The SHA-256 that the key states. The table does not check it.
    package let digest: Digest
    /// The CRC32C of the value.
    package let checksum: CRC32C
  }

  package private(set) var pieces: [Piece] = []

  init(of operations: EncodedOperations) {
    let bytes = operations.bytes.span
    var start = 0
    for operation in operations {
      defer { start = operation.end }
      guard operation.kind == .put,
        let digest = EncodedOperations.statedDigest(in: bytes.extracting(operation.key))
      else { continue }
      if pieces.isEmpty { pieces.reserveCapacity(operations.count) }
      let checksum = unsafe CRC32C(bytes.extracting(operation.value).bytes)
      pieces.append(Piece(start: start, put: operation, digest: digest, checksum: checksum))
    }
  }

  /// - Returns: `nil` unless each part has a table.
  init?(joining parts: [EncodedOperations]) {
    var offset = 0
    for part in parts {
      guard let table = part.table else { return nil }
      pieces += table.pieces.lazy.map { [offset] piece in
        Piece(
          start: piece.start + offset, put: OperationLayout(piece.put, shiftedBy: offset),
          digest: piece.digest, checksum: piece.checksum)
      }
      offset += part.bytes.count
    }
  }
}

extension EncodedOperations {
  /// The pieces of the table. Operations that carry none are read for it each time.
  package var pieces: [PieceTable.Piece] { (table ?? PieceTable(of: self)).pieces }

  /// Makes the table, which all copies of these operations then carry.
  package mutating func listPieces() {
    if table == nil { table = PieceTable(of: self) }
  }
}
