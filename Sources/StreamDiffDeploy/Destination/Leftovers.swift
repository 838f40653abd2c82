import Glibc
import StreamDiffCore

/// The files that programs have added to a tree or edited there, and that have no other name. `OldFile` has the rule.
struct Leftovers: Sendable {
  enum Purpose: Sendable {
    case pruning
    /// The tree is live, and the first of the others will replace it.
    case nextSwitch
    /// A switch has left the tree, and the first of the others is live.
    case lateFiles
  }

  /// Also has the directories that cannot be listed, and those that a switch moves as a whole.
  private(set) var files: [[UInt8]] = []
  /// The directories of the tree's version.
  private var directories: Set<[UInt8]> = []
  private let tree: String
  private let others: [String]
  private let local: LocalPaths
  private let record: CarryRecord
  private let purpose: Purpose
  private let linked: LinkedDirectories?
  private let movesDirectories: Bool
  private var expendable: ExpendableFiles?
  /// In key order. Of two entries with one path, the first counts.
  private var shipped: [SealedEntry] = []
  /// The databases that are no leftovers, and beside which a reader has left files without data.
  private var readDatabases: Set<[UInt8]> = []

  /// Takes a file with a new modification time for edited, and any file of a tree without a seal for added. Blocks.
  /// - Parameter others: the directories that stay, and may have the same files under the same paths.
  init(
    in tree: String, _ seal: TreeSeal?, _ record: CarryRecord, _ local: LocalPaths, beside others: [String],
    for purpose: Purpose = .pruning, linked: LinkedDirectories? = nil
  ) {
    self.linked = linked
    self.record = record
    self.purpose = purpose
    movesDirectories = purpose != .pruning && seal?.allowsCarrying == true
    self.tree = tree
    self.others = others
    self.local = local
    guard let root = Self.open(tree) else { return }
    search(root, knowing: seal?.entries(in: root).entries ?? [])
  }

  /// Also reads the files in doubt.
  static func reading(
    _ tree: String, named name: TreeName, _ seal: TreeSeal?, _ record: CarryRecord, _ local: LocalPaths,
    beside others: [String], for purpose: Purpose = .pruning, linked: LinkedDirectories? = nil
  ) async throws -> Leftovers {
    let first = await FileThreads.run {
      Leftovers(in: tree, seal, record, local, beside: others, for: purpose, linked: linked)
    }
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

  func open() -> RootedDirectory? { Self.open(tree) }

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
    let built = Set(
      Set(record.built.keys.map { BytePath($0).parent }).flatMap { BytePath($0).parents + [$0] })
    var whole: [[UInt8]] = []
    let found = root.unlinkedFiles(beside: others, knowing: linked) { path in
      guard DirectoryKey.isDirectory(path), !directories.contains(path) else { return false }
      let isNeeded = local.contains(path) || local.leadsToLocalPath(path, in: root)
      if !isNeeded, local.discards(path) || PythonCache.contains(path) { return true }
      guard movesDirectories else { return false }
      if isNeeded { return local.contains(path) }
      let isRebuilt = built.contains(path) && isRebuilt(path, in: others.first)
      guard
        FilesInUse.isLevelDB(path, in: root) || !isRebuilt && !isMerged(path, of: root, into: others.first)
      else { return false }
      whole.append(path)
      return true
    }
    expendable = ExpendableFiles(among: found.filter(isAdded), in: root, shipped: directories, local)
    files = found.filter { path in
      guard let status = try? root.status(of: path) else { return root.hidesStatus(of: path) }
      return describe(path, status, in: root, beside: others).isLeftover
    }
    files += whole
    dropFilesOfReaders(in: root)
  }

  /// Whether a switch must take the entries of an added directory one by one: some stay behind, or the next tree has its own.
  private func isMerged(_ directory: [UInt8], of root: RootedDirectory, into next: RootedDirectory?) -> Bool {
    let caches = BytePath(directory).parent.isEmpty ? ExpendableFiles.cacheNames : []
    return ExpendableFiles.isCache(directory, in: root, shipped: directories, local)
      || caches.contains { (try? root.status(of: directory + $0))?.isDirectory == true }
      || local.hasDisposablePath(in: directory, of: root)
      || (try? next?.names(in: directory))?.isEmpty == false
  }

  /// Whether the output of `--check` at this path has a successor. If not, a switch carries it like any other file.
  private func isRebuilt(_ path: [UInt8], in next: RootedDirectory?) -> Bool {
    guard purpose == .nextSwitch, let next else { return true }
    let top = BytePath(path).parents.first { !directories.contains($0) } ?? path
    return next.stamp(of: top) != nil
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
    file.isReproducible = expendable?.contains(path, status, isAdded: isAdded(path), in: root) ?? false
    // A pull that was killed before its switch has left the list of linked files, which means nothing for a live tree.
    file.isSuperseded =
      purpose != .nextSwitch && record.isLinked(path, status)
      || record.isBuilt(path, status) && isRebuilt(path, in: others.first)
    let identity = FileStamp(status).identity
    file.hasOtherName = others.contains { other in
      (try? other.status(of: path)).map { FileStamp($0).identity } == identity
    }
    return file
  }

  private static func open(_ directory: String) -> RootedDirectory? {
    try? RootedDirectory(directory: directory)
  }
}

extension RootedDirectory {
  /// The files that no other tree has under the same path, and the directories that cannot be listed. Listings show hard links
  /// without a system call for each file.
  func unlinkedFiles(
    beside others: [RootedDirectory], knowing linked: LinkedDirectories? = nil,
    skipping isSkipped: ([UInt8]) -> Bool
  ) -> [[UInt8]] {
    var files: [[UInt8]] = []
    var waiting: [[UInt8]] = [[]]
    while let directory = waiting.popLast() {
      if let subdirectories = linked?.subdirectories(of: directory, in: self, linkedTo: others.first) {
        waiting += subdirectories.filter { !isSkipped($0) }
        continue
      }
      guard var own = try? entries(in: directory) else {
        files.append(directory)
        continue
      }
      waiting += own.map { $0.path }.filter { DirectoryKey.isDirectory($0) && !isSkipped($0) }
      own.removeAll { DirectoryKey.isDirectory($0.path) }
      for other in others where !own.isEmpty {
        let theirs = ((try? other.entries(in: directory)) ?? []).filter { !DirectoryKey.isDirectory($0.path) }
        // Equal directories mostly list their files in the same order, which saves hashing the paths.
        let isEqual = own.elementsEqual(theirs) { $0.inode == $1.inode && $0.path == $1.path }
        if isEqual {
          own = []
        } else {
          let inodes = Dictionary(theirs.map { ($0.path, $0.inode) }) { first, _ in first }
          own.removeAll { inodes[$0.path] == $0.inode }
        }
      }
      files += own.map { $0.path }.filter { !isSkipped($0) }.sorted { KeyOrder.precedes($0, $1) }
    }
    return files
  }
}
