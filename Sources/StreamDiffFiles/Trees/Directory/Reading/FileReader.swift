import Glibc
import StreamDiffCore

/// An entry that lacks only the pieces of its file.
struct OpenedEntry: Sendable {
  let entry: DirectoryEntry
  /// `nil` unless the entry is a regular file whose pieces are unknown.
  let file: OpenFile?
  /// Whether it pays to ask where the file's holes are.
  var isSparse: Bool = false

  /// The size of `file` when it was opened, or 0.
  var bytes: UInt64 { file == nil ? 0 : entry.stamp?.size ?? 0 }
}

/// Reads the entries of a directory tree for a scan. Not thread-safe.
package struct FileReader: ~Copyable {
  /// The private keys that are read, and not yet complete.
  private final class Keys {
    var paths: Set<[UInt8]> = []
  }

  private let keys = Keys()
  private let tree: RootedDirectory
  private let written: WrittenFiles
  private var trust = StampTrust()

  package init(_ tree: RootedDirectory, written: WrittenFiles = WrittenFiles()) {
    self.tree = tree
    self.written = written
  }

  /// Reads everything of an entry except a file's bytes.
  /// - Throws: `.changed` when the entry has another type now; `.io`.
  mutating func open(_ found: FoundEntry) throws(FileError) -> OpenedEntry {
    let path = found.path
    var entry = DirectoryEntry(found, content: .directory)
    var opened: OpenFile?
    var confirmed: FileContent?
    var isSparse = false
    switch found.kind {
    case .directory:
      if found.attributes == nil { entry.omit(accessListBits: accessListBits(ofDirectory: found)) }
    case .link: entry.content = .link(target: try target(of: path))
    case .file where found.attributes?.special != nil: entry.content = .file(FileContent(pieces: []))
    case .file:
      let file = try tree.file(path)
      let status = try file.status(path: tree.display(path))
      guard status.isFile else { throw tree.changed(path) }
      let bytes = UInt64(status.st_size)
      guard bytes <= PieceList.largestFileBytes else {
        throw FileError(.tooLarge, path: tree.display(path), PieceList.excess(ofFileWith: bytes))
      }
      isSparse = file.hasLargeHoles(status)
      let level = trust.level(of: file, status)
      let current = FoundEntry(path, status, isArchive: found.attributes != nil)
      if tree.secrets == nil { confirmed = written.confirm(file, current.stamp) }
      entry = DirectoryEntry(current, content: .file(confirmed ?? FileContent(pieces: [])))
      let writers = tree.asksForWriters ? file.writers : .nobody
      // A network file system refuses a lease for other reasons too.
      entry.wasOpenForWriting = writers == .somebody && !DirectoryWatcher.isShared(file)
      // The next push must test a file again that may still be open.
      let written = min(current.stamp.changed, current.stamp.modified)
      let mayBeOpen = writers != .nobody && UnfinishedFile.age(of: written) < UnfinishedFile.idleTime
      entry.isCacheable = level != .none && !entry.wasOpenForWriting && !mayBeOpen
      entry.showsMappedWrites = level == .allWrites
      if found.attributes == nil {
        let list = try file.accessList(path: tree.display(path))
        entry.omit(accessListBits: list.map { current.mode & ~$0.narrowing(current.mode) })
      }
      opened = file
    }
    if found.attributes != nil {
      let file = if let opened { opened } else { try tree.handle(path) }
      entry.attributes?.extended = try Inode(file: file, name: tree.display(path)).extendedAttributes()
    }
    return OpenedEntry(entry: entry, file: confirmed == nil ? opened : nil, isSparse: isSparse)
  }

  /// Fills `buffer` with bytes of the file.
  /// - Throws: `.changed` when the file has become shorter; `.io`.
  func read(_ opened: OpenedEntry, into buffer: UnsafeMutableRawBufferPointer, at offset: UInt64)
    throws(FileError)
  {
    let path = opened.entry.path
    let count =
      opened.isSparse
      ? try opened.file?.readAroundHoles(into: buffer, at: offset, path: tree.display(path)) ?? 0
      : try opened.file?.read(into: buffer, at: offset, path: tree.display(path)) ?? 0
    guard count == buffer.count else { throw tree.changed(path) }
  }

  /// How far `refuseSecrets` must see beyond a piece before that may be sent.
  var lookahead: Int { tree.secrets == nil ? 0 : SecretSearch.reach }

  /// For a release, it also searches a small file for the keys and tokens of others, and notes a key for the review.
  /// - Throws: an error that ends the scan, if this part of a file has such a token, or one of the location's secrets.
  func refuseSecrets(in part: UnsafeMutableRawBufferPointer, of opened: OpenedEntry) throws(FileError) {
    let content = UnsafeRawBufferPointer(part)
    var kind = tree.secrets?.find(in: content.bytes)
    if tree.isReleased, opened.bytes <= UInt64(SecretContent.maximumBytes) {
      if SecretContent.holdsKey(content) { keys.paths.insert(opened.entry.path) }
      if SecretContent.holdsToken(content) { kind = .token }
    }
    guard let kind else { return }
    let exposed = ExposedCredential(path: opened.entry.path, kind: kind)
    var error = FileError(.refused, exposed.refusalOfContent(canBeExcluded: tree.singleFile == nil))
    error.isExposure = true
    throw error
  }

  /// - Throws: `.changed` when the file was written to since it was opened; `.io`.
  func checkUnchanged(_ opened: OpenedEntry) throws(FileError) {
    guard let file = opened.file else { return }
    let path = opened.entry.path
    var hasMore = false
    if opened.bytes == 0 {
      var byte: UInt8 = 0
      hasMore = try withUnsafeMutableBytes(of: &byte) { first throws(FileError) in
        try file.read(into: first, at: 0, path: tree.display(path)) > 0
      }
    }
    let after = FileStamp(try file.status(path: tree.display(path)))
    guard opened.entry.stamp == after else { throw tree.changed(path) }
    guard !hasMore else {
      throw FileError(
        .io, path: tree.display(path),
        "has content of unknown size, as files of /proc have: copy it to a file first")
    }
  }

  /// Gives an opened entry its pieces.
  /// - Throws: `.tooLarge` when a record cannot list them all.
  func complete(_ entry: DirectoryEntry, with pieces: [FileContent.Piece]) throws(FileError) -> DirectoryEntry
  {
    guard !pieces.isEmpty else { return entry }
    var entry = entry
    entry.content = .file(try content(pieces, of: entry.path))
    if !keys.paths.isEmpty, keys.paths.remove(entry.path) != nil {
      entry.isPrivateKey = true
      entry.isCacheable = false
    }
    return entry
  }

  /// See `DirectoryEntry.accessListBits`. A directory that cannot be opened has none: the walk has listed it as unread.
  func accessListBits(ofDirectory found: FoundEntry) -> UInt16? {
    guard found.mayHaveAccessList, let directory = try? tree.file(found.path) else { return nil }
    return directory.accessListBits(of: found.mode)
  }

  /// Reads the target of the link at `path`.
  package func target(of path: [UInt8]) throws(FileError) -> [UInt8] {
    let (parent, name) = try tree.parent(of: path)
    var buffer = [CChar](repeating: 0, count: DirectoryRecord.maximumTargetBytes)
    return try buffer.withUnsafeMutableBufferPointer { (room) throws(FileError) in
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
