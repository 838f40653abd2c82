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

  /// Why the machine has to leave the candidate without a turn. The driver then starts a round.
  package var trialFailure: String? {
    guard isOnTrial, !isRunning(turns.channel?.named), mayLeaveAtOnce else { return nil }
    return healthFailure
  }

  /// Only a machine in its own bake leaves at once. Otherwise one outage of a database would restart all earlier batches together.
  private var mayLeaveAtOnce: Bool {
    if isInHalt { return false }
    if turns.hasOutwaitedServer { return true }
    guard let channel = turns.channel else { return false }
    guard let rollout = channel.rollout else { return true }
    guard isRunning(rollout.candidate) else { return false }
    return rollout.admits(turns.place) && health?.hasFinishedBake(of: rollout.bake) == false
  }

  /// When the health check began to fail, if that is long enough ago to be reported.
  package var checkFailureStart: Duration? { outage.notice?.since }

  /// Whether the running `exec` waits for the health check of a version that the channel has withdrawn.
  package func awaitsHealthInVain(whileChannelNames named: Content?) -> Bool {
    guard round.awaitsHealth, !isOnTrial, let named, let running = site.current?.offer.content else {
      return false
    }
    return named.version < running.version && !isRunning(named)
  }

  /// Takes the result of `nextProbe`.
  /// - Parameters:
  ///   - failure: `nil` if the check has succeeded, or there is no command.
  ///   - hasServer: whether the group has acknowledged the latest report, so that it can give the machine a turn.
  package mutating func probed(
    _ probe: ServiceHealth.Probe, failure: ServiceHealth.CheckFailure?, hasServer: Bool, now: Duration
  ) {
    guard health?.concerns(probe) == true else { return }
    health?.note(probe, failure: failure?.reason, now: now)
    if let failure {
      outage.note(failure, began: probe.time, now: now)
    } else {
      outage = ServiceOutage()
    }
    noteHealthOfGoodTree()
    turns.hasOutwaitedServer = !hasServer && outage.checkFailureTime >= settings.startTimeout
  }

  /// Takes a failed check of a service that `exec` is starting.
  package mutating func startCheckFailed(
    _ failure: ServiceHealth.CheckFailure, began: Duration, now: Duration
  ) {
    round.awaitsHealth = true
    outage.note(failure, began: began, now: now)
  }

  var isServing: Bool { site.current != nil && !needsExec && trialFailure == nil }

  /// Starts or ends the checks when the live tree has changed.
  /// - Parameter hasExecuted: whether `exec`, which includes the first check, has just ended.
  mutating func trackHealth(hasExecuted: Bool, _ now: Duration) {
    guard let tree = site.current?.name, !needsExec else { return health = nil }
    guard health?.tree != tree else { return }
    let hasPassed = hasExecuted || !settings.hasHealth
    if hasPassed { outage = ServiceOutage() }
    health = ServiceHealth(of: tree, hasPassed: hasPassed, startTimeout: settings.startTimeout, now: now)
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
