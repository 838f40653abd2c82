import Glibc
import StreamDiffCore

/// The pieces that a `PiecePlacer` has written to one file.
struct PlacedContent: Sendable {
  /// In file order, each with its position in the file's list.
  private(set) var pieces: [(index: Int, piece: FileContent.Piece)] = []
  private(set) var fingerprint: FileFingerprint = FileFingerprint()

  mutating func add(_ bytes: [UInt8], digest: Digest, index: Int, offset: UInt64) {
    let piece = FileContent.Piece(
      digest: digest, offset: offset, length: bytes.count, checksum: CRC32C(bytes))
    pieces.append((index, piece))
    fingerprint.add(bytes.span.bytes, at: offset)
  }

  mutating func add(_ later: PlacedContent) {
    pieces += later.pieces
    fingerprint.add(later.fingerprint)
  }

  /// Whether a file with this list has each of the pieces at the same position and offset.
  func isPart(of items: [DirectoryRecord.Item]) -> Bool {
    var (next, offset) = (0, UInt64(0))
    for (index, piece) in pieces {
      guard next <= index, index < items.count else { return false }
      for item in items[next..<index] { offset += UInt64(item.length) }
      next = index
      guard items[index] == piece.item, offset == piece.offset else { return false }
    }
    return true
  }
}

/// The temporary files in a deployment's next tree that receive the new pieces of a patch while it is decoded. Each is a
/// new file, so no write reaches the current tree through a hard link. A `FileAssembly` completes it when its record arrives.
package final class PlacedFiles {
  /// An empty file in a tree to which a pull is applying patches. Such a tree has the root of no version, so it gets no
  /// patches, and the next pull links it anew. Other releases remove the mark like any partial file.
  package static let markName: [UInt8] = TemporaryName.make(5)

  private struct File {
    let temporary: UInt64
    /// The file's path, or its outermost directory that does not exist yet.
    let neighbour: [UInt8]
    var content: PlacedContent = PlacedContent()

    var temporaryPath: [UInt8] { BytePath(neighbour).parent + TemporaryName.make(temporary) }
  }

  private let disk: WritableTree
  private unowned let names: PartialFiles
  /// By the path of the complete file.
  private var files: [[UInt8]: File] = [:]
  private var isMarked: Bool = false

  init(_ disk: WritableTree, _ names: PartialFiles) {
    self.disk = disk
    self.names = names
  }

  /// The mark needs no sync, and the pull continues without it: if it is missing, the next pull only costs more.
  func setMark() {
    if disk.tree.root.openEntry(Self.markName[...], O_WRONLY | O_CREAT | O_NOFOLLOW) != nil {
      isMarked = true
    }
  }

  func removeMark() {
    guard exchange(&isMarked, with: false) else { return }
    disk.tree.root.removeEntry(Self.markName)
  }

  /// Creates the file in the innermost directory of `path` that exists, so that it inherits the same group and ACL.
  /// - Returns: the open file, and the number in its name.
  func create(_ path: [UInt8]) throws(FileError) -> (file: OpenFile, temporary: UInt64) {
    remove(path)
    var neighbour = path
    while (try? disk.tree.parent(of: neighbour)) == nil { neighbour = BytePath(neighbour).parent }
    let (temporary, file) = try names.makeFile(beside: neighbour)
    files[path] = File(temporary: temporary, neighbour: neighbour)
    return (file, temporary)
  }

  func add(_ content: PlacedContent, to path: [UInt8], temporary: UInt64) {
    if files[path]?.temporary == temporary { files[path]?.content.add(content) }
  }

  /// Moves the file into the directory of `path`, and hands it over.
  /// - Returns: `nil` if there is none, or it has pieces that `items` lacks.
  func open(_ path: [UInt8], _ items: [DirectoryRecord.Item]) throws(FileError) -> FileAssembly.Target? {
    guard var file = files[path], file.content.isPart(of: items) else { return nil }
    if file.neighbour != path {
      let (directory, name) = try disk.tree.parent(of: file.temporaryPath)
      let temporary = try names.make(beside: path) { parent, new in
        withCString(name) { renameat(directory.descriptor, $0, parent, new) }
      }.number
      file = File(temporary: temporary, neighbour: path, content: file.content)
      files[path] = file
    }
    guard let opened = try names.reopen(file.temporaryPath) else {
      throw .system("open", path: disk.tree.display(path))
    }
    files[path] = nil
    return FileAssembly.Target(temporary: file.temporary, file: opened, placed: file.content)
  }

  func has(_ path: [UInt8]) -> Bool { !files.isEmpty && files[path] != nil }

  /// - Returns: `nil` unless the file of `path` has exactly these pieces.
  func whole(_ path: [UInt8], _ items: [DirectoryRecord.Item]) -> PiecePlacer.WholeFile.Source? {
    guard let file = files[path], file.content.pieces.count == items.count, file.content.isPart(of: items),
      let (directory, name) = try? disk.tree.parent(of: file.temporaryPath)
    else { return nil }
    return .placed(directory: directory, name: Array(name), file.content)
  }

  /// Call it when the file has got another name.
  func forget(_ path: [UInt8]) { if !files.isEmpty { files[path] = nil } }

  /// Removes the file of a skipped path. Its pieces still count as received.
  func skip(_ path: [UInt8], countingIn received: inout OrphanedPieces) throws(FileError) {
    var hash = SHA256()
    for (_, piece) in remove(path)?.pieces ?? [] {
      try received.add(DigestRecord(piece.item, of: path, using: &hash), of: path)
    }
  }

  func removeAll() {
    for path in Array(files.keys) { remove(path) }
  }

  @discardableResult
  private func remove(_ path: [UInt8]) -> PlacedContent? {
    guard let file = files.removeValue(forKey: path) else { return nil }
    names.remove(file.temporary, of: file.neighbour)
    return file.content
  }
}
