/// The health of the live tree, and the trial of a rollout's candidate.
///
/// A machine goes back from a candidate that becomes unhealthy. Any other tree is only reported, because an outage of a
/// database must not revert a fleet.
extension DeploymentMachine {
  /// The driver runs the health check at this time, beside any round, and passes the result to `probed`.
  package var nextProbe: ServiceHealth.Probe? {
    guard let health, let tree = site.current, trialFailure == nil else { return nil }
    let bake = isRunning(turns.rollout?.candidate) ? turns.rollout?.bake : nil
    return health.nextCheck(bake: bake ?? .zero, repeats: settings.hasHealth).map {
      .init(tree: tree, time: $0)
    }
  }

  /// Why the live tree counts as unhealthy.
  package var healthFailure: String? { health?.failure }

  /// Whether the live tree is a candidate's, so that a successful `exec` must not activate it.
  package var isOnTrial: Bool { site.current != nil && site.record.trial?.tree == site.current?.name }

  /// Why the machine has to leave the candidate. The driver then starts a round.
  package var trialFailure: String? {
    guard isOnTrial, !isRunning(turns.channel?.named) else { return nil }
    return healthFailure
  }

  /// - Parameter failure: `nil` if the check has succeeded, or there is no command.
  package mutating func probed(_ probe: ServiceHealth.Probe, failure: String?, now: Duration) {
    health?.note(probe, failure: failure, now: now)
  }

  var isServing: Bool { site.current != nil && !needsExec && trialFailure == nil }

  /// Starts or ends the checks when the live tree has changed.
  /// - Parameter hasExecuted: whether `exec`, which includes the first check, has just ended.
  mutating func trackHealth(hasExecuted: Bool, _ now: Duration) {
    guard let tree = site.current?.name, !needsExec else { return health = nil }
    guard health?.tree != tree else { return }
    health = ServiceHealth(of: tree, hasPassed: hasExecuted || !settings.hasHealth, now: now)
  }

  /// Starts or ends the trial when a round has accepted the current tree.
  /// - Parameter good: the last tree that was current without being on trial.
  mutating func updateTrial(of tree: String, replacing good: Tree?) {
    if action == .switchTree { site.record.trial = nil }
    if needsExec {
      site.record.trial = round.isCandidate ? TrialRecord(tree: tree) : nil
    } else if !settings.hasExec, action == .switchTree, round.isCandidate, let good {
      site.record.trial = TrialRecord(tree: tree, former: good.name)
      site.activated = good
    }
  }

  /// Treats an unhealthy candidate as one whose `--exec` has failed.
  mutating func failTrial(_ now: Duration) -> Action? {
    guard let reason = trialFailure else { return nil }
    site.record.trial?.hasStarted = false
    return execFailed(reason, mayGoBack: true, now)
  }

  /// Ends the trial first if the channel names the live tree's version by now.
  mutating func approving(before planned: Action) -> Action {
    let named = round.isCandidate ? turns.channel?.named : round.target?.content
    guard isOnTrial, !needsExec, isRunning(named) else { return planned }
    guard settings.hasExec else {
      site.record.trial = nil
      return planned
    }
    round.afterApproval = planned
    return .approve
  }

  /// After a failure, the next round tries again.
  mutating func approved(_ event: Event) -> Action {
    if case .done = event {
      site.activated = site.current
      site.record.trial = nil
      site.record.attempts.displacedTree = nil
    }
    guard let next = round.afterApproval.take() else { preconditionFailure("nothing follows the approval") }
    return next
  }
}
