import StreamDiffCore

/// Removes old trees, and sets aside the files in them that no version has.
extension TreeSwitcher {
  /// Removes the old trees that the next switch would remove, and those whose removal was interrupted.
  /// - Returns: whether there were any.
  func freeSpace(in deployment: Deployment, preserving preserved: [String]) async -> Bool {
    let unfinished = await FileThreads.run { deployment.unfinishedRemovals }
    let count = max(1, keptTrees - 1)
    if await removeTrees(keeping: count, previous: nil, preserved: preserved, in: deployment) { return true }
    return await FileThreads.run { deployment.unfinishedRemovals } < unfinished
  }

  func prune(in deployment: Deployment, previous: TreeName?, preserving preserved: [String]) async throws {
    try await observer.show(.unmeasured(.removingTrees)) {
      await removeTrees(keeping: keptTrees, previous: previous, preserved: preserved, in: deployment)
      try Task.checkCancellation()
    }
    if let previous, preserved.contains(previous.description),
      await FileThreads.run({ deployment.current }) != previous
    {
      observer.warn(
        "\(deployment.path(of: previous)) may hold a version that the server has lost in a restore or a failover, so it stays until you delete it"
      )
    }
    if let file = await FileThreads.run({ SetAside(root: deployment.root).example() }) {
      observer.warn(
        "earlier trees had the only copy of excluded files, such as \(path)/\(printable(file)): move or delete them. "
          + "--disposable is for caches, and --shared for data")
    }
  }

  /// - Returns: whether there were any.
  @discardableResult
  private func removeTrees(
    keeping count: Int, previous: TreeName?, preserved: [String], in deployment: Deployment
  ) async -> Bool {
    let listed = await attempt {
      let old = try deployment.oldTrees(keeping: count, previous: previous, preserved: preserved)
      return (old, try deployment.deployedTrees().filter { !old.contains($0) })
    }
    guard let (old, remaining) = listed else { return false }
    for tree in old { await attempt { try deployment.retire(tree, remaining: remaining, local) } }
    // A pull that was killed may have left some, too.
    for tree in await FileThreads.run({ UnversionedFiles(root: deployment.root).unsortedTrees })
    where !deployment.isInterrupted {
      await setAsideLeftovers(of: tree, in: deployment)
    }
    await attempt { try deployment.finishPruning() }
    return !old.isEmpty
  }

  private func setAsideLeftovers(of tree: TreeName, in deployment: Deployment) async {
    guard let others = await attempt({ try deployment.places(besides: tree) }) else { return }
    let unsorted = "\(path)/\(UnversionedFiles.sortingPlace(of: tree))"
    func findLeftovers() async -> Leftovers? {
      let (seal, record) = await FileThreads.run {
        (TreeSeal(of: tree, at: path), CarryRecord(of: tree, at: path))
      }
      return try? await Leftovers.reading(unsorted, named: tree, seal, record, local, beside: others)
    }
    var found = await findLeftovers()
    if let first = found, first.files.contains(where: first.isAdded) {
      await carryLateFiles(of: tree, at: unsorted, isFirstLook: false, in: deployment)
      found = await findLeftovers()
    }
    // After a cancellation, the next pull continues.
    guard let leftovers = found,
      case let place?? = await attempt({ try deployment.sort(tree, keeping: leftovers) { observer.warn($0) } }
      )
    else { return }
    let example = leftovers.files.first.map { ", such as \(printable($0))," } ?? ""
    observer.warn("moved files that no version has\(example) to \(PathText.display(path))/\(place)")
  }

  /// An old tree that stays fails no deployment.
  @discardableResult
  private func attempt<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async -> Value? {
    do {
      return try await FileThreads.run(body)
    } catch {
      observer.warn("part of an old tree stays: \(error)")
      return nil
    }
  }
}
