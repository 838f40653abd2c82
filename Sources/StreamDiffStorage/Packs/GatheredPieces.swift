import StreamDiffCore

/// The bytes that a `PieceBuffer` would hold for the pieces of a batch, as parts of one write. A piece that does not look
/// compressible stays in the operations, and is neither copied nor read for its checksum.
struct GatheredPieces {
  private enum Source {
    case operations(Range<Int>)
    case buffer(Range<Int>)
  }

  /// What precedes each value in a pack.
  private static let head: [UInt8] = Array(repeating: 0, count: StoredEntry.checkBytes)
  private static let headChecksum: CRC32C = CRC32C(head)

  /// One for each piece. They count from the start of the first part.
  private(set) var places: [PackPlace] = []
  private let operations: [UInt8]
  private var sources: [Source] = []
  private var buffer: PieceBuffer

  /// - Parameter pieces: from the table of `operations`.
  init(_ pieces: [PieceTable.Piece], of operations: [UInt8]) {
    self.operations = operations
    buffer = PieceBuffer(capacity: operations.count)
    places.reserveCapacity(pieces.count)
    sources.reserveCapacity(pieces.count)
    operations.withBytes { bytes in
      for piece in pieces { add(piece, UnsafeRawBufferPointer(rebasing: bytes[piece.put.value])) }
    }
  }

  /// Lends the parts, in their order.
  func withParts<Value, Failure: Error>(_ body: ([UnsafeRawBufferPointer]) throws(Failure) -> Value)
    throws(Failure) -> Value
  {
    try Self.head.withBytes { (head) throws(Failure) in
      try operations.withBytes { (values) throws(Failure) in
        try buffer.bytes.withBytes { (copies) throws(Failure) in
          try body(parts(head: head, values: values, copies: copies))
        }
      }
    }
  }

  private func parts(
    head: UnsafeRawBufferPointer, values: UnsafeRawBufferPointer, copies: UnsafeRawBufferPointer
  ) -> [UnsafeRawBufferPointer] {
    var parts: [UnsafeRawBufferPointer] = []
    parts.reserveCapacity(2 * sources.count)
    for source in sources {
      switch source {
      case .operations(let range):
        parts.append(head)
        parts.append(UnsafeRawBufferPointer(rebasing: values[range]))
      case .buffer(let range): parts.append(UnsafeRawBufferPointer(rebasing: copies[range]))
      }
    }
    return parts
  }

  private mutating func add(_ piece: PieceTable.Piece, _ value: UnsafeRawBufferPointer) {
    let offset: UInt32 = UInt32(places.last?.end ?? 0)
    guard PieceBuffer.looksRandom(value) else {
      var place: PackPlace = buffer.add(value)
      sources.append(.buffer(Int(place.offset)..<Int(place.end)))
      place.offset = offset
      return places.append(place)
    }
    sources.append(.operations(piece.put.value))
    let length: UInt32 = UInt32(Self.head.count + value.count)
    let checksum: CRC32C = Self.headChecksum.extended(by: piece.checksum, of: value.count)
    places.append(PackPlace(pack: 0, offset: offset, length: length, checksum: checksum))
  }
}
