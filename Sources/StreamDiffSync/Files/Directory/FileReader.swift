import CLinux
import Glibc
import StreamDiffCore

/// Reads files, divides them into pieces and hashes these, with one buffer for all. Not thread-safe.
struct FileReader: ~Copyable {
  /// Larger than the largest piece, small enough to stay in the cache of a core between reading and hashing.
  private static let bufferBytes = 4 * FastCDC.maximum
  /// How often to check that a file is unchanged, so that a large, busy one is given up early.
  private static let checkBytes: UInt64 = 4 << 20

  private let tree: RootedDirectory
  private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Self.bufferBytes, alignment: 64)
  private var hash = SHA256()
  private var trust = StampTrust()

  init(_ tree: RootedDirectory) { self.tree = tree }
  deinit { buffer.deallocate() }

  /// - Throws: `.changed` when the entry has another type now, or was written to meanwhile; `.tooLarge` when a record
  ///   cannot list all its pieces; `.io`.
  mutating func read(_ found: FoundEntry, written: WrittenFiles = WrittenFiles()) throws(FileError)
    -> DirectoryEntry
  {
    let path = found.path
    var entry = DirectoryEntry(found, content: .directory)
    var opened: OpenFile?
    switch found.kind {
    case .directory:
      if found.attributes == nil { entry.omit(accessListBits: accessListBits(ofDirectory: found)) }
    case .link: entry.content = .link(target: try target(of: path))
    case .file where found.attributes?.special != nil: entry.content = .file(FileContent(pieces: []))
    case .file:
      let file = try tree.file(path)
      let status = try file.status(path: tree.display(path))
      guard status.st_mode & S_IFMT == S_IFREG else { throw tree.changed(path) }
      // A write through a memory mapping changes a file's times only if its page is clean.
      let isCacheable = trust.trusts(file, status) && streamdiff_start_writeback(file.descriptor) == 0
      let current = FoundEntry(path, status, isArchive: found.attributes != nil)
      let confirmed = written.confirm(file, current.stamp)
      let content = if let confirmed { confirmed } else { try read(file, at: path, current.stamp) }
      entry = DirectoryEntry(current, content: .file(content))
      entry.isCacheable = isCacheable
      if found.attributes == nil {
        let list = try file.accessList(path: tree.display(path))
        entry.omit(accessListBits: list.map { current.mode & ~$0.narrowing(current.mode) })
      }
      opened = file
    }
    guard found.attributes != nil else { return entry }
    let file = if let opened { opened } else { try tree.handle(path) }
    entry.attributes?.extended = try Inode(file: file, name: tree.display(path)).extendedAttributes()
    return entry
  }

  private mutating func read(_ file: OpenFile, at path: [UInt8], _ before: FileStamp) throws(FileError)
    -> FileContent
  {
    var nextCheck = Self.checkBytes
    var pieces: [FileContent.Piece] = []
    var offset: UInt64 = 0
    var filled = 0
    var isAtEnd = false
    repeat {
      let unread = before.size - offset - UInt64(filled)
      let room = UnsafeMutableRawBufferPointer(rebasing: buffer[filled...].prefix(Int(clamping: unread)))
      let count = try file.read(into: room, at: offset + UInt64(filled), path: tree.display(path))
      guard count == room.count else { throw tree.changed(path) }
      filled += count
      isAtEnd = UInt64(count) == unread
      var start = 0
      while start < filled, isAtEnd || filled - start >= FastCDC.maximum {
        let bytes = UnsafeRawBufferPointer(rebasing: buffer[start..<filled]).bytes
        let length = FastCDC.cut(bytes)
        hash.update(bytes.extracting(first: length))
        pieces.append(
          FileContent.Piece(
            digest: hash.finish(), offset: offset, length: length,
            checksum: CRC32C(bytes.extracting(first: length))))
        start += length
        offset += UInt64(length)
      }
      buffer.copyMemory(from: UnsafeRawBufferPointer(rebasing: buffer[start..<filled]))
      filled -= start
      if offset >= nextCheck {
        guard before == FileStamp(try file.status(path: tree.display(path))) else { throw tree.changed(path) }
        nextCheck += Self.checkBytes
      }
    } while !isAtEnd
    let first = UnsafeMutableRawBufferPointer(rebasing: buffer[..<1])
    let hasMore = before.size == 0 ? try file.read(into: first, at: 0, path: tree.display(path)) > 0 : false
    let after = FileStamp(try file.status(path: tree.display(path)))
    guard before == after else { throw tree.changed(path) }
    guard !hasMore else {
      throw FileError(
        .io, path: tree.display(path),
        "has content of unknown size, as files of /proc have: copy it to a file first")
    }
    return try content(pieces, of: path)
  }

  /// See `DirectoryEntry.accessListBits`. A directory that cannot be opened has none: the walk has listed it as unread.
  func accessListBits(ofDirectory found: FoundEntry) -> UInt16? {
    let list = try? tree.file(found.path).accessList(path: tree.display(found.path))
    return list.map { found.mode & ~$0.narrowing(found.mode) }
  }

  /// Reads the target of the link at `path`.
  func target(of path: [UInt8]) throws(FileError) -> [UInt8] {
    let (parent, name) = try tree.parent(of: path)
    return try withUnsafeTemporaryAllocation(of: CChar.self, capacity: DirectoryRecord.maximumTargetBytes) {
      (room) throws(FileError) in
      let count = withCString(name) { readlinkat(parent.descriptor, $0, room.baseAddress!, room.count) }
      guard count >= 0 else {
        if errno == EINVAL || errno == ENOENT { throw tree.changed(path) }
        throw .system("readlink", path: tree.display(path))
      }
      guard count > 0, count < room.count else {
        throw FileError(
          .tooLarge, path: tree.display(path), "a link target of over \(room.count - 1) bytes")
      }
      return room[..<count].map { UInt8(bitPattern: $0) }
    }
  }

  private func content(_ pieces: [FileContent.Piece], of path: [UInt8]) throws(FileError) -> FileContent {
    let content = FileContent(pieces: pieces)
    guard pieces.count <= PieceList.maximumPieces, content.pages.count <= DirectoryRecord.maximumItems else {
      throw FileError(
        .tooLarge, path: tree.display(path), "its \(pieces.count) pieces are more than a record lists")
    }
    return content
  }
}

