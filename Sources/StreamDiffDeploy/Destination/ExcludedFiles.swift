import Glibc
import StreamDiffCore

/// The entries of a tree that `--exclude` passes on to the next tree, at one moment. Calls block.
///
/// Each is a hard link, made before `--check` and renewed just before the switch. Without root, a pull can neither link
/// another user's files nor remove what is in that user's directories.
struct ExcludedFiles: Sendable {
  let tree: String
  /// The inode of each file, and 0 for each directory.
  let inodes: [[UInt8]: UInt64]
  /// The directories that this user cannot list. Nothing in them counts as removed.
  private(set) var unreadable: [[UInt8]] = []

  /// - Parameter listsLogs: whether to include the files of which `WriteAheadFiles.staysBehind` holds, so that `carry` removes
  ///   them from this tree.
  init(in tree: String, _ local: LocalPaths, listsLogs: Bool = false) {
    self.tree = tree
    var inodes: [[UInt8]: UInt64] = [:]
    let directory = local.hasKept ? try? RootedDirectory(opening: TreeLocation(directory: tree)) : nil
    let logs = listsLogs ? nil : directory.map { WriteAheadFiles(in: $0, local) }
    var waiting: [[UInt8]] = [[]]
    while let parent = waiting.popLast() {
      let entries = try? directory?.entries(in: parent)
      if entries == nil { unreadable.append(parent) }
      for (path, inode) in entries ?? [] {
        let isDirectory = DirectoryKey.isDirectory(path)
        // A pattern such as ".*" also matches the partial files of a download.
        if local.isKept(path), !TemporaryName.matches(path[parent.count...]), logs?.staysBehind(path) != true
        {
          inodes[path] = isDirectory ? 0 : inode
        }
        if isDirectory, !local.isDisposable(path), !local.isShared(path) { waiting.append(path) }
      }
    }
    self.inodes = inodes
  }

  /// Whether these files tell what is at a path.
  func covers(_ path: [UInt8]) -> Bool { !unreadable.contains { path.starts(with: $0) } }

  /// The paths that `other` lacks, or at which it has another file.
  func paths(differingFrom other: ExcludedFiles) -> Set<[UInt8]> {
    Set(inodes.filter { other.inodes[$0.key] != $0.value }.keys)
  }

  /// Repeats in another tree what has turned `earlier` into these files.
  /// - Parameter willRemove: sees each file of that tree before it loses its name.
  /// - Returns: a warning about the owners of new directories.
  @discardableResult
  func carry(
    to target: String, since earlier: ExcludedFiles, _ local: LocalPaths, requiresAll: Bool,
    willRemove: ([UInt8], RootedDirectory) throws(FileError) -> Void = { _, _ in }
  ) throws(FileError) -> String? {
    let added = paths(differingFrom: earlier)
    let directory = try RootedDirectory(opening: TreeLocation(directory: target))
    // A directory follows its entries.
    for path in earlier.paths(differingFrom: self).filter(covers).union(added).sorted(by: {
      $0.count > $1.count
    }) {
      guard let status = try? directory.status(of: path) else { continue }
      let (parent, name) = try directory.parent(of: path)
      if DirectoryKey.isDirectory(path) {
        // It stays if `--check` has written to it.
        if inodes[path] == nil { _ = withCString(name) { unlinkat(parent.descriptor, $0, AT_REMOVEDIR) } }
        directory.forget()
      } else if status.st_mode & S_IFMT != S_IFDIR {
        try willRemove(path, directory)
        guard withCString(name, { unlinkat(parent.descriptor, $0, 0) }) == 0 || errno == ENOENT else {
          throw .system("remove", path: directory.display(path))
        }
      }
    }
    guard !added.isEmpty else { return nil }
    // A kept tree may have such a link where the excluded files need a directory.
    for parent in Set(added.flatMap { BytePath($0).parents }) {
      ForwardingLink.remove(at: parent, in: directory)
    }
    return try TreeLinker(adding: added, of: tree, to: target, local, requiresKept: requiresAll).ownerWarning
  }
}
