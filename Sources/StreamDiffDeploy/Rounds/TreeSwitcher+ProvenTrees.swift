import StreamDiffCore

/// A kept tree that is ready to become the current one again.
struct ProvenTree: Sendable {
  let proof: TreeProof
  /// Those that it has got before `--check`.
  let excludedFiles: ExcludedFiles?
}

/// The usual way of a rollback: it switches to the kept tree itself. In any doubt, the caller builds a new tree from that one.
extension TreeSwitcher {
  /// A proof that is older at the switch is followed by an inspection, as a new tree always is.
  private static let proofLifetime: Duration = .seconds(1)

  func prove(_ name: TreeName, in deployment: Deployment) async -> TreeProof.Finding {
    // Removing the next tree changes the stamps of the files that it shares.
    let isReady = await FileThreads.run {
      guard let current = deployment.current, current != name, (try? deployment.discardNext()) != nil else {
        return false
      }
      deployment.saveCache()
      return true
    }
    guard isReady else { return .doubtful }
    return await TreeProof.find(for: name, in: deployment, local, readsEverything: readsEverything)
  }

  /// Gives the tree the application's paths as a new one would have them. Call `checkFilesInUse` first.
  /// - Returns: `nil` if that fails.
  func furnish(_ proof: TreeProof, in deployment: Deployment) async -> ProvenTree? {
    try? await FileThreads.run {
      try proof.removeStalePaths(in: deployment, isForCheck: hasCheck, local)
      let files = try InPlaceSwitch(deployment: deployment, local: local, warn: observer.warn).furnish(
        proof.name)
      return ProvenTree(proof: proof, excludedFiles: files)
    }
  }

  /// - Parameter target: names the version, whose number may be new.
  func switchTo(_ tree: ProvenTree, as target: TreeSeal, in deployment: Deployment) async throws
    -> DeploymentMachine.Event
  {
    let name = tree.proof.name
    try await checkFilesInUse(warns: true, for: deployment.incoming)
    try await linkExcludedFiles(since: tree.excludedFiles, into: name, in: deployment)
    async let listing = checkLiveFiles(for: deployment.incoming, before: deployment.path(of: name))
    if hasCheck || .now - tree.proof.time > Self.proofLifetime {
      let seal = tree.proof.listing(as: target)
      guard let found = await TreeInspection.reading(deployment.path(of: name), named: name, seal, local)
      else {
        throw held("someone has removed \(name)")
      }
      if let edits = found.edits { return .treeEdited(edits) }
    }
    let files = try await listing
    let (proof, changed) = try await FileThreads.run {
      try checkSharedLinks(in: deployment)
      var proof = tree.proof
      let changed = try proof.renewTimes(in: deployment)
      return (proof, changed)
    }
    if let changed { return .treeEdited(TreeEdits([changed])) }
    let (former, seal, scope) = await FileThreads.run {
      let seal = proof.listing(as: target)
      seal.save(for: name, at: path)
      return (deployment.current, seal, deployment.syncScope(of: proof, isChecked: hasCheck, local))
    }
    try await handOver(files, to: name, in: deployment) {
      deployment.setPrevious(previousAfterSwitch, warn: observer.warn)
      deployment.noteReuse(of: name)
      try deployment.makeCurrent(name, seal, syncing: scope)
    }
    await FileThreads.run {
      proof.updateCaches(leaving: former, completeRoot: target.offer.content.root, in: deployment, local)
    }
    return .switched(to: name.description)
  }
}
