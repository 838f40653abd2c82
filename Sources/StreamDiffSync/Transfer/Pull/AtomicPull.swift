public import StreamDiffCore

/// The choices of a pull that deploys each version as a tree of its own, and then switches the link `current` to it.
public struct DeploymentOptions: Sendable {
  /// How many trees stay, including the current one; at least 1.
  public var keptTrees = 2
  /// Runs after a switch, for example to make a server reload. Until it succeeds, each pull runs it again, and the tree
  /// for which it last succeeded stays.
  public var activate: (@Sendable (DeployedTree) async throws -> Void)?

  public init() {}
}

/// The tree to which `current` leads after a pull.
public struct DeployedTree: Sendable {
  /// Absolute, and without links.
  public let path: String
  /// `nil` if the keyspace has no versions.
  public let version: UInt64?
  public let root: Digest
  /// Whether this pull made the switch.
  public let isNew: Bool
  /// Why `DeploymentOptions.activate` failed.
  public internal(set) var activationFailure: String?
}

/// Pulls into a hard-linked copy of the current tree, and switches to the copy only if it is one complete version.
struct AtomicPull {
  let keyspace: KeyspaceName
  let path: String
  var options: PullOptions
  let deploying: DeploymentOptions
  let observer: any TransferObserver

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
    self.options = options
    self.deploying = deploying
    self.observer = observer
  }

  /// An ordinary pull would take the deployed files for renamed ones, and move them away under running programs.
  static func checkOrdinaryPull(to dest: TransferLocation, _ options: PullOptions) throws(ClientFailure) {
    guard case .path(let path) = dest else { return }
    if !options.isDryRun { try checkOutsideTrees(path) }
    guard options.deletions != .allowed, Deployment.exists(at: path) else { return }
    throw ClientFailure(
      .refused, "\(path) holds the trees of `pull --atomic`: add --atomic, or --delete-anyway to replace them"
    )
  }

  private static func checkOutsideTrees(_ path: String) throws(ClientFailure) {
    guard let owner = Deployment.owner(of: path) else { return }
    throw ClientFailure(
      .refused,
      "\(path) leads into the trees of `pull --atomic`, which must not change: pull to \(owner) with --atomic"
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
    if options.isDryRun {
      return try await pull(to: Deployment.currentPath(in: path), isDryRun: true, client)
    }
    let root = try await root(client)
    let deployment = try await FileThreads.run { try Deployment(at: path) }
    defer { deployment.release() }
    let current = await FileThreads.run { deployment.current }
    // Linking costs a system call for each file, so a tree that may be up to date is only compared.
    if let current, current.matches(root) {
      var result = try await pull(to: deployment.path(of: current), isDryRun: true, client)
      if result.changes.isEmpty, current.matches(result.summary.root) {
        result.isDryRun = false
        try await FileThreads.run { try deployment.discardNext() }
        return try await finish(result, current, after: current, deployment)
      }
    }
    let result = try await buildNext(in: deployment, client)
    guard result.isComplete else {
      try await FileThreads.run { try deployment.discardNext() }
      return result
    }
    let tree = try await FileThreads.run {
      try deployment.switchToNext(version: result.version, root: result.summary.root)
    }
    if current == nil, await FileThreads.run({ deployment.hasOtherEntries }) {
      observer.warn(
        "\(path) has other files, which --atomic does not update: serve \(Deployment.currentPath(in: path))")
    }
    return try await finish(result, tree, after: current, deployment)
  }

  /// The local files that must not get lost between trees.
  private var keptPaths: Exclusions {
    get throws { options.deletions == .guarded ? try Exclusions(sent: options.exclude) : .none }
  }

  /// The keyspace's root, without excluded paths.
  private func root(_ client: any PullClient) async throws -> Digest {
    try await client.root(of: keyspace, without: try options.exclusions(), options.handshake)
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
    let continues = hasNext && isSelected && (options.exclude.isEmpty || current == nil)
    // The interrupted pull may have had other flags or another keyspace, so its tree cannot stand in for the current one.
    if continues, options.deletions == .guarded, let current,
      let refusal = try await pull(to: deployment.path(of: current), isDryRun: true, client).refusal
    {
      try await FileThreads.run { try deployment.discardNext() }
      throw refusal
    }
    let kept = try keptPaths
    let omitted =
      continues ? SkippedEntries() : try await FileThreads.run { try deployment.linkNext(requiring: kept) }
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
    options.cache = Deployment.exists(at: path) ? Deployment.cache(in: path) : ScanCache(directory: nil)
    options.cache.readsEverything = self.options.cache.readsEverything
    return try await PullTransfer(keyspace: keyspace, dest: .path(tree), options: options, observer: observer)
      .run(client)
  }

  /// Activates the current tree unless that has succeeded before, and removes old trees.
  /// - Parameter previous: the current tree before this pull.
  private func finish(
    _ pulled: PullResult, _ name: TreeName, after previous: TreeName?, _ deployment: Deployment
  ) async throws -> PullResult {
    let place = deployment.path(of: name)
    var tree = DeployedTree(
      path: PathText.resolved(place) ?? place, version: pulled.version, root: pulled.summary.root,
      isNew: name != previous)
    if let activate = deploying.activate, await FileThreads.run({ deployment.activated }) != name {
      do { try await activate(tree) } catch {
        try Task.checkCancellation()
        tree.activationFailure = ClientFailure(error).detail
      }
      if tree.activationFailure == nil {
        try await FileThreads.run { try deployment.noteActivation(of: name) }
      }
    }
    do {
      let kept = try keptPaths
      try await FileThreads.run {
        try deployment.prune(keeping: deploying.keptTrees, previous: previous, sparing: kept)
      }
    } catch {
      observer.warn("an old tree stays, and takes disk space: \(error)")
    }
    var result = pulled
    result.deployed = tree
    return result
  }
}
