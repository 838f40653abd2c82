import StreamDiffCore

/// Where a pack holds an entry. It is local to one state, and never reaches a root, an export or another member.
///
///     pack u32 LE | offset u32 LE | length u32 LE | CRC32C of these bytes of the pack u32 LE
///
/// The bytes are eight zeros and the value. A reader puts the check of a `StoredEntry` over the zeros: the digest is not yet known
/// when the log's pack is written. If the bytes are fewer, Snappy has compressed them.
struct PackPlace: Hashable, Sendable {
  static let byteCount: Int = 16

  var pack: UInt32
  var offset: UInt32
  let length: UInt32
  let checksum: CRC32C

  var end: UInt64 { UInt64(offset) + UInt64(length) }

  /// Whether it counts from the start of a `PieceBuffer`. No pack has the number 0.
  var isPreliminary: Bool { pack == 0 }

  func precedes(_ other: PackPlace) -> Bool { (pack, offset) < (other.pack, other.offset) }
}

extension PackPlace {
  init(_ piece: PlacedPieces.Piece, in pack: UInt32) {
    self.init(pack: pack, offset: piece.offset, length: piece.length, checksum: piece.checksum)
  }

  /// - Parameter bytes: `byteCount` of them.
  init(_ bytes: UnsafeRawBufferPointer) {
    func field(_ index: Int) -> UInt32 {
      UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: 4 * index, as: UInt32.self))
    }
    self.init(pack: field(0), offset: field(1), length: field(2), checksum: CRC32C(rawValue: field(3)))
  }

  func store(in bytes: UnsafeMutableRawBufferPointer) {
    for (index, field) in [pack, offset, length, checksum.rawValue].enumerated() {
      bytes.storeBytes(of: field.littleEndian, toByteOffset: 4 * index, as: UInt32.self)
    }
  }
}
