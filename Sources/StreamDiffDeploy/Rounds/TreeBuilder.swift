import Glibc
import StreamDiffCore
import Synchronization

/// Builds the next tree of a deployment: it pulls into a hard-linked copy of the current tree, or of a kept one.
///
/// The application does not see the next tree, so new files get their final names at once there. An interrupted pull
/// continues that tree, unless it was applying a patch. A half-patched tree is no version and would need a comparison,
/// so the next pull links a new tree and applies the patch again. A full disk never leads to a comparison either,
/// because that would fetch more.
struct TreeBuilder {
  struct Build: Sendable {
    var result: PullResult
    /// `false` if the current tree is equal to the keyspace.
    var isNew: Bool = true
    /// The files of such a tree that Python or a reader of a SQLite database has added or rewritten.
    var generated: Set<[UInt8]> = []
    /// The edits of such a tree that stay; see `DeploymentMachine.keepsEdits`.
    var edits: TreeEdits?
    var isContinued: Bool = false
    /// The kept tree that stands in for the next one.
    var proven: ProvenTree?
  }

  enum Reuse {
    case tree(TreeName, PullResult, TreeSeal)
    case edited(TreeEdits)
    case unusable
  }

  let trees: TreeSwitcher
  let client: any PullClient
  let keyspace: KeyspaceName
  /// `nil` if only a session can tell, or if the number is from another history than that of the current tree.
  private let version: UInt64?
  private var run: PullRun
  private let observer: any TransferObserver
  private var options: PullOptions { run.options }
  var path: String { trees.path }
  var local: LocalPaths { trees.local }

  /// Runs `body` with a builder whose sessions refuse content that is not the result of a finished push.
  static func reading<Value>(
    _ reader: VersionReader, into trees: TreeSwitcher, _ run: PullRun,
    _ observer: any TransferObserver,
    _ body: (TreeBuilder) async throws -> Value
  ) async throws -> Value {
    var run = run
    run.options.exclude = trees.local.patterns
    // A server that cannot tell whether a push is unfinished is refused too.
    let outcome = try await run.handshake.refusing(where: { $0.pushState != .finished }) {
      run.handshake = $0
      return try await body(
        TreeBuilder(
          trees: trees, client: reader.client, keyspace: reader.keyspace,
          version: reader.isRenumbered ? nil : reader.content?.version, run: run, observer: observer
        ))
    }
    switch outcome {
    case .success(let value): return value
    case .failure(let refusal) where refusal.hello.pushState == .unknown:
      throw ClientFailure(
        .refused,
        "the server cannot tell yet whether a push is unfinished, which `deploy` relies on: "
          + "try again when its group has a leader"
      ).caused(by: .unknownPushState)
    case .failure:
      throw ClientFailure(
        .refused,
        "\(PushState.warning(about: reader.keyspace)); \(Deployment.currentPath(in: trees.path)) stays as it is"
      ).caused(by: .unfinishedPush)
    }
  }

  /// The root to deploy, without excluded paths. It changes nothing in DEST.
  func root() async throws -> Digest {
    try await checkKeyspace()
    if let known = await rootAfterCurrentTree() { return known }
    return try await observer.show(.unmeasured(.comparing)) {
      try await client.root(of: keyspace, without: try options.exclusions(), run.handshake)
    }
  }

