import StreamDiffCore

/// Looks for local files that are at risk, and keeps the warnings of the machine's report up to date.
extension PullRound {
  /// A follower checks in each round, because the files that a pattern was meant for may appear later. A rollback always passes.
  func checkPatterns() async throws {
    guard !machine.isReturning else { return }
    try await trees.checkPatterns()
  }

  /// Fills the report of a follower, whose first switch may be far off.
  func surveyAtStart() async {
    guard machine.settings.follows, !machine.warnings.knowsApplicationFiles else { return }
    let files = try? await trees.liveFiles(before: nil)
    driver.note(finding: .carried(TopMostPaths.of(files?.added ?? []), leaving: []))
    await surveyDatabases()
  }

  /// A publisher stops waiting at the first report of the new version, so this runs after the switch, and again after the pruning.
  func surveyDatabases() async {
    let found = await FileThreads.run {
      try? FilesInUse(in: Deployment.basePath(in: trees.path), trees.local).databases
    }
    driver.note(finding: .excludedDatabases(found ?? []))
  }

  /// Lists what the version has at shared paths.
  /// - Parameter isNew: whether the tree or its version is new. Otherwise only a follower's first round has to look.
  /// - Returns: `nil` if there is no need to.
  func hiddenEntries(_ trees: TreeSwitcher, from reader: VersionReader, isNew: Bool) async throws
    -> HiddenEntries?
  {
    guard !trees.local.shared.isEmpty, isNew || machine.settings.follows && !machine.warnings.knowsHiddenFiles
    else {
      return nil
    }
    // A tree with the version's own root lacks nothing, which spares most machines every request.
    guard reader.content?.root != pulled?.deployedRoot else { return HiddenEntries() }
    do {
      return try await HiddenEntries(at: trees.local.shared, in: reader.keyspace, of: reader.client)
    } catch
      where trees.isReturn && !Task.isCancelled
    {
      driver.observer.warn(
        "warning: cannot list what the version has at the shared paths: \(ClientFailure(error).detail)")
      return nil
    }
  }

  /// Creates the hidden directories, and reports the hidden files. A failure is only a warning.
  func provide(_ hidden: HiddenEntries) async {
    if let failure = await FileThreads.run({ hidden.createDirectories(in: trees.path) }) {
      driver.observer.warn("warning: cannot create a directory of the version in a shared path: \(failure)")
    }
    driver.note(finding: .hidden(hidden.files, fingerprint: hidden.fingerprint, root: reader?.content?.root))
  }
}

extension DeploymentDriver {
  /// Also logs each warning that is new.
  func note(finding: DestinationWarnings.Finding) {
    let known = machine.warnings.all
    note(.warning(finding))
    for warning in machine.warnings.all where !known.contains(warning) && warning.kind != .applicationFiles {
      observer.warn(warning.text(on: "this machine"))
    }
  }

  /// Also logs a drift that is new.
  func note(audit: SiteAudit) {
    let known = machine.drift
    note(.audit(audit))
    if let drift = machine.drift, drift != known { observer.warn(drift.message) }
  }
}
