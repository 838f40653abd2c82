import Glibc
import StreamDiffCore
import Synchronization

/// Keeps the application's files at their paths across a switch. `Handover` moves them.
extension TreeSwitcher {
  /// Lists the live tree, but no directory that moves as a whole.
  /// - Parameter next: the tree that will replace it; `nil` if there is none yet.
  /// - Returns: `nil` before the first switch.
  func liveFiles(before next: String?, linked: LinkedDirectories? = nil) async throws
    -> LiveFiles?
  {
    let found = await FileThreads.run {
      Deployment.baseTree(at: path).map { ($0, TreeSeal(of: $0, at: path), CarryRecord(of: $0, at: path)) }
    }
    guard let (live, seal, record) = found else { return nil }
    let leftovers = try await Leftovers.reading(
      Deployment.path(of: live.description, in: path), named: live, seal, record, local,
      beside: [next].compactMap(\.self), for: .nextSwitch, linked: linked)
    return await FileThreads.run { LiveFiles(leftovers, of: live, seal, local) }
  }

  /// Carries the files to a named tree, and switches to it. If that fails, they return.
  /// - Parameters:
  ///   - isNew: whether the tree becomes the next one again after a failure.
  ///   - makeCurrent: performs the switch.
  func handOver(
    _ files: LiveFiles?, to tree: TreeName, isNew: Bool = false, in deployment: Deployment,
    _ makeCurrent: @escaping @Sendable () throws -> Void
  ) async throws {
    let built = await FileThreads.run {
      hasCheck ? CarryRecord.builtFiles(of: tree, beside: files?.tree, in: deployment, local) : nil
    }
    guard let files, files.tree != tree else {
      return try await run(showing: .syncing) {
        if let built { CarryRecord(built: built).save(for: tree, at: path) }
        try makeCurrent()
      }
    }
    let paths = files.added + (isReturn ? files.databaseFiles : [])
    // The live tree's own data at a path that the next tree shares.
    let unshared = await FileThreads.run {
      local.shared.filter { (try? SharedLinks.check([$0], in: path)) == nil }.map(\.path)
    }
    let begun = try await FileThreads.run {
      let record = CarryRecord(built: CarryRecord(of: files.tree, at: path).built)
      var handover = try Handover(of: files, to: tree, in: deployment, local, .init(record: record))
      handover.begin(carrying: paths, built: built)
      return handover.progress
    }
    do {
      if begun.lacksSpace, !isReturn {
        throw FileError(
          .noSpace, path: PathText.display(path), "has no room to carry the application's files")
      }
      try await hold(for: deployment.incoming) { FileHold(.unmovable, begun.refused, $0) }
      try await run(showing: .syncing, makeCurrent)
    } catch {
      await FileThreads.run { undo(begun, to: tree, isNew: isNew, in: deployment) }
      throw error
    }
    await FileThreads.run {
      if obeysDeployFile { try? SharedLinks(deployment: deployment, shared: local.shared).remember() }
      guard var handover = try? Handover(of: files, to: tree, in: deployment, local, begun) else { return }
      let returned = handover.finish()
      let (end, databases) = (handover.progress, Array(files.databases))
      let missed = Set(end.claimed + end.refused)
      let carried = Set(paths + end.record.linked.keys).subtracting(missed).union(returned)
      let left = files.staying + missed + files.unmovable + databases.filter { !carried.contains($0) }
      onFinding(.carried(TopMostPaths.of(Array(carried)), leaving: TopMostPaths.of(left + unshared)))
    }
    if !isReturn, arrival == .new, let lifts = deployment.incoming?.knownLifts {
      await deleteFiles(namedBy: lifts, in: deployment)
    }
  }

  /// Blocks.
  private func undo(_ progress: Handover.Progress, to tree: TreeName, isNew: Bool, in deployment: Deployment)
  {
    guard deployment.current != tree else { return }
    Handover.takeBack(from: tree, in: deployment)
    // A pull may discard the next tree, so everything must have left it.
    guard isNew, let root = try? deployment.open(tree),
      progress.record.moved.keys.allSatisfy({ ForwardingLink.exists(at: $0, in: root) })
    else { return }
    try? deployment.unname(tree)
  }

  /// Undoes the handover of a pull that was killed before its switch. Blocks.
  func takeBackFiles(in deployment: Deployment) {
    for tree in (try? deployment.deployedTrees()) ?? [] where !CarryRecord(of: tree, at: path).isLeft {
      Handover.takeBack(from: tree, in: deployment)
    }
  }

  /// Carries what programs have written to a tree since a switch left it.
  /// - Parameters:
  ///   - place: its directory, if pruning has renamed it.
  ///   - isFirstLook: whether this round has made that switch.
  func carryLateFiles(
    of tree: TreeName, at place: String? = nil, isFirstLook: Bool, in deployment: Deployment
  )
    async
  {
    await FileThreads.run {
      let record = CarryRecord(of: tree, at: path)
      guard record.isLeft, let live = deployment.current, live != tree,
        let seal = TreeSeal(of: tree, at: path)
      else { return }
      let leftovers = Leftovers(
        in: place ?? deployment.path(of: tree), seal, record, local, beside: [deployment.path(of: live)],
        for: .lateFiles, linked: deployment.linked.withLock { $0 })
      let files = LiveFiles(leftovers, of: tree, seal, local)
      let progress = Handover.Progress(record: record, isSwitched: true)
      guard var handover = try? Handover(of: files, at: place, to: live, in: deployment, local, progress)
      else {
        return
      }
      // The pull that has made the switch may have been killed right after it.
      if !isFirstLook, place == nil { _ = handover.finish() }
      handover.carryLateFiles(seesRemovals: isFirstLook)
      guard let example = handover.progress.claimed.first else { return }
      observer.warn(
        "the live tree has taken paths of the application's files, such as \(printable(example)), so they are now in "
          + "\(PathText.display(path))/\(SetAside.displaced)\(tree)")
    }
  }

  /// Obeys the `delete` lines.
  /// - Returns: whether it has deleted anything.
  @discardableResult
  func deleteFiles(namedBy lifts: HoldLifts, in deployment: Deployment) async -> Bool {
    guard lifts.hasDeletions else { return false }
    let deleted = await FileThreads.run {
      FileDeletion(deployment: deployment, local: local, lifts: lifts).run(warn: observer.warn)
    }
    for file in Set(deleted) {
      observer.warn("deleted \(printable(file)), because \(ExcludeFile.holdsFile) names it")
    }
    onFinding(.deleted(TopMostPaths.of(deleted)))
    return !deleted.isEmpty
  }
}
