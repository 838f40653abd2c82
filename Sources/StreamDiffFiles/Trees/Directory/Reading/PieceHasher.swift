import Glibc
import StreamDiffCore

/// The memory of a `PieceHasher`. One thread uses it at a time, and a lock or a task's start orders their accesses.
final class PieceBuffer: @unchecked Sendable {
  let bytes: UnsafeMutableRawBufferPointer = .allocate(byteCount: PieceHasher.capacity, alignment: 64)

  deinit { bytes.deallocate() }
}

/// Collects the pieces of one or several files in a buffer, and hashes them in one batch. Not thread-safe.
struct PieceHasher: Sendable {
  static let capacity = SHA256.batchBytes

  /// Keeps the bytes of the pieces after `finish`, until the next `add`.
  let storage: PieceBuffer
  private var buffer: UnsafeMutableRawBufferPointer { storage.bytes }
  /// Where each piece is in the buffer, and in its file.
  private var ranges: [Range<Int>] = []
  private var offsets: [UInt64] = []
  private var areZero: [Bool] = []

  init(_ storage: PieceBuffer = PieceBuffer()) { self.storage = storage }

  /// The number of pieces that wait for `finish`.
  var count: Int { ranges.count }
  /// The most bytes that `add` takes.
  var room: Int { Self.capacity - (ranges.last?.upperBound ?? 0) }

  /// Adds the pieces of a part of a file that begins at a cut.
  /// - Parameters:
  ///   - isEnd: the part reaches the end of the file.
  ///   - lookahead: the least number of bytes that stay behind the last cut, unless the file ends. It moves no cut.
  ///   - read: fills the buffer with the part.
  /// - Returns: the bytes behind the last cut, with which the next part must begin.
  mutating func add(
    bytes: Int, at offset: UInt64, isEnd: Bool, lookahead: Int = 0,
    read: (UnsafeMutableRawBufferPointer) throws(FileError) -> Void
  ) throws(FileError) -> [UInt8] {
    precondition(bytes <= room, "\(bytes) bytes exceed the room of \(room)")
    let first = Self.capacity - room
    let end = first + bytes
    try read(UnsafeMutableRawBufferPointer(rebasing: buffer[first..<end]))
    var start = first
    while start < end, isEnd || end - start >= FastCDC.maximum + lookahead {
      let rest = UnsafeRawBufferPointer(rebasing: buffer[start..<end])
      let isZero = ZeroPiece.begins(rest)
      let length = isZero ? ZeroPiece.piece.length : FastCDC.cut(rest.bytes)
      areZero.append(isZero)
      ranges.append(start..<start + length)
      offsets.append(offset + UInt64(start - first))
      start += length
    }
    return Array(UnsafeRawBufferPointer(rebasing: buffer[start..<end]))
  }

  /// Adds the pieces of a whole file, which must fit `room`.
  mutating func add(_ opened: OpenedEntry, from reader: borrowing FileReader) throws(FileError) {
    _ = try add(bytes: Int(opened.bytes), at: 0, isEnd: true) { buffer throws(FileError) in
      try reader.read(opened, into: buffer, at: 0)
      try reader.refuseSecrets(in: buffer, of: opened)
      try reader.checkUnchanged(opened)
    }
  }

  /// Hashes the pieces and empties the buffer.
  /// - Returns: the pieces in the order in which they were added.
  mutating func finish() -> [FileContent.Piece] {
    let values = ranges.map { UnsafeRawBufferPointer(rebasing: buffer[$0]) }
    var digests = SHA256.digests(of: values.indices.filter { !areZero[$0] }.map { values[$0] })[...]
    let pieces = values.indices.map { index in
      let zero = areZero[index] ? ZeroPiece.piece : nil
      return FileContent.Piece(
        digest: zero?.digest ?? digests.removeFirst(), offset: offsets[index], length: values[index].count,
        checksum: zero?.checksum ?? CRC32C(values[index].bytes))
    }
    areZero.removeAll(keepingCapacity: true)
    ranges.removeAll(keepingCapacity: true)
    offsets.removeAll(keepingCapacity: true)
    return pieces
  }
}

/// The piece of which a hole consists. Comparing with it is several times faster than cutting and hashing.
enum ZeroPiece {
  private static let zeros: [UInt8] = Array(repeating: 0, count: FastCDC.maximum)

  static let piece: FileContent.Piece = {
    let bytes = Array(zeros.prefix(FastCDC.cut(zeros.span.bytes)))
    return FileContent.Piece(
      digest: SHA256.digest(bytes), offset: 0, length: bytes.count, checksum: CRC32C(bytes))
  }()

  static func begins(_ bytes: UnsafeRawBufferPointer) -> Bool {
    guard bytes.count >= FastCDC.maximum, bytes[0] == 0, let start = bytes.baseAddress else { return false }
    return memcmp(start, zeros, FastCDC.maximum) == 0
  }
}
