import StreamDiffCore
import StreamDiffTransport

/// Takes one of the ways back to a good version. `DeploymentMachine` chooses which.
struct Rollback {
  /// After a switch, `seal` is that of the new current tree if it has one.
  typealias Outcome = (event: DeploymentMachine.Event, seal: TreeSeal?)

  /// A source that takes longer to find the version counts as not answering.
  private static let sourceTimeout: Duration = .seconds(10)

  private let driver: DeploymentDriver
  private let run: PullRun
  private var trees: TreeSwitcher
  private let deployment: Deployment

  init(_ driver: DeploymentDriver, _ run: PullRun, _ trees: TreeSwitcher, in deployment: Deployment) {
    self.driver = driver
    self.run = run
    self.trees = trees
    self.trees.goesBack = true
    self.trees.arrival = .known
    self.deployment = deployment
  }

  func take(_ way: WayBack) async throws -> Outcome {
    var unchecked = self
    unchecked.trees.hasCheck = false
    var seal: TreeSeal?
    let event = try await trees.handingOverDatabases(in: deployment) {
      let outcome = try await unchecked.attempt(way)
      seal = outcome.seal
      return outcome.event
    }
    return (event, seal)
  }

  private func attempt(_ way: WayBack) async throws -> Outcome {
    guard let good = driver.machine.live.activated, let name = TreeName(good.name.utf8) else {
      return (.treeUnusable, nil)
    }
    let version = good.offer.content.name
    do {
      if way == .fetch { return try await fetch(good.offer, named: name) }
      let finding = way == .link ? await trees.prove(name, in: deployment) : .doubtful
      if case .proven(let proof) = finding, let outcome = try await switchTo(proof) { return outcome }
      guard let (inspection, seal) = await trees.inspect(name, in: deployment), !inspection.files.isEmpty
      else {
        return (.treeUnusable, nil)
      }
      // The inspection misses an edit that has kept size and time.
      let hidden: TreeEdits? = if case .edited(let edits) = finding { edits } else { nil }
      if let edits = inspection.edits ?? hidden, way != .editedTree {
        warn("the good tree of \(version) has changed, so the pull repairs it (\(edits.advice))")
        return (.treeEdited(edits), nil)
      }
      if way == .link, let seal {
        let linked = try await trees.relink(inspection, seal, in: deployment)
        warn("switching back to \(version), \(merit)")
        return try await switchToNext(linked)
      }
      let state =
        inspection.edits.map { "although it has changed (\($0))" } ?? merit
      warn("switching back to the kept tree of \(version), \(state)")
      try await trees.switchInPlace(to: name, seal, in: deployment)
      return (.switched(to: good.name), seal)
    } catch {
      try Task.checkCancellation()
      let attempt =
        switch way {
        case .link: "cannot link a new tree of \(version)"
        case .fetch: "cannot pull \(version) again"
        case .keptTree, .editedTree: "cannot roll back"
        }
      warn("\(attempt): \(ClientFailure(error).detail)")
      throw error
    }
  }

  /// Switches to the channel's last good version, if the source names one.
  /// - Parameter check: runs `--check`, because this machine has never had that version.
  mutating func fallBack(check: (TreeSeal) async throws -> DeploymentMachine.Event) async throws -> Outcome {
    guard var offer = driver.machine.live.current?.offer else { return (.treeUnusable, nil) }
    let failed = offer.content
    let needsMajority = driver.machine.rules.fallbackNeedsMajority
    do {
      let answer = try await withDeadline(.now + Self.sourceTimeout) { [driver] in
        try await driver.source.fallback(
          from: failed, for: driver.reporter?.process, needsMajority: needsMajority)
      }
      guard case let good?? = answer else { return (.treeUnusable, nil) }
      let extent = needsMajority ? "on most machines" : "after a rollback"
      warn(
        "\(failed.name) has failed \(extent), so this one takes the last good version, \(good.name)")
      offer.content = good
      if trees.obeysDeployFile, let reader = try await driver.source.reader(of: good) {
        do { try await driver.readDeployFile(of: good, from: reader) } catch {
          await reader.close()
          throw error
        }
        await reader.close()
        self = Rollback(driver, run, try await driver.trees(for: good), in: deployment)
        try await driver.site.save(driver.machine.site.record, warn: warn)
      }
      let seal = try await pull(offer, repairing: nil)
      let excludedFiles = try await trees.linkExcludedFiles(since: nil, in: deployment)
      guard case .done = try await check(seal) else {
        throw ClientFailure(.failed, "the check has not passed \(good.name)")
      }
      let event = try await trees.handingOverDatabases(in: deployment) {
        try await trees.switchToNext(seal, excludedFiles: excludedFiles, in: deployment)
      }
      guard case .switched(let name) = event else { return (event, nil) }
      return (.fellBack(to: .init(name, offer)), seal)
    } catch {
      try Task.checkCancellation()
      warn("cannot take the last good version: \(ClientFailure(error).detail)")
      throw error
    }
  }

  private func fetch(_ offer: SourceOffer, named name: TreeName) async throws -> Outcome {
    let seal = try await pull(offer, repairing: name)
    warn("switching back to \(offer.content.name), \(merit)")
    return try await switchToNext(seal)
  }

  /// Makes the next tree.
  /// - Parameter name: the tree that had this content, if there was one.
  private func pull(_ offer: SourceOffer, repairing name: TreeName?) async throws -> TreeSeal {
    let source = driver.source
    guard
      let answer = try await withDeadline(
        .now + Self.sourceTimeout, { try await source.reader(of: offer.content) })
    else { throw ClientFailure(.unreachable, "the source does not answer") }
    guard let reader = answer, let content = reader.content,
      offer.content.root != nil || content.root.flatMap({ name?.matches($0) }) == true
    else { throw ClientFailure(.failed, "the source no longer has that version") }
    let pulled: PullResult
    do {
      pulled = try await reader.read { handshake in
        var run = run
        run.handshake = handshake
        return try await TreeBuilder.reading(reader, into: trees, run, driver.observer) {
          try await $0.repair(name, in: deployment)
        }
      }
    } catch {
      await reader.close()
      throw error
    }
    let publisher = try? await reader.client.publisher(of: reader.keyspace, version: content.version)
    await reader.close()
    if let skipped = pulled.skipped.first {
      throw ClientFailure(.failed, "\(printable(skipped.path)): \(skipped.reason)")
    }
    var offer = offer
    offer.content.root = content.root
    let seal = TreeSeal(offer, root: pulled.deployedRoot, isArchive: pulled.isArchive, publisher: publisher)
    return try await trees.completeNext(seal, in: deployment)
  }

  /// - Returns: `nil` if the pull has to link a new tree after all.
  private func switchTo(_ proof: TreeProof) async throws -> Outcome? {
    try await trees.checkFilesInUse(warns: false)
    guard let tree = await trees.furnish(proof, in: deployment) else { return nil }
    let event = try await trees.switchTo(tree, as: proof.seal, in: deployment)
    guard case .switched = event else { return nil }
    warn("switching back to \(proof.seal.offer.content.name), \(merit)")
    return (event, proof.seal)
  }

  private func switchToNext(_ seal: TreeSeal) async throws -> Outcome {
    (try await trees.switchToNext(seal, excludedFiles: nil, in: deployment), seal)
  }

  private var merit: String {
    driver.machine.settings.hasExec
      ? "for which \(driver.machine.settings.name(of: .exec)) has succeeded"
      : "which ran before the dropped candidate"
  }

  private func warn(_ message: String) { driver.observer.warn(message) }
}
