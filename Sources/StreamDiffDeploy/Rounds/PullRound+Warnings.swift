import StreamDiffCore

/// Looks for local files that are at risk, and keeps the warnings of the machine's report up to date.
extension PullRound {
  /// A follower checks in each round, because the files that a pattern was meant for may appear later. A rollback always passes.
  func checkPatterns() async throws {
    guard !machine.isReturning else { return }
    try await trees.checkPatterns()
  }

  /// A follower may not reach its first pruning for a long time, for example after a failed version.
  func surveyAtStart() async {
    guard machine.settings.follows, machine.warnings.found == nil else { return }
    note(await trees.survey.run())
    await surveySpace()
  }

  /// A publisher stops waiting at the first report of the new version, which comes before the pruning.
  func surveyAfterSwitch() async {
    guard machine.settings.follows, let formerTree else { return }
    note(await trees.survey.run(only: machine.warnings.found == [] ? formerTree : nil))
  }

  func surveyAfterPruning(_ trees: TreeSwitcher) async {
    // Without a command, the survey after the switch has only just ended.
    let isFormerClean = machine.settings.follows && !machine.settings.hasExec && machine.warnings.found == []
    note(await trees.survey.run(except: isFormerClean ? formerTree : nil))
    await surveySpace()
  }

  private func surveySpace() async {
    let low = await trees.survey.lowSpace()
    if let low, low != machine.warnings.lowSpace { driver.observer.warn(low.text(on: "this machine")) }
    driver.note(.warning(.lowSpace(low)))
  }

  /// Creates the directories that the version has at shared paths, and reports the files there. A failure is only a warning.
  /// - Parameter isNew: whether the tree or its version is new. Otherwise only a follower's first round has to look.
  func provideShared(_ trees: TreeSwitcher, from reader: VersionReader, isNew: Bool) async {
    guard !trees.local.shared.isEmpty, isNew || machine.settings.follows && !machine.warnings.knowsHiddenFiles
    else {
      return
    }
    do {
      // A tree with the version's own root lacks nothing, which spares most machines every request.
      let hidden =
        reader.content?.root == pulled?.deployedRoot
        ? HiddenEntries()
        : try await HiddenEntries(at: trees.local.shared, in: reader.keyspace, of: reader.client)
      if let failure = await FileThreads.run({ hidden.createDirectories(in: trees.path) }) {
        driver.observer.warn("warning: cannot create a directory of the version in a shared path: \(failure)")
      }
      let before = machine.warnings.hiddenFiles
      driver.note(
        .warning(.hidden(hidden.files, fingerprint: hidden.fingerprint, root: reader.content?.root)))
      if let warning = machine.warnings.hiddenFiles, warning != before {
        driver.observer.warn(warning.text(on: "this machine"))
      }
    } catch {
      guard !Task.isCancelled else { return }
      driver.observer.warn(
        "warning: cannot list what the version has at the shared paths: \(ClientFailure(error).detail)")
    }
  }

  func note(_ found: [MachineWarning]) {
    // A survey that was cancelled is incomplete.
    guard !Task.isCancelled else { return }
    let known = machine.warnings.found ?? []
    for warning in found where !known.contains(warning) {
      driver.observer.warn(warning.text(on: "this machine"))
    }
    driver.note(.warning(.survey(found)))
  }
}
