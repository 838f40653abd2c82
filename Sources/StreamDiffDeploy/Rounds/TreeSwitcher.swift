import Glibc
import StreamDiffCore
import Synchronization

/// The steps of a deployment that need no source: the switch, the way back, and the removal of old trees.
struct TreeSwitcher: Sendable {
  /// What the target is to this machine.
  enum Arrival: Sendable {
    case new
    /// The live content.
    case repair
    /// Other content that it has run, or an earlier version. The application's files do not hold it back.
    case known
  }

  let path: String
  let local: LocalPaths
  /// Those of `--exclude` and `--disposable`.
  let flagPatterns: [String]
  let keptTrees: Int
  /// Set for a rollback, which what the failed version has left in its tree must not hold back.
  var goesBack: Bool = false
  var arrival: Arrival = .new
  /// See `DeploymentMachine.previousTreeAfterSwitch`.
  var previousAfterSwitch: TreeName?
  let isGuarded: Bool
  /// Whether the pull restores an archive's set-id bits.
  let allowsSetID: Bool
  /// Whether `--check` or `migrate` may run before the switch.
  var hasCheck: Bool
  /// See `DeploymentMachine.keepsEdits`.
  var keepsEdits: Bool = false
  let readsEverything: Bool
  let obeysDeployFile: Bool
  var onFinding: @Sendable (DestinationWarnings.Finding) -> Void = { _ in }
  let observer: any TransferObserver

  /// Blocks.
  /// - Throws: `.refused` for choices that a deployment cannot follow.
  init(
    _ dest: TransferLocation, _ options: PullOptions, _ deploying: DeploymentOptions, _ file: DeployFile,
    _ observer: any TransferObserver
  ) throws(ClientFailure) {
    guard case .path(let path) = dest, options.format == .automatic || options.format == .archive else {
      throw ClientFailure(
        .refused, "only a directory can be deployed; a pull replaces a file in one step")
    }
    try DeploymentLayout.checkOutsideTrees(path)
    guard options.deletions != .none else {
      throw ClientFailure(.refused, "a deployment that deletes nothing would mix versions")
    }
    guard deploying.keptTrees >= 1 else {
      throw ClientFailure(.refused, "--keep \(deploying.keptTrees): choose at least 1, for the current tree")
    }
    do {
      local = try LocalPaths(
        excluded: options.exclude, disposable: deploying.disposable, shared: deploying.shared, file: file)
    } catch {
      throw ClientFailure(.refused, "\(error)")
    }
    flagPatterns = (options.flagPatterns ?? options.exclude) + deploying.disposable
    allowsSetID = options.format == .archive
    hasCheck = deploying.check != nil || [deploying.flags, file].contains { ($0.check ?? $0.migrate) != nil }
    obeysDeployFile = deploying.obeysDeployFile
    readsEverything = options.cache.readsEverything
    (self.path, keptTrees, isGuarded, self.observer) = (
      path, deploying.keptTrees, options.deletions == .guarded, observer
    )
  }

  func run<Value: Sendable>(
    showing activity: ProgressReading.Activity, _ body: @escaping @Sendable () throws -> Value
  ) async throws -> Value {
    try await observer.show(.unmeasured(activity)) { try await FileThreads.run(body) }
  }

  // MARK: The switch

  /// Starts the next tree. See `Deployment.linkNext`.
  @discardableResult
  func linkNext(in deployment: Deployment, base: (tree: KeptTree, copies: Bool)? = nil) async throws
    -> SkippedEntries
  {
    try await run(showing: .preparingTree) {
      try deployment.linkNext(local, requiresKept: isGuarded, base: base, warn: observer.warn)
    }
  }

  /// Adds the shared links to the next tree, and lists what the pull has left in it.
  func completeNext(_ seal: TreeSeal, in deployment: Deployment) async throws -> TreeSeal {
    var content = deployment.nextScan.content
    if content == nil { content = try await scan(deployment.nextPath, isArchive: seal.isArchive) }
    return try await FileThreads.run { [content] in
      try linkShared(into: deployment.nextPath, of: deployment)
      // The keyspace has no mode for the top directory, so a `chmod` would pass from tree to tree.
      if !seal.isArchive, let mode = deployment.base.flatMap({ TreeSeal(of: $0, at: path) })?.topMode {
        chmod(PathText.cString(deployment.nextPath), mode_t(mode))
      }
      return try requiringRoom(for: seal.listing(content ?? DirectoryContent([]), in: deployment.nextPath))
    }
  }

