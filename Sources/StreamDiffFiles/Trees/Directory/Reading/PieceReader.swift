import StreamDiffCore

/// Reads pieces of files and checks that they are as they were scanned. The last file stays open. Not thread-safe.
struct PieceReader: ~Copyable {
  private let tree: RootedDirectory
  private let usesChecksums: Bool
  private let buffer: UnsafeMutableRawBufferPointer
  private var last: (path: [UInt8], file: OpenFile)?

  /// - Parameters:
  ///   - usesChecksums: whether the checksum of a piece is enough, where it is known. It takes a thirtieth of the time,
  ///     and misses one change in four billion: only for who sends pieces to a peer that finds their digests, too.
  ///   - capacity: the size of the largest run.
  init(_ tree: RootedDirectory, usesChecksums: Bool = false, capacity: Int = FastCDC.maximum) {
    (self.tree, self.usesChecksums) = (tree, usesChecksums)
    buffer = .allocate(byteCount: capacity, alignment: 64)
  }

  deinit { buffer.deallocate() }

  /// Lends the piece's bytes to `body`.
  ///
  /// - Throws: `FileError` `.changed` when the file is gone or has other bytes there; what `body` throws.
  mutating func read(
    _ piece: FileContent.Piece, of path: [UInt8], _ body: (UnsafeRawBufferPointer) throws -> Void
  ) throws {
    try read(run: [piece], of: path, body)
  }

  /// Reads adjacent pieces with one call, and lends each to `body` in turn, up to the first that has changed.
  mutating func read(
    run: ArraySlice<FileContent.Piece>, of path: [UInt8], _ body: (UnsafeRawBufferPointer) throws -> Void
  ) throws {
    guard let start = run.first?.offset else { return }
    let room = UnsafeMutableRawBufferPointer(rebasing: buffer[..<run.reduce(0) { $0 + $1.length }])
    let count = try file(path).read(into: room, at: start, path: tree.display(path))
    let read = UnsafeRawBufferPointer(rebasing: room[..<count])
    func bytes(of piece: FileContent.Piece) -> UnsafeRawBufferPointer {
      UnsafeRawBufferPointer(rebasing: read.dropFirst(Int(piece.offset - start)).prefix(piece.length))
    }
    let hashed = run.filter { !usesChecksums || $0.checksum == nil }
    var digests = SHA256.digests(of: hashed.map(bytes))[...]
    for piece in run {
      let value = bytes(of: piece)
      let isUnchanged =
        if usesChecksums, let checksum = piece.checksum {
          CRC32C(value.bytes) == checksum
        } else {
          digests.removeFirst() == piece.digest
        }
      guard value.count == piece.length, isUnchanged else { throw tree.changed(path) }
      try body(value)
    }
  }

  private mutating func file(_ path: [UInt8]) throws(FileError) -> OpenFile {
    if let last, last.path == path { return last.file }
    last = nil
    let file = try tree.file(path)
    last = (path, file)
    return file
  }
}
