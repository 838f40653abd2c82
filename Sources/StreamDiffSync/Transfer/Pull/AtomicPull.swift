import StreamDiffCore

/// Pulls into a hard-linked copy of the current tree, and switches to the copy only if it is one complete version.
struct AtomicPull {
  let keyspace: KeyspaceName
  let path: String
  var options: PullOptions
  let deploying: DeploymentOptions
  let observer: any TransferObserver
  private let local: LocalPaths
  /// Set once the deletion guard has been replaced by that of `isTrusted(_:in:_:)`.
  private var isTrusted = false

  init(
    _ keyspace: KeyspaceName, to dest: TransferLocation, _ options: PullOptions,
    _ deploying: DeploymentOptions, _ observer: any TransferObserver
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
    self.keyspace = keyspace
    self.path = path
    do {
      local = try LocalPaths(
        excluded: options.exclude, disposable: deploying.disposable, shared: deploying.shared)
    } catch {
      throw ClientFailure(.refused, "\(error)")
    }
    self.options = options
    self.options.exclude = local.patterns
    self.deploying = deploying
    self.observer = observer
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

  func run(_ client: any PullClient) async throws -> PullResult {
    let start = TransferStart(client)
    try await client.open()
    guard try await client.kind(of: keyspace) == .directory else {
      throw ClientFailure(
        .refused,
        "--atomic deploys a directory, and \(keyspace) is a plain keyspace: pull it to a file without --atomic"
      )
    }
    // A server that cannot tell whether a push is unfinished is refused too.
    let outcome = try await options.handshake.refusing(where: { $0.pushState != .finished }) {
      var pull = self
      pull.options.handshake = $0
      return try await pull.deploy(client)
    }
    switch outcome {
    case .success(var result):
      start.finish(&result.summary)
      return result
    case .failure(let refusal):
      guard refusal.hello.pushState != .unknown else {
        throw ClientFailure(
          .refused,
          "the server, or the leader that wrote this content, is too old to report unfinished pushes, "
            + "which --atomic relies on: upgrade all members"
        ).caused(by: .unknownPushState)
      }
      throw ClientFailure(
        .refused, "\(PushState.warning(about: keyspace)); \(Deployment.currentPath(in: path)) stays as it is"
      ).caused(by: .unfinishedPush)
    }
  }

  private func deploy(_ client: any PullClient) async throws -> PullResult {
    try await checkSelection()
    if options.isDryRun { return try await preview(client) }
    let root = if let known = await rootAfterCurrentTree(client) { known } else { try await root(client) }
    let deployment = try await FileThreads.run { try Deployment(at: path) }
    defer { deployment.release() }
    let current = await FileThreads.run { deployment.current }
    let links = SharedLinks(deployment: deployment, shared: local.shared)
    try await FileThreads.run {
      try links.prepare()
      try SharedLinks.check(local.shared, in: path)
    }
    // Linking costs a system call for each file, so a tree that may be up to date is only compared.
    if let current, current.matches(root) {
      var result = try await pull(to: deployment.path(of: current), isDryRun: true, client)
      if result.changes.isEmpty, current.matches(result.summary.root) {
        result.isDryRun = false
        return try await keep(current, result, links, in: deployment, client)
      }
    }
    try await checkFilesInUse(warns: false, discardingNextOf: deployment)
    let isContinued = await FileThreads.run { deployment.hasNext }
    let result = try await buildNextFreeingSpace(in: deployment, client)
    guard result.isComplete else {
      try await FileThreads.run { try deployment.discardNext() }
      return result
    }
    if let current, !isContinued, !current.matches(root), current.matches(result.deployedRoot),
      result.summary.entriesChanged == 0
    {
      // The new version differs only in excluded paths.
      return try await keep(current, result, links, in: deployment, client)
    }
    let files = try await FileThreads.run {
      try links.link(deployment.nextPath, warn: observer.warn)
      return try result.version == nil ? nil : TreeOrigin.list(of: deployment.nextPath, local)
    }
    try await runCheck(result, in: deployment, client)
    try await checkFilesInUse(warns: true, discardingNextOf: deployment)
    try options.beforeSwitch()
    let tree = try await FileThreads.run {
      // The application has kept running since the first check.
      try SharedLinks.check(local.shared, in: path)
      return try deployment.switchToNext(version: result.version, root: result.deployedRoot)
    }
    await recordOrigin(of: tree, result, files: files, in: deployment, client)
    if current == nil, await FileThreads.run({ deployment.hasOtherEntries }) {
      observer.warn(
        "\(path) has other files, which --atomic does not update: serve \(Deployment.currentPath(in: path))")
    }
    return try await finish(result, tree, after: current, deployment, client)
  }

  /// Ends a pull that has found the current tree equal to the keyspace.
  private func keep(
    _ current: TreeName, _ result: PullResult, _ links: SharedLinks, in deployment: Deployment,
    _ client: any PullClient
  ) async throws -> PullResult {
    try await FileThreads.run {
      try deployment.discardNext()
      try links.link(deployment.path(of: current), warn: observer.warn)
    }
    await recordOrigin(of: current, result, files: nil, in: deployment, client)
    return try await finish(result, current, after: current, deployment, client)
  }

  private func preview(_ client: any PullClient) async throws -> PullResult {
    var result = try await pull(to: Deployment.currentPath(in: path), isDryRun: true, client)
    guard Deployment.exists(at: path) else { return result }
    do {
      try await FileThreads.run { try SharedLinks.check(local.shared, in: path) }
      if !result.changes.isEmpty { try await checkFilesInUse(warns: true) }
    } catch  where ClientFailure(error).kind == .refused {
      result.refusal = ClientFailure(error)
    }
    guard result.refusal?.reason == .tooManyDeletions else { return result }
    let deployment = try await FileThreads.run { try Deployment(at: path) }
    defer { deployment.release() }
    do { if try await isTrusted(result, in: deployment, client) { result.refusal = nil } } catch let error
      as SyncLocalError
    {
      result.refusal = ClientFailure(error)
    }
    return result
  }

  /// The local files that must not get lost with their trees.
  private var saved: LocalPaths? { options.deletions == .guarded ? local : nil }

  private func held(_ reason: String) -> ClientFailure {
    ClientFailure(.refused, "\(Deployment.currentPath(in: path)) stays as it is, because \(reason)").caused(
      by: .switchHeld)
  }

  private func checkFilesInUse(warns: Bool, discardingNextOf deployment: Deployment? = nil) async throws {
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

  // MARK: Trusted versions

  /// - Parameter files: the list of a new tree. A tree that was found equal to the keyspace is listed only if necessary.
  private func recordOrigin(
    of tree: TreeName, _ result: PullResult, files: [UInt8]?, in deployment: Deployment,
    _ client: any PullClient
  ) async {
    guard let version = result.version else { return }
    let publisher = try? await client.publisher(of: keyspace, version: version)
    await FileThreads.run {
      let origin = TreeOrigin(in: deployment)
      let isListed = files == nil && origin.publisher(of: tree) != nil
      if !isListed, let list = files ?? (try? TreeOrigin.list(of: deployment.path(of: tree), local)) {
        origin.setWrittenFiles(list, of: tree)
      }
      origin.setPublisher(publisher, of: tree)
    }
  }

  /// Whether a version that the guard has refused comes from the publisher of the current tree, whose own guard has passed it.
  /// - Parameter plan: a dry run against the current tree.
  /// - Throws: `.tooManyDeletions` if it does, and the files that no pull wrote exceed the guard's limit by themselves.
  private func isTrusted(_ plan: PullResult, in deployment: Deployment, _ client: any PullClient) async throws
    -> Bool
  {
    let origin = TreeOrigin(in: deployment)
    guard plan.version != nil, plan.summary.entriesTotal > 0, !options.stopsOnMassDeletion,
      options.deletionTally?.stops != true, let current = await FileThreads.run({ deployment.current }),
      let publisher = await FileThreads.run({ origin.publisher(of: current) }),
      try await client.isPublished(keyspace, by: publisher)
    else { return false }
    let deleted = Set(plan.changes.filter(\.isDeletion).map(\.path))
    try await FileThreads.run { try origin.checkOtherFiles(among: deleted, of: current, local) }
    return true
  }

  private func buildNextIfTrusted(in deployment: Deployment, _ client: any PullClient) async throws
    -> PullResult
  {
    do { return try await buildNext(in: deployment, client) } catch
      where ClientFailure(error).reason == .tooManyDeletions
    {
      while true {
        let plan = try await pull(to: Deployment.currentPath(in: path), isDryRun: true, client)
        guard try await isTrusted(plan, in: deployment, client) else { throw error }
        // A version that is published meanwhile needs its own decision.
        let outcome = try await options.handshake.refusing(where: { $0.root != plan.summary.root }) {
          var pull = self
          (pull.options.handshake, pull.isTrusted) = ($0, true)
          return try await pull.buildNext(in: deployment, client)
        }
        if case .success(let result) = outcome { return result }
      }
    }
  }

  // MARK: The next tree

  private func buildNextFreeingSpace(in deployment: Deployment, _ client: any PullClient) async throws
    -> PullResult
  {
    do { return try await buildNextIfTrusted(in: deployment, client) } catch
      where ClientFailure(error).cause == .diskFull
    {
      // The new tree takes one of the places.
      let hasFreed = try? await FileThreads.run {
        try deployment.prune(keeping: max(1, deploying.keptTrees - 1), previous: nil, saving: saved)
      }
      guard hasFreed == true else { throw error }
      observer.warn("\(path) is full: removed the old trees that the switch would remove; trying again")
      return try await buildNextIfTrusted(in: deployment, client)
    }
  }

  /// The keyspace's root, without excluded paths.
  private func root(_ client: any PullClient) async throws -> Digest {
    try await client.root(of: keyspace, without: try options.exclusions(), options.handshake)
  }

  /// The known root of an entire keyspace, if the current tree is named after it or has a patch. The keyspace then had no
  /// excluded path at that time, and `root(_:)` would fetch all indexes only to find that it probably still has none.
  private func rootAfterCurrentTree(_ client: any PullClient) async -> Digest? {
    guard options.paths.isEmpty, let root = client.knownRoot,
      let tree = await FileThreads.run({ Deployment.settledTree(at: path) })
    else { return nil }
    return (client.patchedRoots + [root]).contains(where: tree.matches) ? root : nil
  }

  /// Some entry of a tree that --path leaves out, and that would therefore stay at its old version.
  private func unselectedEntry(in tree: String) async throws -> [UInt8]? {
    let exclusions = try options.exclusions()
    return try await FileThreads.run { try exclusions.unselectedEntry(in: tree) }
  }

  private func checkSelection() async throws {
    let current = Deployment.currentPath(in: path)
    guard let other = try await unselectedEntry(in: current) else { return }
    throw ClientFailure(
      .refused,
      "\(current) has \(printable(other)), which --path would leave at its old version: select or --exclude it, "
        + "or choose another DEST")
  }

  private func buildNext(in deployment: Deployment, _ client: any PullClient) async throws -> PullResult {
    let (current, hasNext) = await FileThreads.run { (deployment.current, deployment.hasNext) }
    // An interrupted pull is continued, unless the current tree may have gained excluded files since.
    let isSelected = try await unselectedEntry(in: deployment.nextPath) == nil
    let continues = hasNext && isSelected && (!local.hasKept || current == nil)
    // The interrupted pull may have had other flags or another keyspace, so its tree cannot stand in for the current one.
    if continues, options.deletions == .guarded, !isTrusted, let current,
      let refusal = try await pull(to: deployment.path(of: current), isDryRun: true, client).refusal
    {
      try await FileThreads.run { try deployment.discardNext() }
      throw refusal
    }
    let omitted =
      continues
      ? SkippedEntries()
      : try await FileThreads.run { try deployment.linkNext(local, requiresKept: saved != nil) }
    if let first = omitted.listed.first {
      observer.warn(
        "\(omitted.count) entries of the current tree cannot be linked, such as \(printable(first.path)) "
          + "(\(first.reason)): the new tree has them only if the keyspace does")
    }
    do {
      return try await pull(to: deployment.nextPath, isDryRun: false, client)
    } catch {
      let failure = ClientFailure(error)
      if failure.kind == .refused || failure.kind == .verification || failure.cause == .diskFull {
        try? await FileThreads.run { try deployment.discardNext() }
      }
      throw error
    }
  }

  private func pull(to tree: String, isDryRun: Bool, _ client: any PullClient) async throws -> PullResult {
    var options = options
    options.isDryRun = isDryRun
    if isTrusted { options.deletions = .allowed }
    options.cache = Deployment.exists(at: path) ? Deployment.cache(in: path) : ScanCache(directory: nil)
    options.cache.readsEverything = self.options.cache.readsEverything
    return try await PullTransfer(keyspace: keyspace, dest: .path(tree), options: options, observer: observer)
      .run(client)
  }

  // MARK: Commands

  /// - Returns: why the command failed; `nil` if it succeeded.
  private func run(
    _ command: @escaping @Sendable (DeployedTree) async throws -> Void, named name: String,
    on tree: DeployedTree,
    _ client: any PullClient
  ) async throws -> String? {
    let poll: @Sendable () async throws -> Void = {
      repeat {
        try await Task.sleep(for: .seconds(1))
      } while (try? await root(client)) ?? tree.root == tree.root
    }
    return try await DeploymentCommand(
      name: name, grace: deploying.grace,
      waitForNewer: options.cache.watched == nil ? nil : options.waitForNewer ?? poll, observer: observer
    ).run { try await command(tree) }
  }

  /// A tree that fails stays as the next one, so that a later pull need not fetch it again.
  private func runCheck(_ pulled: PullResult, in deployment: Deployment, _ client: any PullClient)
    async throws
  {
    guard let check = deploying.check else { return }
    let tree = DeployedTree(
      path: PathText.resolved(deployment.nextPath) ?? deployment.nextPath, version: pulled.version,
      root: pulled.deployedRoot, isNew: true)
    guard let failure = try await run(check, named: "--check", on: tree, client) else { return }
    let version = pulled.version.map { " for v\($0)" } ?? ""
    throw ClientFailure(.failed, held("--check failed\(version) (\(failure))").detail).caused(by: .switchHeld)
  }

  /// Activates the current tree unless that has succeeded before, and removes old trees.
  /// - Parameter previous: the current tree before this pull.
  private func finish(
    _ pulled: PullResult, _ name: TreeName, after previous: TreeName?, _ deployment: Deployment,
    _ client: any PullClient
  ) async throws -> PullResult {
    let place = deployment.path(of: name)
    var tree = DeployedTree(
      path: PathText.resolved(place) ?? place, version: pulled.version, root: pulled.deployedRoot,
      isNew: name != previous)
    if let activate = deploying.activate, await FileThreads.run({ deployment.activated }) != name {
      tree.activationFailure = try await run(activate, named: "--exec", on: tree, client)
      if tree.activationFailure == nil {
        try await FileThreads.run { try deployment.noteActivation(of: name) }
      }
    }
    do {
      try await FileThreads.run {
        try deployment.prune(keeping: deploying.keptTrees, previous: previous, saving: saved)
        if saved == nil { try SetAside(root: deployment.root).clear() }
      }
    } catch {
      observer.warn("an old tree stays, and takes disk space: \(error)")
    }
    if let file = await FileThreads.run({ SetAside(root: deployment.root).example() }) {
      observer.warn(
        "removed trees had the only copy of excluded files, such as \(path)/\(printable(file)): move or delete them, "
          + "or give --delete-anyway once. --disposable is for caches, and --shared for data")
    }
    var result = pulled
    result.deployed = tree
    return result
  }
}

extension PullResult {
  /// The root in the summary also covers directories that stay only because they hold something excluded.
  fileprivate var deployedRoot: Digest { servedRoot ?? summary.root }
}