  /// Fails the build of a rollback whose seal would not fit, so that the round switches to the kept tree itself. Blocks.
  func requiringRoom(for seal: TreeSeal) throws -> TreeSeal {
    let margin = 16 << 10
    guard goesBack, Deployment.freeBytes(at: path) < seal.byteCount + margin else { return seal }
    throw FileError(.noSpace, path: PathText.display(path), "is full")
  }

  /// Records that the current tree was found equal to the keyspace.
  /// - Parameters:
  ///   - generated: the files in which it differs all the same.
  ///   - isEdited: keeps the stored seal, which must still show the edits.
  func keepCurrent(
    _ seal: TreeSeal, except generated: Set<[UInt8]>, isEdited: Bool, in deployment: Deployment
  ) async throws {
    let unlisted = try await FileThreads.run { () -> TreeName? in
      try deployment.discardNext()
      guard let current = deployment.current else { return nil }
      try linkShared(into: deployment.path(of: current), of: deployment)
      if isEdited { return nil }
      let origin = TreeOrigin(in: deployment)
      guard let stored = TreeSeal(of: current, at: path), stored.offer.content == seal.offer.content,
        stored.isComplete, seal.publisher == nil || origin.publisher(of: current) != nil
      else { return current }
      origin.setPublisher(seal.publisher, of: current)
      return nil
    }
    guard let unlisted else { return }
    let content = try await scan(
      deployment.path(of: unlisted), isArchive: seal.isArchive, through: screen(of: unlisted))
    try await FileThreads.run {
      let listed = try seal.listing(content, in: deployment.path(of: unlisted), except: generated)
      listed.save(for: unlisted, at: path)
      TreeOrigin(in: deployment).record(listed, of: unlisted)
    }
  }

  /// Makes the excluded files of the next tree those of the current one.
  /// - Parameters:
  ///   - earlier: the result of the last call. What `--check` has written since then stays.
  ///   - kept: stands in for the next tree.
  @discardableResult
  func linkExcludedFiles(since earlier: ExcludedFiles?, into kept: TreeName? = nil, in deployment: Deployment)
    async throws
    -> ExcludedFiles?
  {
    guard local.hasKept else { return nil }
    return try await FileThreads.run {
      guard let base = deployment.base else { return nil }
      let files = ExcludedFiles(in: deployment.path(of: base), local)
      let target = kept.map(deployment.path) ?? deployment.nextPath
      let held = earlier ?? ExcludedFiles(in: target, local, listsLogs: true)
      if let warning = try files.carry(to: target, since: held, local, requiresAll: isGuarded) {
        observer.warn(warning)
      }
      if kept == nil { try unlinkLeftDatabases(fromNextOf: deployment) }
      return files
    }
  }

  /// The next tree shares its files with the current one, so an edit there may have reached it since the pull.
  /// - Parameters:
  ///   - excludedFiles: those that it got before `--check`.
  ///   - comparesChangeTimes: must be set if the pull may have used `NextTreeScan.deferSmallFiles`.
  func switchToNext(
    _ seal: TreeSeal, excludedFiles: ExcludedFiles?, comparesChangeTimes: Bool = false,
    in deployment: Deployment
  ) async throws
    -> DeploymentMachine.Event
  {
    try await checkFilesInUse(warns: true, unlinkingFromNextOf: deployment)
    try await linkExcludedFiles(since: excludedFiles, in: deployment)
    async let listing = checkLiveFiles(
      for: deployment.incoming, before: deployment.nextPath, linked: deployment.linked.withLock { $0 })
    guard
      let found = await TreeInspection.reading(
        deployment.nextPath, named: nil, seal, local, comparesChangeTimes: comparesChangeTimes)
    else {
      throw held("someone has removed the new tree")
    }
    let files = try await listing
    try await FileThreads.run { try unlinkUnverifiedFiles(found) }
    if let edits = found.edits { return .treeEdited(edits) }
    let sealed = seal.listing(found.intact)
    let (tree, scope) = try await FileThreads.run {
      // The application has kept running since the first check.
      try checkSharedLinks(in: deployment)
      let scope = deployment.syncScope(ofNext: found.intact, isChecked: hasCheck)
      return (try deployment.nameNext(sealed, needsSeal: files?.added.isEmpty == false), scope)
    }
    try await handOver(files, to: tree, isNew: true, in: deployment) {
      let isFirst = deployment.current == nil
      deployment.setPrevious(previousAfterSwitch, warn: observer.warn)
      try deployment.makeCurrent(tree, sealed, syncing: scope)
      if isFirst, deployment.hasOtherEntries {
        observer.warn(
          "\(path) has other files, which \(observer.advice(.serveLink(Deployment.currentPath(in: path))))"
        )
      }
    }
    return .switched(to: tree.description)
  }

