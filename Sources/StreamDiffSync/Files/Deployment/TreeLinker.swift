import Glibc
import StreamDiffCore

/// Makes a second tree with the content of a first, without reading or copying a file: it creates the directories again,
/// and hard-links all other entries.
struct TreeLinker {
  /// Entries that this user may not list or link, and mounts. A pull fetches them again if the keyspace has them.
  private(set) var omitted = SkippedEntries()

  private let source: RootedDirectory
  private let target: RootedDirectory
  private let local: LocalPaths
  private let requiresKept: Bool
  private var linked = 0
  private var lastFailure: FileError?

  /// - Parameters:
  ///   - target: an empty directory on the file system of `source`.
  ///   - requiresKept: whether no excluded path may be omitted. Disposable paths always are.
  init(linking source: String, into target: String, _ local: LocalPaths, requiresKept: Bool) throws(FileError)
  {
    (self.local, self.requiresKept) = (local, requiresKept)
    self.source = try RootedDirectory(opening: TreeLocation(directory: source))
    self.target = try RootedDirectory(opening: TreeLocation(directory: target))
    var directories: [[UInt8]] = [[]]
    var next = 0
    while next < directories.count {
      directories += try fill(directories[next])
      next += 1
    }
    // With an empty tree to compare, the deletion guard would let any keyspace through.
    if linked == 0, var failure = lastFailure {
      failure.detail += "; --atomic needs a file system with hard links"
      throw failure
    }
    // Children come first, because a directory's mode may forbid access to them.
    for directory in directories.reversed() { try copyAttributes(of: directory) }
  }

  /// - Returns: the subdirectories, which are still empty.
  private mutating func fill(_ directory: [UInt8]) throws(FileError) -> [[UInt8]] {
    var names: [[UInt8]] = []
    try omitting(directory) { [source] () throws(FileError) in names = try source.names(in: directory) }
    var subdirectories: [[UInt8]] = []
    for path in names.map({ directory + $0 }) {
      var (isDirectory, isDisposable) = (false, false)
      let isCreated = try omitting(path) { [source, target, local] () throws(FileError) in
        let (from, name) = try source.parent(of: path)
        let to = try target.parent(of: path).directory
        isDirectory = try source.status(of: path, named: name, in: from).st_mode & S_IFMT == S_IFDIR
        isDisposable = local.isDisposable(isDirectory ? path + [UInt8(ascii: "/")] : path)
        if isDisposable { return }
        let result = withCString(name) {
          isDirectory ? mkdirat(to.descriptor, $0, 0o700) : linkat(from.descriptor, $0, to.descriptor, $0, 0)
        }
        guard result == 0 else { throw .system(isDirectory ? "mkdir" : "link", path: target.display(path)) }
      }
      guard isCreated, !isDisposable else { continue }
      if isDirectory { subdirectories.append(path + [UInt8(ascii: "/")]) } else { linked += 1 }
    }
    return subdirectories
  }

  /// - Returns: false if `body` failed for a reason that concerns only this entry.
  @discardableResult
  private mutating func omitting(_ path: [UInt8], _ body: () throws(FileError) -> Void) throws(FileError)
    -> Bool
  {
    do {
      try body()
      return true
    } catch {
      if error.code == .changed { return false }
      guard [EPERM, EACCES, EXDEV, EMLINK].contains(error.errorNumber) else { throw error }
      guard !requiresKept || !local.isKept(path) else {
        throw FileError(
          .refused, path: source.display(path),
          "is excluded, and cannot be linked into the next tree (\(error.detail)): "
            + "move it out of the tree, or use --delete-anyway to deploy without it")
      }
      omitted.add(path, error.detail)
      lastFailure = error
      return false
    }
  }

  /// What the system refuses is left to the pull, which sets and reports the attributes that the keyspace asks for.
  private func copyAttributes(of directory: [UInt8]) throws(FileError) {
    guard let original = try? source.handle(directory) else { return }
    let status = try original.status(path: source.display(directory))
    var attributes = FileAttributes(status)
    attributes.extended =
      (try? Inode(file: original, name: source.display(directory)).extendedAttributes()) ?? []
    let record = DirectoryRecord(
      mode: UInt16(status.st_mode & 0o7777), content: .directory, attributes: attributes)
    let copy = Inode(file: try target.file(directory), name: target.display(directory))
    // `restore` needs /proc, and the mode must be right without it.
    _ = try copy.file.setMode(record.mode, path: copy.name)
    _ = try copy.restore(record, withPrivileges: true)
  }
}
