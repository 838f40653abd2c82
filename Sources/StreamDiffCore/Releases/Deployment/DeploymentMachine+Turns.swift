/// What a channel names at one moment, with its rollout in batches.
package struct ChannelView: Hashable, Sendable {
  package let named: MachineReport.Content?
  /// `nil` unless machines have to wait for their turns.
  package let rollout: BatchRollout?

  package init(naming named: MachineReport.Content?, rollout: BatchRollout?) {
    self.named = named
    self.rollout = rollout?.holdsMachines == true ? rollout?.withoutTexts : nil
  }

  /// The version to which the machines switch.
  var goal: MachineReport.Content? { rollout?.candidate ?? named }
}

/// A machine's part in a rollout in batches. It builds and checks at once, and switches in its turn.
extension DeploymentMachine {
  struct Turns {
    var channel: ChannelView?
    /// Chosen at the start of a phase, so that a change of health does not move the machine into another batch.
    var place: UInt64 = 0
    /// Whether a round has begun to deploy the candidate.
    var hasJoined: Bool = false
    /// The tree of a dropped candidate that the machine has tried to leave. It tries once.
    var abandonedTree: String?
    /// Whether the service was already down when the machine started it in this phase.
    var wasDownAtStart: Bool = false
    /// Whether the service has started on the phase's version since the phase began.
    var hasStartedGoal: Bool = false
    /// Whether the health check has failed for the start timeout, and no server is there to give the machine a turn.
    var hasOutwaitedServer: Bool = false

    var rollout: BatchRollout? { channel?.rollout }
  }

  /// Takes the latest that the follower knows of its channel, at any time. A new phase also needs a new round.
  package mutating func observed(channel view: ChannelView) {
    guard let report = idleTurn else { return }
    let former = exchange(&turns.channel, with: view)
    withdrawDroppedCandidate()
    guard let rollout = view.rollout, rollout.phaseStart != former?.rollout?.phaseStart else { return }
    turns.place = report.place
    turns.hasJoined = false
    turns.wasDownAtStart = false
    turns.hasStartedGoal = false
    if rollout.isOperatorsWayBack { outage.noteCommand(starting: rollout.phaseStart) }
    // A publisher who starts another rollout of a failed version wants it tried again.
    let isNewRollout = former != nil && rollout.phaseStart == rollout.id
    if isNewRollout, reasonOfFailure(at: view.goal) != nil { retry() }
  }

  /// Notes that the target which `resolve` has offered is a rollout's candidate.
  package mutating func offeredCandidate() {
    round.isCandidate = true
    turns.hasJoined = round.target?.content == turns.rollout?.candidate
    withdrawDroppedCandidate()
  }

  /// What `resolve` has to offer in place of the channel's version, when it has read this view.
  package func candidate(in view: ChannelView) -> VersionLog.Version? {
    var informed = self
    informed.observed(channel: view)
    guard let wanted = informed.wantedCandidate, let root = wanted.root else { return nil }
    return VersionLog.Version(number: wanted.version, root: root)
  }

  /// A new or outdated machine takes the channel's version first, because that is proven, and may be a hotfix.
  private var wantedCandidate: Content? {
    guard let rollout = turns.rollout, let candidate = rollout.candidate else { return nil }
    let named = turns.channel?.named
    let hasTried = [candidate, named].contains { isRunning($0) || reasonOfFailure(at: $0) != nil }
    if turns.hasJoined || hasTried { return candidate }
    guard let running = site.current?.offer.content else { return nil }
    let wouldWaitForSpread =
      settings.switchDelay > .zero && !isOnTrial && running.version < named?.version ?? 0
    return rollout.followsHalt || wouldWaitForSpread ? candidate : nil
  }

  /// Whether another round must follow the finished one at once. A round takes a retry only when it begins, so a later
  /// request needs a round of its own.
  package var needsAnotherRound: Bool {
    let runsSubstitute = round.substituted != nil && isRunning(round.target?.content)
    return isRetryRequested || needsRoundForRollout || runsSubstitute
  }

  /// Whether the rollout needs another round at once, as after one that has dealt with the channel's version.
  private var needsRoundForRollout: Bool {
    guard round.target != nil else { return false }
    if owesReturn, obstacle == nil, !isHeldByHalt { return true }
    guard turns.rollout != nil else { return false }
    return trialFailure != nil || !turns.hasJoined && wantedCandidate != nil
  }

  /// Whether the round's target has to wait. A machine that serves nothing takes the channel's version at once.
  package var awaitsTurn: Bool {
    guard let rollout = turns.rollout, let target = round.target?.content, !isRunning(target) else {
      return false
    }
    if rollout.phase == .advancing { return target == rollout.candidate && !hasTurn }
    if outage.isAlreadyDown(in: rollout.phaseStart), !rollout.isHalted { return false }
    return isServing && !hasTurn
  }

  mutating func noteServiceStart() {
    let phase = turns.rollout?.phaseStart ?? .zero
    if outage.isAlreadyDown(in: phase) { turns.wasDownAtStart = true }
    outage.noteStart(in: phase)
  }

