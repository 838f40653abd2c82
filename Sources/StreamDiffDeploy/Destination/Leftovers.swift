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
  /// In key order. Of two entries with one path, the first counts.
  private var shipped: [SealedEntry] = []
  /// The databases that are no leftovers, and beside which a reader has left files without data.
  private var readDatabases: Set<[UInt8]> = []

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
    guard seal == nil || first.files.contains(where: { first.shippedEntry($0) != nil }) else { return first }
    let intact = await TreeInspection.reading(tree, named: name, seal, local)?.intact ?? []
    // A reading that was cancelled has found every touched file edited.
    try Task.checkCancellation()
    return await FileThreads.run {
      var second = first
      if let root = Self.open(tree) { second.search(root, knowing: intact) }
      return second
    }
  }

  /// The files and links of the tree's version.
  var shippedFiles: [[UInt8]] { shipped.map(\.path) }

  /// Whether the tree's version has no file at this path.
  func isAdded(_ path: [UInt8]) -> Bool { shippedEntry(path) == nil }

  /// Makes a test that takes each path with its present status, because a program may still write to the tree. Its calls block.
  func makeTest() -> ([UInt8], stat?) -> Bool {
    let root = Self.open(tree)
    let others = others.compactMap(Self.open)
    let databases = Set(files.compactMap(FileNaming.database))
    return { path, status in
      guard let root, let status else { return true }
      guard status.st_mode & S_IFMT != S_IFDIR else { return false }
      if let database = WriteAheadFile(path)?.database, readDatabases.contains(database) {
        return hasCommits(to: database, in: root)
      }
      var file = describe(path, status, in: root, beside: others)
      let hasNewCommits = readDatabases.contains(path) && hasCommits(to: path, in: root)
      file.hasLeftoverJournal = databases.contains(path) || hasNewCommits
      return file.isLeftover
    }
  }

  private mutating func search(_ root: RootedDirectory, knowing entries: [SealedEntry]) {
    directories.formUnion(entries.lazy.filter(\.isDirectory).map(\.path))
    shipped = entries.filter { !$0.isDirectory } + shipped
    shipped.sort { KeyOrder.precedes($0.path, $1.path) }
    let others = others.compactMap(Self.open)
    files = root.unlinkedFiles(beside: others, skipping: local.isDisposable).filter { path in
      guard let status = try? root.status(of: path) else { return root.hidesStatus(of: path) }
      return describe(path, status, in: root, beside: others).isLeftover
    }
    dropFilesOfReaders(in: root)
  }

  /// A database that is a leftover keeps even an empty log, because its program may still commit to it.
  private mutating func dropFilesOfReaders(in root: RootedDirectory) {
    let logs = WriteAheadFiles(in: root, local)
    let databases = Set(files.filter(logs.mayBeOfReader).compactMap(FileNaming.database))
    let unchanged = databases.subtracting(files).filter { !hasCommits(to: $0, in: root) }
    files.removeAll { path in
      guard let file = WriteAheadFile(path) else { return false }
      return unchanged.contains(file.database)
    }
    readDatabases = unchanged
  }

  /// Whether the log of a database holds data that the version has not shipped.
  private func hasCommits(to database: [UInt8], in root: RootedDirectory) -> Bool {
    let log = WriteAheadFile.log(of: database)
    guard let status = try? root.status(of: log), status.st_size > 0 else { return false }
    return shippedEntry(log)?.hasContent(of: status) != true
  }

  private func shippedEntry(_ path: [UInt8]) -> SealedEntry? {
    let index = shipped.partitioningIndex { !KeyOrder.precedes($0.path, path) }
    guard index < shipped.count, shipped[index].path == path else { return nil }
    return shipped[index]
  }

  private func describe(
    _ path: [UInt8], _ status: stat, in root: RootedDirectory, beside others: [RootedDirectory]
  ) -> OldFile {
    var file = OldFile()
    file.isShipped = shippedEntry(path)?.hasContent(of: status) ?? directories.contains(path)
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
    case S_IFREG: return TemporaryName.matches(BytePath(path).name)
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

extension RootedDirectory {
  /// The files that no other tree has under the same path, and the directories that cannot be listed. Listings show hard links
  /// without a system call for each file.
  func unlinkedFiles(beside others: [RootedDirectory], skipping isSkipped: ([UInt8]) -> Bool) -> [[UInt8]] {
    var files: [[UInt8]] = []
    var waiting: [[UInt8]] = [[]]
    while let directory = waiting.popLast() {
      guard var own = try? entries(in: directory) else {
        files.append(directory)
        continue
      }
      waiting += own.map { $0.path }.filter { DirectoryKey.isDirectory($0) && !isSkipped($0) }
      own.removeAll { DirectoryKey.isDirectory($0.path) }
      for other in others where !own.isEmpty {
        let linked = ((try? other.entries(in: directory)) ?? []).filter { !DirectoryKey.isDirectory($0.path) }
        // Equal directories mostly list their files in the same order, which saves hashing the paths.
        let isEqual = own.elementsEqual(linked) { $0.inode == $1.inode && $0.path == $1.path }
        if isEqual {
          own = []
        } else {
          let inodes = Dictionary(linked.map { ($0.path, $0.inode) }) { first, _ in first }
          own.removeAll { inodes[$0.path] == $0.inode }
        }
      }
      files += own.map { $0.path }.filter { !isSkipped($0) }.sorted { KeyOrder.precedes($0, $1) }
    }
    return files
  }
}
