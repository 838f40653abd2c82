import StreamDiffCore
import Synchronization

/// The steps of a deployment that need no source: the switch, the way back, and the removal of old trees.
struct TreeSwitcher: Sendable {
  let path: String
  let local: LocalPaths
  let keptTrees: Int
  private let isGuarded: Bool
  private let observer: any TransferObserver

  /// Blocks.
  /// - Throws: `.refused` for choices that an atomic pull cannot follow.
  init(
    _ dest: TransferLocation, _ options: PullOptions, _ deploying: DeploymentOptions,
    _ observer: any TransferObserver
  ) throws(ClientFailure) {
    guard case .path(let path) = dest, options.format == .automatic || options.format == .archive else {
      throw ClientFailure(
        .refused, "--atomic deploys a directory; a pull replaces a file in one step without it")
    }
    try Self.checkOutsideTrees(path)
    guard options.deletions != .none else {
      throw ClientFailure(.refused, "--no-delete would mix versions: omit it, or --atomic")
    }
    guard deploying.keptTrees >= 1 else {
      throw ClientFailure(.refused, "--keep \(deploying.keptTrees): choose at least 1, for the current tree")
    }
    do {
      local = try LocalPaths(
        excluded: options.exclude, disposable: deploying.disposable, shared: deploying.shared)
    } catch {
      throw ClientFailure(.refused, "\(error)")
    }
    (self.path, keptTrees, isGuarded, self.observer) = (
      path, deploying.keptTrees, options.deletions == .guarded, observer
    )
  }

  /// An ordinary pull would take the deployed files for renamed ones, and move them away under running programs.
  static func checkOrdinaryPull(to dest: TransferLocation, _ options: PullOptions) throws(ClientFailure) {
    guard case .path(let path) = dest else { return }
    if !options.isDryRun { try checkOutsideTrees(path) }
    guard !Deployment.hasSharedData(at: path) else {
      throw ClientFailure(
        .refused, "\(path) holds the shared data of `pull --atomic`: add --atomic, or choose another DEST")
    }
    guard options.deletions != .allowed, Deployment.exists(at: path) else { return }
    throw ClientFailure(
      .refused, "\(path) holds the trees of `pull --atomic`: add --atomic, or --delete-anyway to replace them"
    )
  }

  private static func checkOutsideTrees(_ path: String) throws(ClientFailure) {
    guard let owner = Deployment.owner(of: path) else { return }
    throw ClientFailure(
      .refused,
      "\(path) leads into the trees or the shared data of `pull --atomic`, which must not change: pull to \(owner) with --atomic"
    )
  }

