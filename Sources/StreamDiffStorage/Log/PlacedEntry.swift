package import StreamDiffCore

/// An entry as the log stores it when a pack holds its pieces. Integers are little-endian:
///
///     head bytes u32 | pieces u32
///     a piece:  its start in the operations u32 | its bytes u32 | offset in the pack u32 | length there u32 | CRC32C u32
///     the head of the command | its operations without the values of the pieces
package struct PlacedEntry {
  let pack: UInt32
  /// The command's bytes before its operations.
  let head: [UInt8]
  private let pieces: [PlacedPieces.Piece]
  private let rest: ArraySlice<UInt8>

  package static func encode(_ places: PlacedPieces, head: [UInt8], operations: [UInt8]) -> [UInt8] {
    var bytes: [UInt8] = [UInt8](littleEndian: UInt32(head.count))
    bytes.append(littleEndian: UInt32(places.pieces.count))
    for piece in places.pieces {
      bytes.append(littleEndian: UInt32(piece.value.lowerBound))
      bytes.append(littleEndian: UInt32(piece.value.count))
      bytes.append(littleEndian: piece.offset)
      bytes.append(littleEndian: piece.length)
      bytes.append(littleEndian: piece.checksum.rawValue)
    }
    bytes += head
    var position: Int = 0
    for piece in places.pieces {
      bytes += operations[position..<piece.value.lowerBound]
      position = piece.value.upperBound
    }
    return bytes + operations[position...]
  }

  /// - Returns: `nil` unless the pieces ascend, fit between the other bytes, and make a command within its limit.
  package init?(decoding bytes: [UInt8], pack: UInt32) {
    var reader: LittleEndianReader = LittleEndianReader(bytes)
    guard let headBytes = reader.u32(), let count = reader.u32(), count > 0 else { return nil }
    var pieces: [PlacedPieces.Piece] = []
    var valueBytes: Int = 0
    for _ in 0..<count {
      guard let start = reader.u32().map(Int.init), let size = reader.u32().map(Int.init),
        let offset = reader.u32(), let length = reader.u32(), let checksum = reader.u32(),
        start >= pieces.last?.value.upperBound ?? 0, length > 0, length <= StoredEntry.checkBytes + size
      else { return nil }
      pieces.append(
        .init(
          value: start..<start + size, offset: offset, length: length, checksum: CRC32C(rawValue: checksum)))
      valueBytes += size
    }
    guard let head = reader.take(Int(headBytes)), let rest = reader.take(reader.remaining),
      pieces[pieces.count - 1].value.upperBound <= valueBytes + rest.count,
      head.count + valueBytes + rest.count <= Limits.commandBytes
    else { return nil }
    self.pack = pack
    self.head = Array(head)
    self.pieces = pieces
    self.rest = rest
  }

  /// Rebuilds the identical payload.
  /// - Parameter owner: of the places, which then accompany the payload.
  /// - Throws: `.damaged`, naming the pack.
  func load(from files: PackFiles, owner: PlacedPieces.Owner) throws(StorageError) -> EncodedCommand {
    let loaded: LoadedPieces = try LoadedPieces(pieces.map { PackPlace($0, in: pack) }, from: files)
    defer { withExtendedLifetime(loaded) {} }
    var operations: [UInt8] = []
    operations.reserveCapacity(pieces.reduce(rest.count) { $0 + $1.value.count })
    var rest: ArraySlice<UInt8> = rest
    for (index, piece) in pieces.enumerated() {
      let between: Int = piece.value.lowerBound - operations.count
      operations += rest.prefix(between)
      rest = rest.dropFirst(between)
      operations.append(contentsOf: try loaded.value(index, bytes: piece.value.count))
    }
    operations += rest
    return EncodedCommand(
      head: head, operations: operations,
      attachment: PlacedPieces(pieces, in: pack, of: owner, operationBytes: operations.count))
  }
}
