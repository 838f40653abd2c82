import StreamDiffCore

/// Keeps the warnings of the machine's report up to date.
extension PullRound {
  /// A follower may not reach its first pruning for a long time, for example after a failed version.
  func surveyAtStart() async {
    guard machine.settings.follows, machine.warnings.found == nil, let trees = atomic?.trees else { return }
    note(await trees.survey.run())
  }

  /// A publisher stops waiting at the first report of the new version, which comes before the pruning.
  func surveyAfterSwitch() async {
    guard machine.settings.follows, let trees = atomic?.trees, let formerTree else { return }
    note(await trees.survey.run(only: machine.warnings.found == [] ? formerTree : nil))
  }

  func surveyAfterPruning(_ trees: TreeSwitcher) async {
    // Without a command, the survey after the switch has only just ended.
    let isFormerClean = machine.settings.follows && !machine.settings.hasExec && machine.warnings.found == []
    note(await trees.survey.run(except: isFormerClean ? formerTree : nil))
  }

  func note(_ found: [MachineWarning]) {
    // A survey that was cancelled is incomplete.
    guard !Task.isCancelled else { return }
    let known = machine.warnings.found ?? []
    // Each switch logs its own warning about a database.
    for warning in found where !known.contains(warning) && warning.kind != .excludedDatabase {
      driver.observer.warn(warning.text(on: "this machine"))
    }
    driver.update { $0.warnings.found = found }
  }
}
