import StreamDiffCore

/// Finds the files in DEST for which the operator should give a flag. It takes no lock, and changes nothing.
struct WarningSurvey: Sendable {
  let path: String
  let local: LocalPaths

  /// - Parameters:
  ///   - only: the one former tree to look at, if the others are known to have no leftovers.
  ///   - clean: a tree that is known to have none.
  func run(only: TreeName? = nil, except clean: TreeName? = nil) async -> [MachineWarning] {
    let (live, trees) = await listTrees()
    guard let live else { return [] }
    let former = only.map { [$0] } ?? trees
    return await warnings(about: former.filter { $0 != live && $0 != clean }, live: live)
  }

  /// Names the largest files that are set aside, if they may soon leave no room for a release.
  func lowSpace() async -> MachineWarning? {
    await FileThreads.run {
      guard let root = try? RootedDirectory(opening: TreeLocation(directory: path)),
        let budget = SetAsideBudget(of: root), budget.isHalfFull
      else { return nil }
      let files = SetAsideFiles.estimate(in: root, local) { isExpendable in !isExpendable }
      guard budget.isLow(beside: files.reduce(.zero) { $0 + $1.space }) else { return nil }
      return MachineWarning(.lowSpace, files: FileHold.largestPaths(of: files))
    }
  }

  private func listTrees() async -> (live: TreeName?, all: [TreeName]) {
    await FileThreads.run {
      let all = try? Deployment.deployedTrees(in: RootedDirectory(opening: TreeLocation(directory: path)))
      return (Deployment.baseTree(at: path), all ?? [])
    }
  }

  /// - Returns: `nil` for a tree without a seal, in which nothing tells an added file from a shipped one.
  private func leftovers(of tree: TreeName, beside others: [TreeName]) async -> Leftovers? {
    guard let seal = await FileThreads.run({ TreeSeal(of: tree, at: path) }) else { return nil }
    return try? await Leftovers.reading(place(of: tree), named: tree, seal, local, beside: others.map(place))
  }

  private func warnings(about trees: [TreeName], live: TreeName) async
    -> [MachineWarning]
  {
    var top = await FileThreads.run { setAsidePaths(beside: live) }
    for tree in trees {
      guard let found = await leftovers(of: tree, beside: [live]) else { continue }
      for file in found.files where !isDeclared(file) { top.add(file, beside: found.directories) }
    }
    let databases = await FileThreads.run { excludedDatabases(in: live) }
    let warnings = [
      MachineWarning(.leftBehind, files: top.paths),
      MachineWarning(.excludedDatabase, files: databases),
    ]
    return warnings.compactMap(\.self)
  }

  /// Blocks.
  private func setAsidePaths(beside live: TreeName) -> TopMostPaths {
    var top = TopMostPaths()
    guard let root = try? RootedDirectory(opening: TreeLocation(directory: path)) else { return top }
    let folders = UnversionedFiles(root: root).folders
    guard !folders.isEmpty, let tree = try? RootedDirectory(opening: TreeLocation(directory: place(of: live)))
    else { return top }
    let entries = TreeSeal(of: live, at: path)?.entries(in: tree).entries ?? []
    let directories = Set(entries.filter(\.isDirectory).map(\.path))
    for folder in folders {
      let remains = try? RootedDirectory(
        opening: TreeLocation(directory: "\(path)/\(PathText.string(folder))"))
      remains?.forEachTopMostFile(beside: directories, skipping: isDeclared) {
        top.add($0, beside: directories)
      }
    }
    return top
  }

  /// Blocks.
  private func excludedDatabases(in tree: TreeName) -> [[UInt8]] {
    (try? FilesInUse(in: place(of: tree), local).databases) ?? []
  }

  /// Whether a flag covers the path, or the database whose journal it is.
  private func isDeclared(_ file: [UInt8]) -> Bool {
    local.contains(file) || FileNaming.database(ofJournal: file).map(local.isShared) == true
  }

  private func place(of tree: TreeName) -> String { Deployment.path(of: tree.description, in: path) }
}

extension RootedDirectory {
  /// Visits the files in `directories`, and only one file below any other directory, which may hold millions.
  fileprivate func forEachTopMostFile(
    beside directories: Set<[UInt8]>, skipping isSkipped: ([UInt8]) -> Bool, _ visit: ([UInt8]) -> Void
  ) {
    var waiting: [[UInt8]] = [[]]
    while let path = waiting.popLast() {
      if DirectoryKey.isDirectory(path), let entries = try? entries(in: path) {
        waiting += entries.map(\.path).filter { !isSkipped($0) }
        continue
      }
      visit(path)
      guard let top = BytePath(path).parents.first(where: { !directories.contains($0) }) else {
        continue
      }
      while waiting.last?.starts(with: top) == true { waiting.removeLast() }
    }
  }
}
