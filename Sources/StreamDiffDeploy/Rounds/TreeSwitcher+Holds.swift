import Glibc
import StreamDiffCore

/// Keeps the current tree if a switch would take the application's data. `FileHold` decides.
extension TreeSwitcher {
  private var isReturn: Bool { goesBack || arrival == .known }

  /// - Parameters:
  ///   - next: the tree that will replace the live one; `nil` if there is none yet.
  ///   - planned: the paths that a dry run would write.
  func checkLiveFiles(
    for incoming: IncomingVersion?, before next: String?, writing planned: Set<[UInt8]> = []
  ) async throws {
    guard !isReturn, let incoming, let live = await FileThreads.run({ Deployment.baseTree(at: path) }) else {
      return
    }
    let place = Deployment.path(of: live.description, in: path)
    let others = [next].compactMap(\.self)
    let seal = await FileThreads.run { TreeSeal(of: live, at: path) }
    // --delete-anyway lifts only the hold for half of the tree.
    let weighed = isGuarded ? seal : nil
    var files = await FileThreads.run {
      LiveFiles(
        Leftovers(in: place, seal, local, beside: others), in: place, weighed, local, before: next,
        writing: planned)
    }
    // A shipped database may have got only a new time.
    if files.hasDatabase {
      let leftovers = try await Leftovers.reading(place, named: live, seal, local, beside: others)
      files = await FileThreads.run {
        LiveFiles(leftovers, in: place, weighed, local, before: next, writing: planned)
      }
    }
    guard files.hold(HoldLifts()) != nil, let hold = files.hold(try await incoming.lifts()) else { return }
    throw held(by: hold)
  }

  /// Judges the excluded databases, which a second name can corrupt.
  /// - Parameter deployment: its next tree loses the excluded files if the switch is held.
  func checkFilesInUse(
    warns: Bool, for incoming: IncomingVersion? = nil, unlinkingFromNextOf deployment: Deployment? = nil
  ) async throws {
    let current: String = await FileThreads.run { Deployment.basePath(in: path) }
    guard local.hasKept, PathText.exists(current) else { return }
    let files = try await FileThreads.run { try FilesInUse(in: current, local) }
    do { try await judge(files, for: incoming ?? deployment?.incoming) } catch {
      if let deployment { try await FileThreads.run { try unlinkExcludedFiles(fromNextOf: deployment) } }
      throw error
    }
    if warns, let file = files.lockedFile.map({ printable($0) }) {
      observer.warn(
        "a process has locked the excluded file \(file), which now has a name in two trees: consider --shared"
      )
    }
  }

  private func judge(_ files: FilesInUse, for incoming: IncomingVersion?) async throws {
    if isReturn, let database = files.lockedDatabases.first.map({ printable($0) }) {
      throw held(
        "the excluded SQLite database \(database) is in use, and a second tree would corrupt it: "
          + "give --shared \(database) instead of --exclude")
    }
    if !isReturn, !files.databases.isEmpty {
      let lifts = try await incoming?.lifts() ?? HoldLifts()
      if let hold = FileHold(excludedDatabases: files.databases, lifts) { throw held(by: hold) }
    }
    incoming?.databases = .init(movesJournal: !files.activeDatabases.isEmpty, left: files.lockedDatabases)
  }

  private func unlinkExcludedFiles(fromNextOf deployment: Deployment) throws {
    guard deployment.hasNext else { return }
    let next = try RootedDirectory(opening: TreeLocation(directory: deployment.nextPath))
    for file in ExcludedFiles(in: deployment.nextPath, local).inodes.keys
    where !DirectoryKey.isDirectory(file) {
      try next.removeTree(file)
    }
  }

  /// Removes from the next tree the locked databases that the publisher has given up. Blocks.
  func unlinkLeftDatabases(fromNextOf deployment: Deployment) throws {
    let left = deployment.incoming?.databases.left ?? []
    guard !isReturn, !left.isEmpty else { return }
    let next = try RootedDirectory(opening: TreeLocation(directory: deployment.nextPath))
    for file in left.flatMap(FilesInUse.files(ofDatabase:)) where (try? next.status(of: file)) != nil {
      try next.removeTree(file)
    }
  }

  /// Refuses a live tree that has data of its own at a shared path, or has lost a shared directory. Blocks.
  func checkSharedLinks(in deployment: Deployment) throws {
    if isReturn, (try? SharedLinks.check(local.shared, in: path)) == nil {
      observer.warn(
        "the live tree has its own data at a shared path, which stays there and is set aside with it")
    }
    do { try checkSharedLinks(deployment.incoming?.knownLifts ?? HoldLifts()) } catch {
      throw error.code == .refused ? ClientFailure(error).caused(by: .switchHeld) : ClientFailure(error)
    }
  }

  /// Reads the publisher's lifts if `checkSharedLinks` needs them.
  func loadLiftsForSharedLinks(of incoming: IncomingVersion) async throws {
    guard arrival == .new, !local.shared.isEmpty else { return }
    if await FileThreads.run({ (try? checkSharedLinks(HoldLifts())) == nil }) {
      _ = try await incoming.lifts()
    }
  }

  /// Blocks.
  func checkSharedLinks(_ lifts: HoldLifts) throws(FileError) {
    guard !isReturn else { return }
    for entry in local.shared where !lifts.leaves(ApplicationFile(database: entry.path)) {
      do throws(FileError) {
        try SharedLinks.check([entry], in: path)
        try SharedLinks.checkPresence(of: entry, in: path)
      } catch {
        guard error.code == .refused, arrival != .repair else { throw error }
        var error = error
        let advice = HoldLifts.advice(to: .leave, [HoldLifts.pattern(for: entry.path)])
        error.detail += ". For the publisher: to release without it, \(advice)"
        throw error
      }
    }
  }

  /// Refuses a flag that protects nothing by mistake, unless the machine returns to earlier content.
  func checkPatterns() async throws {
    guard !isReturn else { return }
    try await PatternCheck.run(
      Exclusions(local.patterns), reviewing: local.givenPatterns, in: .path(path), isDeployment: true)
    guard let problem = await FileThreads.run({ SharedLinks.mistake(in: local, at: path) }) else { return }
    throw ClientFailure(.refused, "nothing was changed, because \(problem)")
  }

  func held(by hold: FileHold) -> ClientFailure { held(hold.message(in: PathText.display(path))) }

  func held(_ reason: String) -> ClientFailure {
    ClientFailure(.refused, "\(Deployment.currentPath(in: path)) stays as it is, because \(reason)").caused(
      by: .switchHeld)
  }
}
