import Glibc
import StreamDiffCore

/// Returns to a tree that is still on the disk: as the base of a new tree, or as it is.
extension TreeSwitcher {
  /// - Returns: `nil` if the tree is gone. The seal is `nil` if the tree has none, and its content does not fit its name.
  func inspect(_ name: TreeName, in deployment: Deployment) async -> (TreeInspection, TreeSeal?)? {
    let stored = await FileThreads.run { TreeSeal(of: name, at: path) }
    return await TreeInspection.reading(deployment.path(of: name), named: name, stored, local).map {
      ($0, stored ?? $0.seal(for: name))
    }
  }

  /// The base for a pull, which verifies the files. Nothing is read.
  func keptTree(_ name: TreeName, in deployment: Deployment) async -> KeptTree? {
    await FileThreads.run {
      TreeInspection(of: deployment.path(of: name), TreeSeal(of: name, at: path), local).flatMap(keptTree)
    }
  }

  /// Blocks.
  func keptTree(_ inspection: TreeInspection) -> KeptTree? {
    KeptTree(inspection, inDeploymentAt: path, local)
  }

  /// Makes the next tree from an intact one. No pull follows, so it must get every file.
  func relink(_ inspection: TreeInspection, _ seal: TreeSeal, in deployment: Deployment) async throws
    -> TreeSeal
  {
    guard let kept = await FileThreads.run({ keptTree(inspection) }) else {
      throw held("\(inspection.path) is gone")
    }
    let omitted = try await linkNext(in: deployment, base: (kept, !seal.isArchive))
    return try await FileThreads.run {
      try linkShared(into: deployment.nextPath, of: deployment)
      let next = try RootedDirectory(opening: TreeLocation(directory: deployment.nextPath))
      let linked = inspection.intact.compactMap { entry -> SealedEntry? in
        guard let status = try? next.status(of: entry.path),
          entry.isDirectory || kept.files.contains(entry.path)
        else { return nil }
        let isCopy = entry.isDirectory || status.st_nlink == 1
        return isCopy ? entry.restamped(status) : entry
      }
      let listed = seal.listing(linked)
      guard listed.fileCount == kept.files.count else {
        let example = omitted.listed.first.map { ", such as \(printable($0.path)) (\($0.reason))" } ?? ""
        throw held("some files of \(kept.path) cannot be linked\(example)")
      }
      return try requiringRoom(for: listed)
    }
  }

  /// The version of a kept tree with this root, to which a rollback can return whatever the live version has done.
  func keptVersion(of root: Digest, in deployment: Deployment) async -> UInt64? {
    await FileThreads.run {
      let current = deployment.current
      let kept = (try? deployment.deployedTrees())?.filter { $0 != current && $0.matches(root) }
      return kept?.compactMap(\.version).min()
    }
  }

  /// Runs a switch. An excluded database that the former version has left with a journal keeps only its new name.
  func handingOverDatabases(
    in deployment: Deployment, _ body: () async throws -> DeploymentMachine.Event
  ) async throws -> DeploymentMachine.Event {
    let movesJournal = deployment.incoming?.databases.movesJournal ?? false
    guard goesBack || movesJournal, let failed = await FileThreads.run({ deployment.current }) else {
      return try await body()
    }
    let files = await FileThreads.run { try? FilesInUse(in: deployment.path(of: failed), local) }
    let event = try await body()
    if case .switched(let tree) = event, tree != failed.description {
      try? await FileThreads.run {
        try files?.removeSecondNames(
          from: deployment.path(of: failed), beside: Deployment.currentPath(in: path))
      }
    }
    return event
  }

  /// Switches to a kept tree if it is still intact, or `allowsEdits`.
  /// - Parameter target: names the version, whose number may be new.
  func switchToKept(_ tree: TreeName, as target: TreeSeal, allowsEdits: Bool, in deployment: Deployment)
    async throws -> DeploymentMachine.Event
  {
    guard let (inspection, stored) = await inspect(tree, in: deployment) else {
      throw held("\(tree) is gone")
    }
    var entries = inspection.intact
    if let edits = inspection.edits {
      guard allowsEdits, let stored else { return .treeEdited(edits) }
      // The new seal must still show the edits.
      entries = try await FileThreads.run {
        stored.entries(in: try RootedDirectory(opening: TreeLocation(directory: inspection.path))).entries
      }
    }
    let seal = target.listing(entries)
    try await switchInPlace(to: tree, seal, in: deployment)
    await FileThreads.run { _ = seal.save(for: tree, at: path) }
    return .switched(to: tree.description)
  }

  /// See `InPlaceSwitch`.
  func switchInPlace(to tree: TreeName, _ seal: TreeSeal?, in deployment: Deployment) async throws {
    try await checkFilesInUse(warns: false, unlinkingFromNextOf: deployment)
    try await FileThreads.run {
      try checkSharedLinks(in: deployment)
      try? deployment.discardNext()
      try InPlaceSwitch(deployment: deployment, local: local, warn: observer.warn).linkShared(into: tree)
    }
    // The tree may have files of its own, which nothing tells from the output of a check.
    var unchecked = self
    unchecked.hasCheck = false
    let files = try await checkLiveFiles(for: deployment.incoming, before: deployment.path(of: tree))
    try await unchecked.handOver(files, to: tree, in: deployment) {
      deployment.setPrevious(previousAfterSwitch, warn: observer.warn)
      try InPlaceSwitch(deployment: deployment, local: local, warn: observer.warn).run(to: tree, seal)
    }
  }

  func resumeSwitch(in deployment: Deployment) async {
    await FileThreads.run {
      InPlaceSwitch(deployment: deployment, local: local, warn: observer.warn).resume()
      takeBackFiles(in: deployment)
    }
  }
}