  /// A service that has recovered on another version than the goal has something to lose by its next switch.
  mutating func noteRecovery() {
    guard turns.wasDownAtStart, let standing = turnReport?.standing else { return }
    if standing == .preparing || standing == .ready { turns.wasDownAtStart = false }
  }

  /// Whether the running command keeps the machine from using its turn for the candidate.
  package var isMissingTurn: Bool {
    guard let candidate = turns.rollout?.candidate, hasTurn else { return false }
    return action == .exec ? !isRunning(candidate) : round.target?.content != candidate
  }

  /// The leader does not count a failed machine into any batch.
  private var hasTurn: Bool {
    guard turns.rollout?.admits(turns.place) == true else { return false }
    return owesReturn || reasonOfFailure(at: turns.channel?.goal) == nil
  }

  /// A halt may last for days, so the machine does not wait with the lock on DEST.
  var isHeldByHalt: Bool { isInHalt && awaitsTurn }

  /// Until a new process has heard from its server, the saved state counts.
  var isInHalt: Bool {
    guard let channel = turns.channel else { return site.record.failures.hasSeenHalt }
    return channel.rollout?.isHalted == true
  }

  /// Whether a finished tree has lost its purpose, because a rollout has begun, halted or ended.
  var yieldsToRollout: Bool {
    if case .build = action { return false }
    if round.isCandidate { return awaitsTurn && (isRetryRequested || trialFailure != nil || isHeldByHalt) }
    if wantedCandidate != nil || isHeldByHalt || awaitsTurn && isRetryRequested { return true }
    // Without a server, only the good tree is within reach.
    if round.hasAwaitedTurn, trialFailure != nil { return true }
    let isPaced = round.hasAwaitedTurn || awaitsTurn
    return isPaced && turns.channel?.named != round.target?.content
  }

  /// Completes "… is not deployed, because" for `giveWay`.
  package var reasonToGiveWay: String {
    yieldsToRollout ? "the channel's rollout has changed" : "a newer version takes its place"
  }

  /// Skips the build when the channel has moved to the candidate that this process has deployed. The whole fleet would otherwise
  /// compare its trees with the server at the same moment.
  mutating func concludeRollout() -> Action? {
    guard turns.rollout == nil, exchange(&turns.hasJoined, with: false) else { return nil }
    guard site.current?.offer.content == round.target?.content, isServing, failure == nil,
      audited.drift == nil
    else {
      return nil
    }
    round.next = .finish(.noTarget(isComplete: true))
    return .prune(previous: nil)
  }

  private mutating func withdrawDroppedCandidate() {
    guard round.isCandidate, let channel = turns.channel else { return }
    if ![channel.named, channel.goal].contains(round.target?.content) { round.isWithdrawn = true }
  }

  // MARK: The report

  var turnReport: TurnReport? {
    guard let rollout = turns.rollout else { return idleTurn }
    var report = TurnReport(place: turns.place)
    report.phaseStart = rollout.phaseStart
    report.isAlreadyDown = turns.wasDownAtStart || outage.isAlreadyDown(in: rollout.phaseStart)
    report.hasStarted = turns.hasStartedGoal
    if !owesReturn, let reason = reasonOfFailure(at: turns.channel?.goal) {
      guard !isRetryRequested else { return report }
      report.standing = .failed
      report.reason = MachineReport.fit(reason.utf8, into: RolloutLimits.messageBytes)
    } else {
      report.standing = standing(in: rollout)
    }
    return report
  }

  private var idleTurn: TurnReport? {
    let isHealthy = healthFailure == nil && liveExec?.failure == nil && checkFailureStart == nil
    return settings.turnName.map { TurnReport(of: $0, isHealthy: isHealthy) }
  }

  private func standing(in rollout: BatchRollout) -> TurnReport.Standing {
    let goal = turns.channel?.goal
    let isAdvancing = rollout.phase == .advancing
    if isRunning(goal), action != .switchTree {
      if needsExec { return .switching }
      return isAdvancing && health?.hasBaked(for: rollout.bake) != true ? .baking : .done
    }
    if isAdvancing, round.target?.content != goal { return .preparing }
    switch action {
    case .switchTree: return .switching
    case _ where !isAdvancing && site.current != nil && !isServing: return .switching
    case .awaitTurn, .confirm, .confirmAgain: return .ready
    default: return .preparing
    }
  }

  private func reasonOfFailure(at content: Content?) -> String? {
    if let rejection, rejection.content.hasSameRoot(as: content) { return execProblem(rejection.reason) }
    if isRunning(content) {
      if let reason = liveExec?.failure { return execProblem(reason) }
      if let healthFailure, content == turns.rollout?.candidate { return healthFailure }
    }
    let reported = [obstacle, round.targetFailure, failure].compactMap(\.self)
    return reported.first { $0.content?.hasSameRoot(as: content) == true }?.message
  }
}