/// Reads single pieces of files and checks that they are as they were scanned. The last file stays open. Not thread-safe.
struct PieceReader: ~Copyable {
  private let tree: RootedDirectory
  private let usesChecksums: Bool
  private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: FastCDC.maximum, alignment: 64)
  private var hash = SHA256()
  private var last: (path: [UInt8], file: OpenFile)?

  /// - Parameter usesChecksums: whether the checksum of a piece is enough, where it is known. It takes a thirtieth of the time,
  ///   and misses one change in four billion: only for who sends pieces to a peer that finds their digests, too.
  init(_ tree: RootedDirectory, usesChecksums: Bool = false) {
    (self.tree, self.usesChecksums) = (tree, usesChecksums)
  }

  deinit { buffer.deallocate() }

  /// Lends the piece's bytes to `body`.
  ///
  /// - Throws: `FileError` `.changed` when the file is gone or has other bytes there; what `body` throws.
  mutating func read(
    _ piece: FileContent.Piece, of path: [UInt8], _ body: (UnsafeRawBufferPointer) throws -> Void
  ) throws {
    let file = try self.file(path)
    let bytes = UnsafeMutableRawBufferPointer(rebasing: buffer[..<piece.length])
    let count = try file.read(into: bytes, at: piece.offset, path: tree.display(path))
    guard count == piece.length, isUnchanged(UnsafeRawBufferPointer(bytes).bytes, piece) else {
      throw tree.changed(path)
    }
    try body(UnsafeRawBufferPointer(bytes))
  }

  private mutating func isUnchanged(_ bytes: RawSpan, _ piece: FileContent.Piece) -> Bool {
    if usesChecksums, let checksum = piece.checksum { return CRC32C(bytes) == checksum }
    hash.update(bytes)
    return hash.finish() == piece.digest
  }

  private mutating func file(_ path: [UInt8]) throws(FileError) -> OpenFile {
    if let last, last.path == path { return last.file }
    last = nil
    let file = try tree.file(path)
    last = (path, file)
    return file
  }
}
