import CLinux
import Glibc

/// What a pull has changed on disk since its last sync. A few changes are synced one by one, because `syncfs` also waits
/// for the writes of other programs. Many changes share one `syncfs` for each file system.
package struct UnsyncedChanges: Sendable {
  /// The most files and directories that are synced one by one. Each may cost a commit of the file system's journal.
  private static let maximumListed = 32

  /// Errors of `fsync` that report no lost write. FUSE and NFS return the last two for a directory that has been removed.
  private static let unreachable = [EINVAL, ENOTSUP, EBADF, ENOENT, ESTALE]

  private struct Entry {
    let directory: OpenFile
    /// `nil` for the directory itself.
    let name: [UInt8]?
  }

  /// One directory of each file system that was written to. It stays open, because `syncfs` reports the write errors since
  /// its descriptor was opened.
  private var fileSystems: [dev_t: OpenFile] = [:]
  /// Saves a system call: most files lie beside the last one.
  private var last: OpenFile?
  /// `nil` if the changes are too many, or not all known.
  private var listed: [Entry]?
  private let isOnlyData: Bool

  /// - Parameters:
  ///   - areAllKnown: false if the first sync must also cover changes that are not noted here.
  ///   - isOnlyData: leaves directories and links to a later sync, as that of a deployment before its switch.
  package init(areAllKnown: Bool, isOnlyData: Bool = false) {
    listed = areAllKnown ? [] : nil
    self.isOnlyData = isOnlyData
  }

  /// Syncs each file system that holds a directory of `content`.
  static func syncAll(of content: DirectoryContent, in tree: RootedDirectory) throws(FileError) {
    var changes = UnsyncedChanges(areAllKnown: false)
    try changes.note(tree.root, path: tree.name)
    for entry in content.entries where entry.kind == .directory {
      // No pull has written to a directory that it cannot open.
      guard let directory = try? tree.file(entry.path) else { continue }
      try changes.note(directory, path: tree.display(entry.path))
    }
    try changes.sync(path: tree.name)
  }

  /// Notes that a name in `directory` is about to change.
  package mutating func note(_ directory: OpenFile, path: @autoclosure () -> String) throws(FileError) {
    guard last !== directory else { return }
    last = directory
    let device = try directory.status(path: path()).st_dev
    if fileSystems[device] == nil { fileSystems[device] = directory }
    list(Entry(directory: directory, name: nil))
  }

  /// Notes that the data or metadata of an entry in a noted directory changes before the next sync.
  package mutating func note(_ name: some Collection<UInt8>, in directory: OpenFile) {
    if listed != nil { list(Entry(directory: directory, name: Array(name))) }
  }

  private mutating func list(_ entry: Entry) {
    guard let count = listed?.count,
      listed?.contains(where: { $0.directory === entry.directory && $0.name == entry.name }) == false
    else { return }
    if count < Self.maximumListed { listed?.append(entry) } else { listed = nil }
  }

  /// Returns the changes so far, which the caller syncs, and begins a new list.
  mutating func take() -> UnsyncedChanges {
    defer { (listed, last) = ([], nil) }
    return self
  }

  /// Makes everything that was noted durable.
  package func sync(path: @autoclosure () -> String) throws(FileError) {
    var isDone = listed != nil
    for entry in listed ?? [] where isDone { isDone = try sync(entry, path: path()) }
    for directory in fileSystems.values where !isDone && streamdiff_syncfs(directory.descriptor) != 0 {
      throw .system("sync", path: path())
    }
  }

  /// - Returns: false if `fsync` cannot reach the entry: a link, a special file, or one that may not be read.
  private func sync(_ entry: Entry, path: @autoclosure () -> String) throws(FileError) -> Bool {
    if isOnlyData, entry.name == nil { return true }
    var file = entry.directory
    if let name = entry.name {
      guard let status = file.status(ofEntry: name[...]) else {
        // A temporary file that is no longer needed has been removed.
        return errno == ENOENT
      }
      if isOnlyData, !status.isFile { return true }
      guard [S_IFREG, S_IFDIR].contains(status.st_mode & S_IFMT) else { return false }
      guard let opened = file.openEntry(name[...], O_RDONLY | O_NOFOLLOW | O_NONBLOCK) else { return false }
      file = opened
    }
    let error = withExtendedLifetime(file) { fsync(file.descriptor) == 0 ? 0 : errno }
    guard error != 0, !Self.unreachable.contains(error) else { return error == 0 }
    errno = error
    throw .system("sync", path: path())
  }
}
