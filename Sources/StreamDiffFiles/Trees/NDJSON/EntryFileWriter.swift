import Glibc
import StreamDiffCore

/// Replaces an NDJSON file: writes a temporary file beside it, makes that durable, and renames it. The methods block.
struct EntryFileWriter: Sendable {
  private let path: String
  /// Opened once, so that a link that is switched during the pull cannot redirect the write.
  private let directory: OpenFile
  private let location: TreeLocation
  private let name: [CChar]
  /// Every pull of this file uses this name, so that the next one finds the temporary file of a killed pull.
  private let temporary: [CChar]
  private let temporaryPath: String
  private let mark: UnsyncedMark
  private let journalName: String

  init(_ path: String) throws(FileError) {
    let parts = PathText.split(path)
    let fileName = PathText.string(parts.name)
    let number = SHA256.digest(Array(fileName.utf8)).bytes.prefix(8).reduce(UInt64(0)) {
      $0 << 8 | UInt64($1)
    }
    let temporaryName = PathText.string(TemporaryName.make(number))
    self.path = path
    location = try TreeLocation(directory: parts.directory).pinned()
    directory = try location.openDirectory(RootedDirectory.pathOnly)
    name = PathText.cString(fileName)
    temporary = PathText.cString(temporaryName)
    temporaryPath = "\(parts.directory)/\(temporaryName)"
    mark = UnsyncedMark(in: directory, base: number)
    journalName = PathText.string(TemporaryName.make(number &+ 1))
  }

  func openJournal() -> OperationJournal { OperationJournal(in: directory, named: journalName) }

  /// The file's present version; `nil` if there is none.
  var stamp: FileStamp? {
    var status = stat()
    return fstatat(directory.descriptor, name, &status, 0) == 0 ? FileStamp(status) : nil
  }

  /// Removes the temporary file, unless another pull is writing it.
  func removeTemporary(isOurs: Bool = false) {
    let descriptor = openat(directory.descriptor, temporary, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
    guard descriptor >= 0 else { return }
    defer { close(descriptor) }
    if isOurs || flock(descriptor, LOCK_EX | LOCK_NB) == 0 { unlinkat(directory.descriptor, temporary, 0) }
  }

  /// - Parameter old: the file that is replaced; `nil` if there is none.
  /// - Returns: what identifies the new file.
  func replace(_ old: FileStamp?, with entries: SortedEntries, as format: LineFormat) throws(FileError)
    -> FileStamp
  {
    // Until it has the old file's permissions, no other user may open the new one.
    let file = try create(mode: old == nil ? 0o666 : 0o600)
    do throws(FileError) {
      var writer = SpillWriter(SpillFile(file, path: temporaryPath))
      try entries.visitAll { entry throws(FileError) in
        try writer.append { format.append(entry, to: &$0) }
      }
      try writer.flush()
      if old != nil { try copyPermissions(to: file) }
      if case .values(let values) = format { ValuesMark.set(on: file, for: values.keyspace) }
      guard fsync(file.descriptor) == 0 else { throw FileError.system("sync", path: temporaryPath) }
      mark.set()
      guard stamp == old else { throw changed }
      guard renameat(directory.descriptor, temporary, directory.descriptor, name) == 0 else {
        throw FileError.system("rename", path: path)
      }
    } catch {
      unlinkat(directory.descriptor, temporary, 0)
      mark.remove()
      throw error
    }
    try syncDirectory()
    mark.remove()
    return FileStamp(try file.status(path: path))
  }

  /// Makes the rename of a killed pull durable.
  func recover() throws(FileError) { try mark.recover(by: syncDirectory) }

  private func syncDirectory() throws(FileError) {
    let readable = try location.openDirectory(O_RDONLY)
    guard fsync(readable.descriptor) == 0 else { throw .system("sync", path: location.path) }
  }

  private var changed: FileError {
    FileError(
      .changed, path: path,
      "somebody else changed it during the pull, which therefore wrote nothing; run it again")
  }

  private func create(mode: mode_t) throws(FileError) -> OpenFile {
    let descriptor = openat(
      directory.descriptor, temporary, O_RDWR | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, mode)
    guard descriptor >= 0 else { throw .system("create", path: temporaryPath) }
    let file = OpenFile(owning: descriptor)
    let isLocked = flock(descriptor, LOCK_EX | LOCK_NB) == 0
    // Without a name: another pull has just renamed it.
    guard isLocked, try file.status(path: temporaryPath).st_nlink == 1, ftruncate(descriptor, 0) == 0 else {
      throw .locked(path)
    }
    return file
  }

  private func copyPermissions(to file: OpenFile) throws(FileError) {
    let descriptor = openat(directory.descriptor, name, O_RDONLY | O_NONBLOCK | O_CLOEXEC)
    guard descriptor >= 0 else { throw errno == ENOENT ? changed : .system("open", path: path) }
    let permissions = try Permissions(of: OpenFile(owning: descriptor), path: path)
    let lost = try permissions.apply(to: file, mode: permissions.mode, path: path)
    guard !lost.isEmpty else { return }
    throw FileError(
      .refused, path: path,
      "stays as it is, because the new file could not get its \(lost.joined(separator: ", ")): "
        + "pull as its owner or as root, or remove it first")
  }
}
