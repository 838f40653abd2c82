/// The tree from which a web server may still serve the assets of pages that are open in browsers.
extension DeploymentMachine {
  /// The tree that `DEST/.streamdiff-previous` must name from the switch that `action` asks for; `nil` to remove that link.
  ///
  /// It is the live tree, unless its version has failed or is withdrawn.
  package var previousTreeAfterSwitch: String? {
    guard action == .switchTree, let live = site.current, let target = round.target?.content else {
      return nil
    }
    // A repair replaces an edited tree.
    if isRunning(target) { return nil }
    if needsExec || isRunning(site.record.rejection?.content) { return nil }
    if healthFailure != nil || checkFailureStart != nil { return nil }
    // A candidate that the channel names is no longer on trial.
    if isOnTrial { return nil }
    // A revert gives earlier content a new number.
    let earliestVersion = min(round.isRenumbered ? .max : target.version, round.keptVersion ?? .max)
    if earliestVersion < live.offer.content.version { return nil }
    return live.name
  }
}
