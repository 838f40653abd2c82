import Glibc
import StreamDiffCore

/// The files that programs have added to a tree or edited there, and that have no other name. `OldFile` has the rule.
struct Leftovers: Sendable {
  /// Also has the directories that cannot be listed.
  private(set) var files: [[UInt8]] = []
  /// The directories of the tree's version.
  private(set) var directories: Set<[UInt8]> = []
  private let tree: String
  private let others: [String]
  private let local: LocalPaths
  private var shipped: [[UInt8]: SealedEntry] = [:]

  /// Takes a file with a new modification time for edited, and any file of a tree without a seal for added. Blocks.
  /// - Parameter others: the directories that stay, and may have the same files under the same paths.
  init(in tree: String, _ seal: TreeSeal?, _ local: LocalPaths, beside others: [String]) {
    self.tree = tree
    self.others = others
    self.local = local
    guard let root = Self.open(tree) else { return }
    search(root, knowing: seal?.entries(in: root).entries ?? [])
  }

  /// Also reads the files in doubt.
  static func reading(
    _ tree: String, named name: TreeName, _ seal: TreeSeal?, _ local: LocalPaths, beside others: [String]
  ) async throws -> Leftovers {
    let first = await FileThreads.run { Leftovers(in: tree, seal, local, beside: others) }
    guard seal == nil || first.files.contains(where: { first.shipped[$0] != nil }) else { return first }
    let intact = await TreeInspection.reading(tree, named: name, seal, local)?.intact ?? []
    // A reading that was cancelled has found every touched file edited.
    try Task.checkCancellation()
    return await FileThreads.run {
      var second = first
      if let root = Self.open(tree) { second.search(root, knowing: intact) }
      return second
    }
  }

  /// Makes a test that looks at each path again, because a program may still write to the tree. Its calls block.
  func makeTest() -> ([UInt8]) -> Bool {
    let root = Self.open(tree)
    let others = others.compactMap(Self.open)
    let databases = Set(files.compactMap(FileNaming.database))
    return { path in
      guard let root, let status = try? root.status(of: path) else { return true }
      guard status.st_mode & S_IFMT != S_IFDIR else { return false }
      var file = describe(path, status, in: root, beside: others)
      file.hasLeftoverJournal = databases.contains(path)
      return file.isLeftover
    }
  }

  private mutating func search(_ root: RootedDirectory, knowing entries: [SealedEntry]) {
    shipped.reserveCapacity(entries.count)
    for entry in entries {
      if entry.isDirectory { directories.insert(entry.path) } else { shipped[entry.path] = entry }
    }
    let others = others.compactMap(Self.open)
    files = unlinkedFiles(in: root, beside: others).filter { path in
      guard let status = try? root.status(of: path) else { return false }
      return describe(path, status, in: root, beside: others).isLeftover
    }
  }

  /// Most files are hard links to those of another tree. Listings show that without a system call for each.
  private func unlinkedFiles(in root: RootedDirectory, beside others: [RootedDirectory]) -> [[UInt8]] {
    var files: [[UInt8]] = []
    var waiting: [[UInt8]] = [[]]
    while let directory = waiting.popLast() {
      guard let entries = try? root.entries(in: directory) else {
        files.append(directory)
        continue
      }
      var inodes: [[UInt8]: UInt64] = [:]
      for (path, inode) in entries where !local.isDisposable(path) {
        if DirectoryKey.isDirectory(path) { waiting.append(path) } else { inodes[path] = inode }
      }
      for other in others where !inodes.isEmpty {
        let linked = (try? other.entries(in: directory)) ?? []
        for (path, inode) in linked where inodes[path] == inode { inodes[path] = nil }
      }
      files += inodes.keys.sorted { KeyOrder.precedes($0, $1) }
    }
    return files
  }

  private func describe(
    _ path: [UInt8], _ status: stat, in root: RootedDirectory, beside others: [RootedDirectory]
  ) -> OldFile {
    var file = OldFile()
    file.isShipped = shipped[path]?.hasContent(of: status) ?? directories.contains(path)
    if file.isShipped { return file }
    file.isReproducible = isReproducible(path, status, in: root)
    let identity = FileStamp(status).identity
    file.hasOtherName = others.contains { other in
      (try? other.status(of: path)).map { FileStamp($0).identity } == identity
    }
    return file
  }

  private func isReproducible(_ path: [UInt8], _ status: stat, in root: RootedDirectory) -> Bool {
    if local.isDisposable(path) || PythonCache.contains(path) { return true }
    switch status.st_mode & S_IFMT {
    case S_IFREG: return TemporaryName.matches(DirectoryKey.name(of: path))
    case S_IFLNK: return (try? FileReader(root).target(of: path)) == LocalPaths.Shared.target(of: path)
    case S_IFDIR: return false
    // Sockets, pipes and devices hold no data.
    default: return true
    }
  }

  private static func open(_ directory: String) -> RootedDirectory? {
    try? RootedDirectory(opening: TreeLocation(directory: directory))
  }
}
