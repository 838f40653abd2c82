import StreamDiffCore

/// What a rollout in batches asks of a machine at one moment. The machine builds and checks at once, and switches in its turn.
///
/// It goes back from a candidate that becomes unhealthy. Any other tree is only reported, because an outage of a database must
/// not revert a fleet. This type reads the parts of a `DeploymentMachine`, and changes none.
///
/// A machine learns of its turn from its watch, and confirms it with a linearizable read, so without a quorum it stays
/// where it is. It needs no turn to leave a candidate that has failed to start or to bake. Nor does it need one for the
/// channel's version if it is new or outdated, or if its service is already down.
package struct TurnRules: Sendable {
  let turns: RolloutTurns
  let live: LiveTree
  let target: RoundTarget
  let retries: RetrySchedule
  let source: SourceGuard
  let action: DeploymentAction

  private var settings: DeploymentSettings { live.settings }
  private var named: ReleasedContent? { turns.channel?.named }
  private var goal: ReleasedContent? { turns.channel?.goal }

  /// The channel's version, unless its number comes from another history than that of the live tree or the good one.
  var comparableVersion: ReleasedContent? {
    let hasOtherHistory = target.isRenumbered || live.isHolding || source.isOfFormerHistory(live.activated)
    return hasOtherHistory ? nil : named
  }

  // MARK: What to deploy

  /// A new or outdated machine takes the channel's version first, because that is proven, and may be a hotfix.
  var wantedCandidate: ReleasedContent? {
    guard let rollout = turns.rollout, let candidate = rollout.candidate else { return nil }
    let hasTried = [candidate, named].contains { live.isRunning($0) || reasonOfFailure(at: $0) != nil }
    if turns.hasJoined || hasTried || live.isHolding { return candidate }
    guard let running = live.content else { return nil }
    let isOutdated = source.isOfFormerHistory(live.current) || running.version < named?.version ?? 0
    let wouldWaitForSpread = settings.switchDelay > .zero && !live.isOnTrial && isOutdated
    return rollout.followsHalt || wouldWaitForSpread ? candidate : nil
  }

  /// Whether `resolve` has to offer the channel's last good version in place of its target, and then call `offeredSubstitute`.
  /// That holds if the target has failed here, and has left the machine on a withdrawn version.
  package var wantsSubstitute: Bool {
    guard settings.recovery == .goodTreeOrVersion, turns.rollout == nil, let wanted = target.content,
      live.owesRollback, !live.isRunning(wanted)
    else { return false }
    let hasFailedCheck =
      [.check, .migrate].contains(retries.failure?.stage) && retries.failure?.content == wanted
    return hasFailedCheck || live.rejection?.content == wanted || live.failures.rejection(of: wanted) != nil
  }

  /// Whether `fallBack` takes the last good version only if the live one has failed on most other machines too. Otherwise the
  /// fault is more likely this machine's own. That does not matter to one that would have gone back to its good tree.
  package var fallbackNeedsMajority: Bool { !live.shunsGoodTree(channel: comparableVersion) }

  /// Whether another round must follow the finished one at once. A round takes a retry only when it begins, so a later
  /// request needs a round of its own.
  package var needsAnotherRound: Bool {
    let runsSubstitute = target.substituted != nil && live.isRunning(target.content)
    return retries.isRequested || needsRoundForRollout || runsSubstitute
  }

  /// Whether the rollout needs another round at once, as after one that has dealt with the channel's version.
  private var needsRoundForRollout: Bool {
    guard target.offer != nil else { return false }
    if owesReturn, retries.obstacle == nil, !isHeldByHalt { return true }
    guard turns.rollout != nil else { return false }
    return trialFailure != nil || !turns.hasJoined && wantedCandidate != nil
  }

  // MARK: When to switch

  /// Whether the round's target has to wait. A machine that serves nothing takes the channel's version at once.
  package var awaitsTurn: Bool {
    guard let rollout = turns.rollout, let content = target.content, !live.isRunning(content) else {
      return false
    }
    if rollout.phase == .advancing { return content == rollout.candidate && !hasTurn }
    if needsTurnToMigrate { return !hasTurn }
    if live.service.outage.isAlreadyDown(in: rollout.phaseStart), !rollout.isHalted { return false }
    return isServing && !hasTurn
  }

  /// Migrations must not overlap, so even a machine whose service is down takes its turn in the rollout of a fix.
  private var needsTurnToMigrate: Bool {
    turns.rollout?.isDropped == false && live.current != nil && target.needsMigration(from: live)
  }

  /// Whether the running command keeps the machine from using its turn for the candidate.
  package var isMissingTurn: Bool {
    guard let candidate = turns.rollout?.candidate, hasTurn else { return false }
    return action == .exec ? !live.isRunning(candidate) : target.content != candidate
  }

  /// The leader does not count a failed machine into any batch.
  private var hasTurn: Bool {
    guard turns.rollout?.admits(turns.place) == true else { return false }
    return owesReturn || reasonOfFailure(at: goal) == nil
  }

  /// A halt may last for days, so the machine does not wait with the lock on DEST.
  var isHeldByHalt: Bool { isInHalt && awaitsTurn }

  /// Until a new process has heard from its server, the saved state counts.
  var isInHalt: Bool {
    guard let channel = turns.channel else { return live.failures.hasSeenHalt }
    return channel.rollout?.isHalted == true
  }

  /// Whether a finished tree has lost its purpose, because a rollout has begun, halted or ended.
  var yieldsToRollout: Bool {
    if case .build = action { return false }
    if target.isCandidate {
      return awaitsTurn && (retries.isRequested || trialFailure != nil || isHeldByHalt)
    }
    if wantedCandidate != nil || isHeldByHalt || awaitsTurn && retries.isRequested { return true }
    // Without a server, only the good tree is within reach.
    if turns.hasAwaitedTurn, trialFailure != nil { return true }
    let isPaced = turns.hasAwaitedTurn || awaitsTurn
    return isPaced && named != target.content
  }

  /// Completes "… is not deployed, because" for `giveWay`.
  package var reasonToGiveWay: String {
    yieldsToRollout ? "the channel's rollout has changed" : "a newer version takes its place"
  }

  // MARK: The trial

  var isServing: Bool { live.current != nil && !live.needsExec && trialFailure == nil }

  /// The driver runs the health check at this time, beside any round, and passes the result to `probed`.
  package var nextProbe: ServiceHealth.Probe? {
    guard let health = live.service.health, let tree = live.current, trialFailure == nil else { return nil }
    let bake = live.isRunning(turns.rollout?.candidate) ? turns.rollout?.bake : nil
    return health.nextCheck(bake: bake ?? .zero, repeats: settings.hasHealth).map {
      .init(tree: tree, time: $0)
    }
  }

  /// Why the machine has to leave the candidate without a turn. The driver then starts a round.
  package var trialFailure: String? {
    guard live.isOnTrial, !live.isRunning(named), mayLeaveAtOnce else { return nil }
    return live.service.failure
  }

  /// Only a machine in its own bake leaves at once. Otherwise one outage of a database would restart all earlier batches together.
  private var mayLeaveAtOnce: Bool {
    if isInHalt { return false }
    if turns.hasOutwaitedServer { return true }
    guard let channel = turns.channel else { return false }
    guard let rollout = channel.rollout else { return true }
    guard live.isRunning(rollout.candidate) else { return false }
    return rollout.admits(turns.place) && live.service.health?.hasFinishedBake(of: rollout.bake) == false
  }

  /// Whether the trial is over, because the channel names the live tree's version by now, or `keepsHeldTree` holds.
  var hasPassedTrial: Bool {
    let approved = target.isCandidate ? named : target.content
    return keepsHeldTree || live.isOnTrial && !live.needsExec && live.isRunning(approved)
  }

  /// Whether the machine is about to leave a lost group's candidate for a new one. It must be able to return to what it runs.
  private var keepsHeldTree: Bool {
    guard source.finding == .candidateOnly, live.isOnTrial, !live.triesCandidateInHold else { return false }
    return !live.needsExec && live.service.failure == nil && !live.isRunning(target.content)
  }

  package var runsDroppedCandidate: Bool {
    live.isOnTrial && turns.channel != nil && !live.isRunning(named) && !live.isRunning(goal)
  }

  /// Whether the candidate was dropped, and the machine refuses the channel's version, or that has failed too. The machine
  /// neither keeps the candidate nor starts that version, but returns to its good tree, in its turn.
  var owesReturn: Bool {
    guard live.isOnTrial, isServing, live.hasOtherGoodTree(channel: comparableVersion),
      turns.abandonedTree != live.current?.name
    else { return false }
    guard let named, goal == named, !live.isRunning(named) else { return false }
    if live.isHolding { return live.triesCandidateInHold }
    return live.failures.rejection(of: named) != nil || retries.failure?.content == named
  }

  // MARK: The report

  var report: TurnReport? {
    guard let rollout = turns.rollout else { return idleReport }
    var report = TurnReport(place: turns.place)
    report.phaseStart = rollout.phaseStart
    report.isAlreadyDown = turns.wasDownAtStart || live.service.outage.isAlreadyDown(in: rollout.phaseStart)
    if needsTurnToMigrate { report.isAlreadyDown = false }
    report.hasStarted = turns.hasStartedGoal
    if !owesReturn, let reason = reasonOfFailure(at: goal) {
      guard !retries.isRequested else { return report }
      report.standing = .failed
      report.reason = MachineReport.fit(reason.utf8, into: RolloutLimits.messageBytes)
    } else {
      report.standing = standing(in: rollout)
    }
    return report
  }

  /// `nil` if the machine takes no turns. One that holds goes first, like an unhealthy one.
  var idleReport: TurnReport? {
    let isHealthy =
      live.service.failure == nil && live.liveExec?.failure == nil && live.service.checkFailureStart == nil
    return settings.turnName.map { TurnReport(of: $0, isHealthy: isHealthy && !live.isHolding) }
  }

  private func standing(in rollout: BatchRollout) -> TurnReport.Standing {
    let isAdvancing = rollout.phase == .advancing
    if live.isRunning(goal), action != .switchTree {
      if live.needsExec { return .switching }
      return isAdvancing && live.service.health?.hasBaked(for: rollout.bake) != true ? .baking : .done
    }
    if isAdvancing, target.content != goal { return .preparing }
    switch action {
    case .migrate, .switchTree: return .switching
    case _ where !isAdvancing && live.current != nil && !isServing && !needsTurnToMigrate: return .switching
    case .awaitTurn, .confirm, .confirmAgain: return .ready
    default: return .preparing
    }
  }

  func reasonOfFailure(at content: ReleasedContent?) -> String? {
    if let rejection = live.rejection, rejection.content.hasSameRoot(as: content) {
      return settings.execProblem(rejection.reason)
    }
    if live.isRunning(content) {
      if let reason = live.liveExec?.failure { return settings.execProblem(reason) }
      if let reason = live.service.failure, content == turns.rollout?.candidate { return reason }
    }
    // A candidate may have the content of the version that the machine holds back.
    let isChosenAgain =
      live.isHolding && content == turns.rollout?.candidate && retries.obstacle?.content != content
    let reported = [isChosenAgain ? nil : retries.obstacle, retries.postponed, retries.failure].compactMap(
      \.self)
    return reported.first { $0.content?.hasSameRoot(as: content) == true }?.message
  }
}