  private func run<Value: Sendable>(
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

  /// Adds the shared links to the next tree, and lists its files.
  func completeNext(_ seal: TreeSeal, in deployment: Deployment) async throws -> TreeSeal {
    try await FileThreads.run {
      try SharedLinks(deployment: deployment, shared: local.shared).link(
        deployment.nextPath, warn: observer.warn)
      return try seal.listing(deployment.nextPath, local, holding: deployment.nextScan.content)
    }
  }

  /// Records that the current tree was found equal to the keyspace.
  /// - Parameter relists: whether to list its files even if its seal names the same version. Their times may have changed.
  func keepCurrent(_ seal: TreeSeal, relists: Bool, in deployment: Deployment) async throws {
    try await FileThreads.run {
      try deployment.discardNext()
      guard let current = deployment.current else { return }
      try SharedLinks(deployment: deployment, shared: local.shared).link(
        deployment.path(of: current), warn: observer.warn)
      let origin = TreeOrigin(in: deployment)
      let isListed =
        TreeSeal(of: current, at: path)?.offer.content == seal.offer.content
        && (seal.publisher == nil || origin.publisher(of: current) != nil)
      guard relists || !isListed else { return origin.setPublisher(seal.publisher, of: current) }
      let listed = try seal.listing(deployment.path(of: current), local)
      listed.save(for: current, at: path)
      origin.record(listed, of: current)
    }
  }

  /// Waits before a switch. The next tree then gets the excluded files that the application has made meanwhile.
  /// - Parameter before: `excludedFiles` before the build.
  func wait(
    _ time: Duration, beforeSwitchTo seal: TreeSeal, builtWith before: [[UInt8]: FileStamp.Identity]?,
    in deployment: Deployment
  ) async throws {
    try await Task.sleep(for: time)
    guard await excludedFiles() != before, let next = await keptTree(at: deployment.nextPath, nil) else {
      return
    }
    _ = try await relink(next, seal, copies: false, in: deployment)
  }

  func switchToNext(_ seal: TreeSeal, in deployment: Deployment) async throws -> TreeName {
    try await checkFilesInUse(warns: true, discardingNextOf: deployment)
    return try await run(showing: .syncing) {
      // The application has kept running since the first check.
      try SharedLinks.check(local.shared, in: path)
      let isFirst = deployment.current == nil
      let tree = try deployment.switchToNext(seal)
      if isFirst, deployment.hasOtherEntries {
        observer.warn(
          "\(path) has other files, which --atomic does not update: serve \(Deployment.currentPath(in: path))"
        )
      }
      return tree
    }
  }

  private func held(_ reason: String) -> ClientFailure {
    ClientFailure(.refused, "\(Deployment.currentPath(in: path)) stays as it is, because \(reason)").caused(
      by: .switchHeld)
  }

  func checkFilesInUse(warns: Bool, discardingNextOf deployment: Deployment? = nil) async throws {
    let current: String = Deployment.currentPath(in: path)
    guard local.hasKept, PathText.exists(current) else { return }
    let files = try await FileThreads.run { try FilesInUse(in: current, local) }
    if let database = files.activeDatabase.map({ printable($0) }) {
      try await FileThreads.run { try deployment?.discardNext() }
      throw held(
        "the excluded SQLite database \(database) is in use, and a second tree would corrupt it: "
          + "give --shared \(database) instead of --exclude")
    }
    guard warns else { return }
    if let database = files.idleDatabase.map({ printable($0) }) {
      observer.warn(
        "processes that open the excluded SQLite database \(database) in two trees can corrupt it: give --shared \(database)"
      )
    }
    if let file = files.lockedFile.map({ printable($0) }) {
      observer.warn(
        "a process has locked the excluded file \(file), which now has a name in two trees: consider --shared"
      )
    }
  }

  func excludedFiles() async -> [[UInt8]: FileStamp.Identity]? {
    guard local.hasKept else { return nil }
    return await FileThreads.run {
      try? RootedDirectory(opening: TreeLocation(directory: Deployment.currentPath(in: path)))
        .inodes(skipping: local.isDisposable).filter { local.isKept($0.key) }
    }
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
    guard var spare = linked else { return isReady }
    // Only a read shows the attributes of an archive's directories and links.
    if scans, !isArchive, let exclusions = try? Exclusions(patterns: local.patterns, paths: []) {
      spare.scan = await NextTreeScan.Prepared(
        of: spare.path, ScanOptions(exclusions: exclusions, cache: Deployment.cache(in: path)))
    }
    deployment.spare.withLock { [spare] in $0 = spare }
    return true
  }

  // MARK: The way back

  func keptTree(at tree: String, _ seal: TreeSeal?) async -> KeptTree? {
    await FileThreads.run { KeptTree(at: tree, seal, beside: Deployment.currentPath(in: path), local) }
  }

  /// Makes the next tree from the activated one.
  /// - Returns: `nil` if that tree is gone or has been edited.
  func linkActivated(in deployment: Deployment) async throws -> TreeSeal? {
    guard let name = await FileThreads.run({ deployment.activated }) else { return nil }
    let stored = await FileThreads.run { TreeSeal(of: name, at: path) }
    guard let kept = await keptTree(at: deployment.path(of: name), stored),
      let seal = kept.isUntouched ? stored : await verify(kept, named: name, stored)
    else { return nil }
    try await FileThreads.run { try deployment.restoreMissingLink(to: name) }
    return try await relink(kept, seal, copies: !seal.isArchive, in: deployment)
  }

  /// No pull follows, so the next tree must get every file.
  private func relink(_ kept: KeptTree, _ seal: TreeSeal, copies: Bool, in deployment: Deployment)
    async throws -> TreeSeal
  {
    let omitted = try await linkNext(in: deployment, base: (kept, copies))
    let linked = try await completeNext(seal, in: deployment)
    guard linked.fileCount == kept.files.count else {
      let example = omitted.listed.first.map { ", such as \(printable($0.path)) (\($0.reason))" } ?? ""
      throw held("some files of \(kept.path) cannot be linked\(example)")
    }
    return linked
  }

  /// - Returns: a description of the tree, if its content fits its name.
  private func verify(_ kept: KeptTree, named name: TreeName, _ stored: TreeSeal?) async -> TreeSeal? {
    for isArchive in stored.map({ [$0.isArchive] }) ?? [false, true] {
      guard let root = await kept.root(matching: name, isArchive: isArchive, local) else { continue }
      return stored
        ?? TreeSeal(
          .init(.init(version: name.version ?? 0, root: root)), root: root, isArchive: isArchive,
          publisher: nil)
    }
    return nil
  }

  // MARK: Old trees

  /// Removes the old trees that the next switch would remove.
  /// - Returns: whether there were any.
  func freeSpace(in deployment: Deployment, preserving preserved: [String]) async -> Bool {
    await FileThreads.run {
      try? deployment.prune(
        keeping: max(1, keptTrees - 1), previous: nil, preserved: preserved, saving: isGuarded ? local : nil)
    } ?? false
  }

  func prune(in deployment: Deployment, previous: TreeName?, preserving preserved: [String]) async {
    do {
      try await run(showing: .removingTrees) {
        try deployment.prune(
          keeping: keptTrees, previous: previous, preserved: preserved, saving: isGuarded ? local : nil)
        if !isGuarded { try SetAside(root: deployment.root).clear() }
      }
    } catch {
      observer.warn("part of an old tree stays: \(error)")
    }
    if let previous, preserved.contains(previous.description),
      await FileThreads.run({ deployment.current }) != previous
    {
      observer.warn(
        "\(deployment.path(of: previous)) may hold a version that the restored server has lost, so it stays until you delete it"
      )
    }
    if let file = await FileThreads.run({ SetAside(root: deployment.root).example() }) {
      observer.warn(
        "removed trees had the only copy of excluded files, such as \(path)/\(printable(file)): move or delete them, "
          + "or give --delete-anyway once. --disposable is for caches, and --shared for data")
    }
  }
}