  /// - Parameters:
  ///   - preserved: the trees that stay even if the disk is full.
  ///   - needsNewTree: rules out a switch to a kept tree itself.
  func build(_ root: Digest, in deployment: Deployment, preserving preserved: [String], needsNewTree: Bool)
    async throws -> Build
  {
    let current = await FileThreads.run { deployment.current }
    let incoming = IncomingVersion(of: keyspace, from: client)
    deployment.incoming = incoming
    try await FileThreads.run { try trees.prepareShared(in: deployment) }
    try await trees.loadLiftsForSharedLinks(of: incoming)
    try await FileThreads.run { try trees.checkSharedLinks(in: deployment) }
    // Linking costs a system call for each file, so a tree that may be up to date is only compared.
    if let current, trees.mayHold(root, in: current), let build = try await confirm(current, in: deployment) {
      return build
    }
    try await trees.checkFilesInUse(warns: false, unlinkingFromNextOf: deployment)
    let kept = try await FileThreads.run { try deployment.deployedTrees() }.filter {
      $0 != current && $0.matches(root)
    }
    if !needsNewTree, let name = kept.first, let build = try await take(name, of: root, in: deployment) {
      return build
    }
    if let name = kept.first, let result = try await build(fromKeptTree: name, in: deployment) {
      return Build(result: result)
    }
    let isContinued = await FileThreads.run { deployment.hasNext }
    let result: PullResult
    let staying = preserved + kept.map(\.description)
    do { result = try await buildNext(in: deployment) } catch
      where ClientFailure(error).cause == .diskFull
    {
      guard await trees.freeSpace(in: deployment, preserving: staying) else { throw error }
      observer.warn("\(path) is full: removed the old trees that the switch would remove; trying again")
      result = try await buildNext(in: deployment)
    }
    var isNew = true
    if let current, !isContinued, !current.matches(root) {
      // The new version may differ only in excluded paths.
      isNew = !current.matches(result.deployedRoot) || result.summary.entriesChanged > 0
    }
    // The switch checks this too. A held machine should not run --check, or wait for its turn again.
    if isNew, !trees.isReturn, isContinued || trees.hasCheck, !result.hasSkippedFiles {
      try await trees.checkLiveFiles(
        for: incoming, before: deployment.nextPath, linked: deployment.linked.withLock { $0 })
    }
    // The switch obeys the `delete` lines.
    let holdsFile = ExcludeFile.holdsFile
    let isPresent = await FileThreads.run { PathText.exists("\(deployment.nextPath)/\(holdsFile)") }
    if isNew, current != nil, isPresent || local.contains(Array(holdsFile.utf8)) {
      _ = try? await incoming.lifts()
    }
    return Build(result: result, isNew: isNew, isContinued: isContinued)
  }

  /// Obeys the `delete` lines of a version that does not fit.
  /// - Returns: whether it has deleted anything.
  func makeRoom(in deployment: Deployment) async throws -> Bool {
    guard !trees.isReturn, let live = try await trees.liveFiles(before: nil) else { return false }
    // Reading the lines from a repository costs a download of its index.
    let hasSetAside = await FileThreads.run { PathText.exists("\(path)/\(SetAside.directory)") }
    guard hasSetAside || !(live.added + live.databaseFiles + live.unmovable + live.staying).isEmpty,
      let lifts = try? await IncomingVersion(of: keyspace, from: client).lifts()
    else {
      return false
    }
    return await trees.deleteFiles(namedBy: lifts, in: deployment)
  }

  /// - Returns: `nil` unless the current tree is equal to the keyspace, apart from added files and what `Build` lists.
  private func confirm(_ current: TreeName, in deployment: Deployment) async throws -> Build? {
    let screen = options.cache.readsEverything ? nil : trees.screen(of: current)
    var result = try await pull(to: deployment.path(of: current), isDryRun: true, through: screen)
    let generated = Set(result.changes.map(\.path))
    let bytecode = try await FileThreads.run {
      let tree = try deployment.open(current)
      let logs = WriteAheadFiles(in: tree, local)
      return generated.filter { !logs.mayBeOfReader($0) }
    }
    let isEqual =
      bytecode.isEmpty || !options.cache.readsEverything && bytecode.allSatisfy(PythonCache.contains)
    let keepsEdits = trees.keepsEdits && !options.cache.readsEverything
    let isIntact = isEqual && trees.mayHold(result.summary.root, in: current)
    guard isIntact || keepsEdits else { return nil }
    let place = deployment.path(of: current)
    var inspection: TreeInspection?
    if let seal = await FileThreads.run({ TreeSeal(of: current, at: path) }) {
      inspection =
        isIntact
        ? await FileThreads.run { TreeInspection(of: place, seal, local) }
        : await TreeInspection.reading(place, named: current, seal, local)
    }
    guard inspection?.hasHiddenModes != true else { return nil }
    let edits = keepsEdits ? inspection?.edits : nil
    // Only the seal tells whether a log that is now empty was shipped with data.
    guard edits != nil || isIntact && (generated == bytecode || inspection?.edits == nil) else { return nil }
    await FileThreads.run { SavedPatch(in: Deployment.statePath(in: path)).remove() }
    result.isDryRun = false
    if !generated.isEmpty { result.forgetChanges() }
    return Build(result: result, isNew: false, generated: generated, edits: edits)
  }

