import Glibc
import StreamDiffCore
import Synchronization

/// Keeps the current tree if a switch would take the application's data. `FileHold` decides.
extension TreeSwitcher {
  var isReturn: Bool { goesBack || arrival == .known }

  /// - Parameter next: see `liveFiles`.
  @discardableResult
  func checkLiveFiles(
    for incoming: IncomingVersion?, before next: String?, linked: LinkedDirectories? = nil
  ) async throws -> LiveFiles? {
    let files = try await liveFiles(before: next, linked: linked)
    try await hold(for: incoming) { files?.hold($0) }
    return files
  }

  /// Reads the publisher's lines only if the switch would be held without them.
  func hold(for incoming: IncomingVersion?, _ find: (HoldLifts) -> FileHold?) async throws {
    guard !isReturn, find(HoldLifts()) != nil, let hold = find(try await incoming?.lifts() ?? HoldLifts())
    else {
      return
    }
    incoming?.heldPaths.withLock { $0 = hold.paths }
    throw held(
      hold.message(in: PathText.display(PathText.resolved(path) ?? path), obeysDeployFile: obeysDeployFile))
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
    try await hold(for: incoming) { FileHold(.excludedDatabase, files.databases, $0) }
    incoming?.databases = .init(movesJournal: !files.activeDatabases.isEmpty, left: files.lockedDatabases)
  }

  private func unlinkExcludedFiles(fromNextOf deployment: Deployment) throws {
    guard deployment.hasNext else { return }
    let next = try RootedDirectory(directory: deployment.nextPath)
    for file in ExcludedFiles(in: deployment.nextPath, local).inodes.keys
    where !DirectoryKey.isDirectory(file) {
      try next.removeTree(file)
    }
  }

  /// Removes from the next tree the locked databases that the publisher has given up. Blocks.
  func unlinkLeftDatabases(fromNextOf deployment: Deployment) throws {
    let left = deployment.incoming?.databases.left ?? []
    guard !isReturn, !left.isEmpty else { return }
    let next = try RootedDirectory(directory: deployment.nextPath)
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
    for entry in local.shared where !lifts.leaves(entry.path, isDatabase: true) {
      do throws(FileError) {
        try SharedLinks.check([entry], in: path)
        try SharedLinks.checkPresence(of: entry, in: path)
      } catch {
        guard error.code == .refused, arrival != .repair else { throw error }
        var error = error
        if obeysDeployFile, !SharedLinks.hasData(at: entry, in: path) {
          error.detail += ". A closed database moves by itself, at the next try or after `rollout retry`"
        }
        let advice = HoldLifts.advice(toLeave: [HoldLifts.pattern(for: entry.path)])
        error.detail += ". For the publisher: to release without it, \(advice)"
        throw error
      }
    }
  }

  /// Refuses a flag that protects nothing by mistake, unless the machine returns to earlier content.
  func checkPatterns() async throws {
    guard !isReturn else { return }
    try await PatternCheck.run(
      Exclusions(local.patterns + local.disposablePatterns), reviewing: flagPatterns, in: .path(path),
      isDeployment: true)
    guard let problem = await FileThreads.run({ SharedLinks.mistake(in: local, at: path) }) else { return }
    throw ClientFailure(.refused, "nothing was changed, because \(problem)")
  }

  func held(_ reason: String) -> ClientFailure {
    ClientFailure(.refused, "\(Deployment.currentPath(in: path)) stays as it is, because \(reason)").caused(
      by: .switchHeld)
  }
}