  /// Removes the changed files that came from the current tree, and that no pull would repair.
  private func unlinkUnverifiedFiles(_ found: TreeInspection) throws {
    let tree = try RootedDirectory(directory: found.path)
    for file in found.changedBytecode + found.setIDFiles
    where !DirectoryKey.isDirectory(file) && (try? tree.status(of: file).st_nlink) != 1 {
      try tree.removeTree(file)
    }
  }

  /// Removes the directories of the next tree that keep a file or link of the version from its name. They hold second names of
  /// excluded files, which are set aside with the former tree. Blocks.
  /// - Returns: whether there were any.
  func removeDirectories(inTheWayOf skipped: [SkippedEntry], in deployment: Deployment) -> Bool {
    guard local.hasKept,
      let next = try? RootedDirectory(directory: deployment.nextPath)
    else { return false }
    var hasRemoved = false
    for file in skipped.map(\.path) where !DirectoryKey.isDirectory(file) {
      let directory = file + [UInt8(ascii: "/")]
      guard let status = try? next.status(of: file), status.st_mode & S_IFMT == S_IFDIR,
        !local.shared.contains(where: { $0.path.starts(with: directory) }),
        (try? next.removeTree(directory)) != nil
      else { continue }
      observer.warn(
        "\(printable(file)) is no directory in the new version, so the excluded files below it are set aside")
      hasRemoved = true
    }
    return hasRemoved
  }

  /// A version that has failed may have shared a path of the live one, whose root then differs from its tree's name.
  func mayHold(_ root: Digest, in current: TreeName) -> Bool {
    current.matches(root) || keepsEdits && obeysDeployFile && !readsEverything
  }

  /// Blocks.
  func prepareShared(in deployment: Deployment) throws {
    let links = SharedLinks(deployment: deployment, shared: local.shared)
    try links.prepare()
    if obeysDeployFile { try links.moveData(warn: observer.warn) }
  }

  func linkShared(into tree: String, of deployment: Deployment) throws {
    try SharedLinks(deployment: deployment, shared: local.shared).link(tree, warn: observer.warn)
  }

  /// Keeps a scan of a deployed tree from reading the application's files.
  func screen(of tree: TreeName) -> ScanCache.Screen {
    ShippedFiles(of: tree, at: path, local).screen(allowsSetID: allowsSetID)
  }

  func scan(_ tree: String, isArchive: Bool, through screen: ScanCache.Screen? = nil) async throws
    -> DirectoryContent
  {
    var options = ScanOptions(
      exclusions: try Exclusions(local.patterns), isArchive: isArchive, cache: Deployment.cache(in: path))
    options.cache.screen = screen
    return try await DirectoryScan.run(TreeLocation(directory: tree), options, meter: ScanMeter()).content
  }

  // MARK: The spare tree

  /// Links a `SpareTree`, unless the current tree has one.
  /// - Parameter scans: whether the next pull can use a scan of the entire copy.
  /// - Returns: `false` if the tree is too small to need one, or cannot have one.
  func prepareSpare(in deployment: Deployment, scans: Bool) async -> Bool {
    let (isReady, linked, isArchive) = await FileThreads.run { () -> (Bool, SpareTree?, Bool) in
      guard let current = deployment.current else { return (false, nil, false) }
      if deployment.spare.withLock({ $0 })?.isCopy(of: current, local) == true { return (true, nil, false) }
      deployment.spare.withLock { $0 = nil }
      guard let seal = TreeSeal(of: current, at: path), seal.fileCount >= SpareTree.leastFiles,
        StampTrust.isReliable(deployment.root.root)
      else { return (false, nil, false) }
      return (false, deployment.linkSpare(of: current, local), seal.isArchive)
    }
    guard var spare = linked, !deployment.isInterrupted else { return isReady }
    // Only a read shows the attributes of an archive's directories and links.
    if scans, !isArchive, let exclusions = try? Exclusions(patterns: local.patterns, paths: []) {
      var options = ScanOptions(exclusions: exclusions, cache: Deployment.cache(in: path))
      options.recall = { deployment.renewStamps(with: $0) }
      spare.scan = await NextTreeScan.Prepared(of: spare.path, options)
    }
    await FileThreads.run { deployment.saveCache() }
    guard !deployment.isInterrupted, await FileThreads.run({ deployment.syncSpare() }) else { return false }
    deployment.spare.withLock { [spare] in $0 = spare }
    return true
  }
}