  /// Pulls the content of an edited tree into the next one, or of a missing tree into a copy of the current one.
  func repair(_ name: TreeName?, in deployment: Deployment) async throws -> PullResult {
    try await trees.checkFilesInUse(warns: false, unlinkingFromNextOf: deployment)
    let copies = try await !client.isArchive(keyspace)
    var kept: KeptTree?
    if let name { kept = await trees.keptTree(name, in: deployment) }
    try await trees.linkNext(in: deployment, base: kept.map { ($0, copies) })
    // The pull deletes only second names, and this machine or its fleet has run the content before.
    var builder = self
    builder.run.options.deletions = .allowed
    builder.run.options.onChange = nil
    return try await builder.pullNext(in: deployment)
  }

  /// Finds a kept tree with the target's content, for a disk on which no new tree fits.
  func reuse(_ root: Digest, allowsEdits: Bool, in deployment: Deployment) async throws -> Reuse {
    var outcome = Reuse.unusable
    let (current, names) = try await FileThreads.run { (deployment.current, try deployment.deployedTrees()) }
    for name in names where name != current && name.matches(root) {
      guard let (inspection, seal) = await trees.inspect(name, in: deployment), let seal, seal.root == root,
        let kept = await FileThreads.run({ trees.keptTree(inspection) })
      else { continue }
      // Pruning may have left only the application's files under the tree's name.
      guard inspection.edits == nil || 2 * kept.files.count > seal.fileCount else { continue }
      if let edits = inspection.edits, !allowsEdits {
        observer.warn("the kept tree \(name) cannot be repaired now (\(edits.advice))")
        outcome = .edited(edits)
        continue
      }
      guard try await passesGuard(kept.difference, in: deployment) else { return .unusable }
      return .tree(name, result(ofSwitchTo: seal, kept.difference), seal)
    }
    return outcome
  }

  func preview() async throws -> PullResult {
    try await checkKeyspace()
    if let claim = run.claim, Deployment.exists(at: path) {
      try await FileThreads.run { () throws in
        try claim.require(TreeLocation(directory: path).pinned(), isDryRun: true, opener: nil)
      }
    }
    let current = await FileThreads.run { Deployment.liveTrees(at: path).current }
    var result = try await pull(
      to: Deployment.currentPath(in: path), isDryRun: true, replacing: current.map(content),
      through: current.map(trees.screen))
    guard Deployment.exists(at: path) else { return result }
    do {
      let incoming = IncomingVersion(of: keyspace, from: client)
      // Only a real pull can tell whether the data moves.
      if !trees.obeysDeployFile {
        try await trees.loadLiftsForSharedLinks(of: incoming)
        try await FileThreads.run { try trees.checkSharedLinks(incoming.knownLifts) }
      }
      guard !result.changes.isEmpty else { return result }
      try await trees.checkFilesInUse(warns: true, for: incoming)
      try await trees.checkLiveFiles(for: incoming, before: nil)
    } catch  where ClientFailure(error).kind == .refused {
      result.refusal = ClientFailure(error)
    }
    return result
  }

  private func checkKeyspace() async throws {
    try await client.open()
    guard try await client.kind(of: keyspace) == .directory else {
      throw ClientFailure(.refused, observer.advice(.pullToFile(keyspace)))
    }
    try await checkSelection()
  }

  private func content(of current: TreeName) -> DeployedContent {
    var content = DeployedContent(
      path: path, tree: current, local: local, keyspace: keyspace, client: client,
      screen: trees.screen(of: current))
    content.trustsPublisher = !options.stopsOnMassDeletion && run.deletionTally?.stops != true
    return content
  }

  // MARK: Kept trees

  /// - Returns: `nil` unless the tree itself can become the current one.
  private func take(_ name: TreeName, of root: Digest, in deployment: Deployment) async throws -> Build? {
    let finding = try await observer.show(.unmeasured(.preparingTree)) {
      await trees.prove(name, in: deployment)
    }
    guard case .proven(let proof) = finding, proof.seal.root == root,
      try await passesGuard(proof.difference, in: deployment),
      let proven = await trees.furnish(proof, in: deployment)
    else { return nil }
    let bytes = proof.entries.reduce(0) { $0 + ($1.file?.size ?? 0) }
    return Build(result: result(ofSwitchTo: proof.seal, proof.difference, bytes: bytes), proven: proven)
  }

  private func result(ofSwitchTo seal: TreeSeal, _ kept: TreeDifference, bytes: UInt64 = 0) -> PullResult {
    var result = PullResult(ofFiles: kept.files, bytes: bytes, root: seal.root)
    result.isArchive = seal.isArchive
    return adding(kept, to: result)
  }

  /// A tree's name is only a hint: the pull verifies the linked copy, and fetches what differs after all.
  /// - Returns: `nil` if the next tree has to come from the current one.
  private func build(fromKeptTree name: TreeName, in deployment: Deployment) async throws -> PullResult? {
    guard let kept = await trees.keptTree(name, in: deployment),
      try await passesGuard(kept.difference, in: deployment)
    else {
      return nil
    }
    let copies = try await !client.isArchive(keyspace)
    do { try await trees.linkNext(in: deployment, base: (kept, copies)) } catch {
      let failure = ClientFailure(error)
      guard trees.goesBack, failure.cause != .diskFull else { return nil }
      // An excluded file that cannot be linked can still move to the kept tree itself.
      throw failure.caused(by: .other)
    }
    do { return adding(kept.difference, to: try await pullNext(in: deployment)) } catch
      where ClientFailure(error).reason == .tooManyDeletions
    { return nil }
  }

  /// Counts the files in which a kept tree differs from the current one as changes.
  private func adding(_ kept: TreeDifference, to pulled: PullResult) -> PullResult {
    var result = pulled
    let changes = kept.changed.union(kept.deleted)
    result.summary.mode = .merkle
    result.summary.entriesChanged += changes.count
    result.deleted += kept.deleted.count
    guard let onChange = options.onChange else { return result }
    for path in changes.sorted(by: { KeyOrder.precedes($0, $1) }) {
      onChange(.init(path: path, isDeletion: kept.deleted.contains(path)))
    }
    return result
  }

  /// Counts against the current tree, without a comparison over the network. In doubt, the ordinary pull decides.
  private func passesGuard(_ kept: TreeDifference, in deployment: Deployment) async throws -> Bool {
    // The machine has run this content before, and keeps what the live version has added.
    if trees.goesBack, kept.files > 0 { return true }
    guard options.deletions == .guarded, !kept.deleted.isEmpty,
      let current = await FileThreads.run({ deployment.base }).map(content)
    else { return true }
    guard kept.files > 0, !kept.deleted.contains(where: DeploymentLayout.isInNestedState) else {
      return false
    }
    guard let plan = try? await current.plan(deleting: kept.deleted) else { return false }
    guard (try? Clearance(judging: plan)) != nil else {
      return (try? await current.trust(plan)) != nil
    }
    try run.deletionTally?.count(from: plan.heldFiles ?? 0, to: kept.files, noun: "files")
    return true
  }

  // MARK: The next tree

  /// The known root of an entire keyspace, if the current tree is named after it or after an earlier one. The keyspace
  /// then had no excluded path at that time, and a session would fetch all indexes only to find that it probably still has none.
  private func rootAfterCurrentTree() async -> Digest? {
    guard options.paths.isEmpty, let root = client.knownRoot,
      let tree = await FileThreads.run({ Deployment.settledTree(at: path) })
    else { return nil }
    if (client.patchedRoots + [root]).contains(where: tree.matches) { return root }
    // Only its exact root finds the kept tree of an earlier version.
    guard !options.exclude.isEmpty, let deployed = tree.version, deployed < version ?? 0 else { return nil }
    let sealed = await FileThreads.run { TreeSeal(of: tree, at: path)?.offer.content.root }
    return sealed.map(tree.matches) == true ? root : nil
  }

  /// Some entry of a tree that --path leaves out, and that would therefore stay at its old version.
  private func unselectedEntry(in tree: String) async throws -> [UInt8]? {
    let exclusions = try options.exclusions()
    return try await FileThreads.run { try exclusions.unselectedEntry(in: tree) }
  }

  private func checkSelection() async throws {
    let current = await FileThreads.run { Deployment.basePath(in: path) }
    guard let other = try await unselectedEntry(in: current) else { return }
    throw ClientFailure(
      .refused,
      "\(current) has \(printable(other)), which --path would leave at its old version: select or --exclude it, "
        + "or choose another directory")
  }

  private func buildNext(in deployment: Deployment) async throws -> PullResult {
    let (current, hasNext) = await FileThreads.run {
      (
        deployment.base,
        deployment.canContinueNext && !SharedLinks.areBlocked(local.shared, in: deployment.nextPath)
      )
    }
    let isSelected = try await unselectedEntry(in: deployment.nextPath) == nil
    let continues = hasNext && isSelected
    if continues { try await trees.linkExcludedFiles(since: nil, in: deployment) }
    let omitted = continues ? SkippedEntries() : try await trees.linkNext(in: deployment)
    if let first = omitted.listed.first {
      observer.warn(
        "\(omitted.count) entries of the current tree cannot be linked, such as \(printable(first.path)) "
          + "(\(first.reason)): the new tree has them only if the keyspace does")
    }
    var deployed = current.map(content)
    if continues, let current { deployed?.currentTree = deployment.path(of: current) }
    // The switch compares the stamps of all files anyway. Only a command would use the tree earlier.
    let defersFiles = !trees.hasCheck && deployment.nextScan.deferSmallFiles()
    let result = try await pullNext(in: deployment, replacing: deployed)
    // A tree without changes may get no switch.
    guard defersFiles, result.summary.entriesChanged == 0 else { return result }
    return try await pullNext(in: deployment, replacing: deployed).continuing(result)
  }

  private func pullNext(in deployment: Deployment, replacing deployed: DeployedContent? = nil) async throws
    -> PullResult
  {
    await FileThreads.run { deployment.expectReplacedFiles() }
    let screen = await FileThreads.run { deployment.base }.map {
      ShippedFiles(of: $0, at: path, local).screen(
        ofNextTree: deployment.nextPath, allowsSetID: trees.allowsSetID)
    }
    func pullOnce() async throws -> PullResult {
      try await pull(
        to: deployment.nextPath, isDryRun: false, replacing: deployed, through: screen, deployment.nextScan)
    }
    do {
      let first = try await pullOnce()
      guard first.hasSkippedFiles,
        await FileThreads.run({ trees.removeDirectories(inTheWayOf: first.skipped, in: deployment) })
      else { return first }
      return try await pullOnce().continuing(first)
    } catch {
      await FileThreads.run { deployment.nextScan.save() }
      let failure = ClientFailure(error)
      if failure.kind == .refused && failure.cause != .outage || failure.kind == .verification
        || failure.cause == .diskFull
      {
        try? await FileThreads.run { try deployment.discardNext() }
      }
      throw error
    }
  }

  private func pull(
    to tree: String, isDryRun: Bool, replacing deployed: DeployedContent? = nil,
    through screen: ScanCache.Screen?, _ nextScan: NextTreeScan? = nil
  ) async throws -> PullResult {
    var run = run
    run.options.isDryRun = isDryRun
    var cache = Deployment.exists(at: path) ? Deployment.cache(in: path) : ScanCache(directory: nil)
    cache.readsEverything = options.cache.readsEverything
    cache.next = nextScan
    cache.screen = screen
    let destination = PullDestination(tree: tree, cache: cache, replacing: deployed)
    return try await PullTransfer(of: keyspace, into: destination, run, observer).run(client)
  }
}
