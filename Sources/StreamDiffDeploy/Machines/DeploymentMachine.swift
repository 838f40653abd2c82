package import StreamDiffCore

/// Decides each step of a deployment. It performs no I/O: the driver saves `site.record`, performs `action`, and passes the
/// result to `step`, until the round finishes. `FollowPolicy` decides when the next round begins.
///
///     resolve ─▶ build ─▶ check ─▶ delay ─▶ confirm ─▶ switchTree ─▶ exec ─▶ prune ─▶ prepare ─▶ finish
///                  └────────┴────────┴─────────┴─▶ discard, giveWay   └─▶ goBack ─▶ exec
///
/// In a rollout in batches, `awaitTurn` takes the place of `delay`. `migrate` follows `confirm`, and is followed by another one.
/// This type orders the steps, and asks its parts:
///
/// | part | decides | owns |
/// |---|---|---|
/// | `SourceGuard` | whether the source may be followed | the followed history, and holds |
/// | `RetrySchedule` | when to try again | the latest failure, and pauses |
/// | `RoundTarget` | whether the target still stands | the offer, and what the source says of it |
/// | `BuildFallback` | what to try when a build fails | the attempts that the round has left |
/// | `SwitchDelay` | how long `--spread` waits | the deadline |
/// | `TurnRules` | what a rollout in batches allows | nothing; it reads `RolloutTurns` and the others |
/// | `Activation` | the steps after the switch | `LiveTree`: the trees, the service and rejections |
///
/// `CopyMachine` needs only the first two. The process may be killed after any action, and a new machine continues from the
/// `SiteState` alone.
package struct DeploymentMachine: PullMachine {
  package typealias Offer = SourceOffer
  package typealias Event = DeploymentEvent
  package typealias Action = DeploymentAction

  package private(set) var action: Action = .finish(.noTarget(isComplete: true))
  package private(set) var retries: RetrySchedule
  package private(set) var activation: Activation
  package private(set) var target: RoundTarget = RoundTarget()
  package private(set) var warnings: DestinationWarnings = DestinationWarnings()
  package private(set) var source: SourceGuard
  private var fallback: BuildFallback = BuildFallback()
  private var delay: SwitchDelay
  private var turns: RolloutTurns = RolloutTurns()
  private var afterApproval: Action?

  package init(_ settings: DeploymentSettings) {
    source = SourceGuard(settings.safeguard, place: settings.link, lossAdvice: settings.lossAdvice)
    retries = RetrySchedule(settings.mode, settings.safeguard)
    delay = SwitchDelay(settings.switchDelay)
    activation = Activation(settings)
  }

  // MARK: Outputs

  package var settings: DeploymentSettings { live.settings }
  package var live: LiveTree { activation.live }
  package var phase: RoundPhase { action.phase }
  package var offer: Offer? { target.offer }
  package var isRetryRequested: Bool { retries.isRequested }
  package var switchTime: Duration? { if case .delay = action { delay.end } else { nil } }
  package var checkFailureStart: Duration? { live.service.checkFailureStart }
  package var drift: MachineReport.Failure? { activation.findings.audited(live).drift }

  package var rules: TurnRules {
    TurnRules(turns: turns, live: live, target: target, retries: retries, source: source, action: action)
  }

  /// Whether the running build or delay has lost its purpose.
  package var isObsolete: Bool { target.isWithdrawn || mustGiveWay }

  package func describe(in report: inout MachineReport) {
    DeploymentReport(activation: activation, rules: rules).describe(in: &report)
    report.warnings = warnings.all
  }

  // MARK: Inputs during an action

  /// Makes the next round try a version that has failed, at an operator's request.
  package mutating func retry() { retries.request() }

  /// Takes the content that a session of `resolve` or `build` has found.
  package mutating func offered(_ offer: Offer) {
    switch action {
    case .resolve, .build: target.offer = offer
    default: break
    }
  }

  /// Takes what `resolve` has found out about the target that it has offered. `RoundTarget` describes the parameters.
  package mutating func offeredTarget(tagState: TagState?, isRenumbered: Bool, isCandidate: Bool) {
    target.tagState = tagState
    target.isRenumbered = isRenumbered
    guard isCandidate else { return }
    target.isCandidate = true
    turns.join(target.content)
    target.withdrawIfDropped(from: turns.channel)
  }

  /// - Parameter content: `nil` if the channel has no good version.
  package mutating func offeredSubstitute(_ content: ReleasedContent?) {
    guard let content, !live.isRunning(content) else { return activation.live.giveUpRollback() }
    target.substitute(content)
  }

  package mutating func observed(_ tag: TagState) { target.observe(tag, live) }

  /// Takes the latest that the follower knows of its channel, at any time. A new phase also needs a new round.
  package mutating func observed(channel view: ChannelView) {
    guard let place = rules.idleReport?.place else { return }
    let isNewRollout = turns.observe(view, newPlace: place, &activation.live.service.outage)
    target.withdrawIfDropped(from: view)
    // A publisher who starts another rollout of a failed version wants it tried again.
    if isNewRollout, rules.reasonOfFailure(at: view.goal) != nil { retry() }
  }

  /// Takes the result of `TurnRules.nextProbe`, in which `failure` is `nil` if the check has succeeded.
  /// - Parameter hasServer: whether the group has acknowledged the latest report, so that it can give the machine a turn.
  package mutating func probed(
    _ probe: ServiceHealth.Probe, failure: ServiceHealth.CheckFailure?, hasServer: Bool, now: Duration
  ) {
    guard activation.live.service.note(probe, failure: failure, now: now) else { return }
    activation.live.noteHealthOfGoodTree()
    turns.hasOutwaitedServer = !hasServer && live.service.outage.checkFailureTime >= settings.startTimeout
  }

  /// Takes a failed check of a service that `exec` is starting.
  package mutating func startCheckFailed(
    _ failure: ServiceHealth.CheckFailure, began: Duration, now: Duration
  ) {
    activation.live.service.noteStartCheck(failure, began: began, now: now)
  }

  /// Takes the commands that the deploy files give to the target and to the live tree.
  package mutating func adopt(_ settings: DeploymentSettings) { activation.live.settings = settings }

  package mutating func note(_ news: DeploymentNews) {
    switch news {
    case .deaths(let failure): retries.failure = failure
    case .audit(let audit): activation.findings.audit = audit
    case .keptTree(let version): target.keptVersion = version
    case .overtaken: target.isOvertaken = true
    case .deployFile(let file, let root): activation.live.keep(file, for: root)
    case .output(let text, let stage, let content):
      // A health check that prints something else each time must not cause a report each time.
      if stage == .health, live.service.failure != nil || retries.failure?.content == content { return }
      activation.findings.note(text, of: stage, at: content)
    case .succession(let known): source.succession = known
    case .warning(let finding): warnings.note(finding)
    }
  }

  /// Notes that the pull is told to stop, so that a running command does not count as a start without a result.
  package mutating func stop() {
    if let command = action.command { activation.live.cancel(command) }
  }

  // MARK: Steps

  package mutating func begin(at site: SiteState, now: Duration) {
    if site.current?.name != live.current?.name { retries.noteOtherTree() }
    source.load(site)
    activation.beginRound(at: site)
    target = RoundTarget()
    fallback = BuildFallback()
    delay.beginRound()
    turns.hasAwaitedTurn = false
    target.isRetried = retries.beginRound()
    if target.isRetried { activation.live.forgetFailures() }
    activation.live.trackHealth(hasExecuted: false, now: now)
    if let reason = rules.trialFailure {
      action = activation.failTrial(reason, channel: channel, &retries, now: now)
    } else {
      action = starting(activation.firstAction(channel: channel), now)
    }
  }

  /// Takes the result of `action`.
  package mutating func step(_ event: Event, now: Duration) {
    if let command = action.command { activation.live.end(command) }
    retries.noteStep()
    if action == .resolve { activation.noteResolve() }
    if action == .exec, case .done = event { turns.noteExecution(on: live) }
    var planned = starting(next(after: event, now), now)
    activation.live.trackHealth(hasExecuted: action == .exec, now: now)
    if planned.command == nil {
      planned = starting(activation.resumingExec(before: planned, &retries, now: now), now)
    }
    action = planned
    if turns.wasDownAtStart { turns.note(rules.report?.standing) }
    guard case .finish(let outcome) = action else { return }
    retries.endRound()
    delay.endRound(outcome, at: target.content)
    if outcome == .pulled { activation.live.noteRun() }
  }

  private var channel: ReleasedContent? { rules.comparableVersion }
  private var mustGiveWay: Bool { delay.isEarly && target.isOvertaken || rules.yieldsToRollout }

  private mutating func next(after event: Event, _ now: Duration) -> Action {
    if let detour = detour(now) { return detour }
    return switch (action, event) {
    case (.approve, _): approved(event)
    case (.build, .overdue), (.check, .overdue):
      activation.postpone(target.content, channel: channel, &retries, now: now)
    case (.prepare, .done): activation.next
    case (.prepare, _): activation.cannotPrepare()
    case (.goBack(let way), .switched(let tree)):
      wentBack(to: live.activated.map { SiteTree(tree, $0.offer) }, by: way)
    case (.goBack(let way), _): activation.tried(way, event, &retries)
    case (.fallBack, .fellBack(let tree)): wentBack(to: tree, by: nil)
    case (.fallBack, _): activation.stayOnFailedTree()
    case (.build, .failed(let cause, let detail, let free))
    where BuildFallback.triesKeptTree(after: cause, isReturning: isReturning):
      fallback.tryKeptTree(after: (cause, detail, free))
    case (.build, .built(isNew: true)), (.reuseKeptTree, .built), (.reuseEditedTree, .built):
      settings.commands.contains(.check) ? .check : waitForSwitch(now)
    case (.build, .unfit(let reason)), (.reuseKeptTree, .unfit(let reason)),
      (.reuseEditedTree, .unfit(let reason)):
      stay(at: .pull, "\(target.content?.name ?? "the version") cannot run here: \(reason)")
    case (.reuseKeptTree, _), (.reuseEditedTree, _), (.freeSpace, _): triedWithoutBuild(event, now)
    case (_, .failed(let cause, let detail, _)): failed(cause, detail, now)
    case (.resolve, .resolved(let hasTarget, let position, let free)):
      approving(before: resolved(hasTarget, position, free: free, now))
    case (.build, .skipped(let message)): .finish(retries.skip(message, of: target.content))
    case (.build, .built): accept(tree: live.current?.name ?? "")
    case (.check, .done): waitForSwitch(now)
    case (.check, .commandFailed(let reason)), (.check, .commandInterrupted(let reason)),
      (.migrate, .commandFailed(let reason)), (.migrate, .commandInterrupted(let reason)):
      commandFailed(action, reason)
    case (.migrate, .done): migrated()
    case (.delay, .done): confirmation
    case (.confirm, .done), (.confirmAgain, .done): switching
    case (.confirm, .unanswered): needsAnswer ? .confirmAgain : switching
    case (.confirmAgain, .unanswered): waitForAnswer()
    case (.discard, .done), (.giveWay, .done): .finish(.withdrawn)
    case (.switchTree, .switched(let tree)): accept(tree: tree)
    case (.switchTree, .treeEdited(let edits)):
      fallback.takeRepair() ?? stay(at: .pull, "the new tree changes before each switch (\(edits.advice))")
    case (.exec, .done): activation.executed(isSubstitute: target.substituted != nil, &retries)
    case (.exec, .commandFailed(let reason)):
      activation.startFailed(reason, channel: channel, &retries, now: now)
    case (.exec, .commandInterrupted(let reason)):
      activation.execFailed(reason, mayGoBack: false, channel: channel, &retries, now: now)
    case (.prune, .done): activation.afterPruning
    default: preconditionFailure("\(event) does not answer \(action)")
    }
  }

  /// What news of the source make of an action before the switch, whatever its result is.
  private mutating func detour(_ now: Duration) -> Action? {
    switch action {
    case .build, .check: return target.isWithdrawn ? .discard : nil
    case .awaitTurn:
      if target.isWithdrawn { return .discard }
      return activation.isLeavingCandidate ? .finish(.withdrawn) : waitForSwitch(now)
    case .delay, .confirm, .confirmAgain:
      if target.isWithdrawn { return .discard }
      if mustGiveWay { return .giveWay }
      if case .delay = action { return nil }
      return rules.awaitsTurn ? waitForSwitch(now) : nil
    default: return nil
    }
  }

  /// Records the start of a command, or fails it if it has too often had no result.
  private mutating func starting(_ next: Action, _ now: Duration) -> Action {
    guard let command = next.command, let content = command == .check ? target.content : live.content else {
      return next
    }
    if command == .exec {
      turns.noteServiceStart(after: live.service.outage)
      activation.noteExecStart(in: turns.phase)
    }
    if activation.live.start(command, for: content, now: now) { return next }
    let reason = "\(AttemptRecord.startLimit) starts had no result: it may crash the pull or the machine"
    if command == .check { return commandFailed(next, reason) }
    return activation.startFailed(reason, channel: channel, &retries, now: now)
  }

  // MARK: Choosing what to do

  private mutating func resolved(
    _ hasTarget: Bool, _ position: SourcePosition?, free: UInt64, _ now: Duration
  )
    -> Action
  {
    let (content, named) = (target.content, turns.channel?.named)
    delay.noteResolve(now: now)
    retries.obstacle = nil
    if let objection = objection(to: position) { return hold(because: objection) }
    activation.live.noteWithdrawal(by: target, channel: named, preserved: source.preserved)
    activation.live.sortRejections(for: target, channel: named)
    activation.live.noteHalt(rules.isInHalt)
    if let rejection = live.rejection, !target.isCandidate || rejection.content != named {
      guard rejection.content != content else { return activation.keepRejecting(rejection, retries) }
      activation.live.supersedeRejection()
    }
    guard hasTarget, !rules.isHeldByHalt else { return .finish(.noTarget(isComplete: !live.owesExec)) }
    if let end = endOfRollout() { return end }
    if let outcome = retries.pause(at: content, free: free, now: now) { return .finish(outcome) }
    // A machine that has just got its consent has no good tree. An `exec` that runs nothing gives it one.
    if !settings.restartsService, live.activated == nil, live.owesExec, live.liveExec == nil, !live.isOnTrial,
      !live.isRunning(content)
    {
      return activation.postpone(content, channel: channel, &retries, now: now)
    }
    if live.needsExec { activation.live.displaceGoodTree() }
    return fallback.start(forbidsLoss: source.forbidsLoss && !live.isRunning(content))
  }

  private mutating func objection(to position: SourcePosition?) -> String? {
    let named = target.isCandidate ? turns.channel?.named : target.content
    let offer = SourceGuard.Offer(
      content: target.content, keepsRunning: live.isRunning(named), isCandidate: target.isCandidate,
      hasTag: settings.source != .newest)
    let objection = source.objection(
      to: position, offer, running: live.current, runsOwnCandidate: live.triesCandidateInHold)
    let isRenumbered = source.finding != .continued || source.isOfFormerHistory(live.current)
    if isRenumbered { target.isRenumbered = true }
    if settings.safeguard == .hold {
      activation.live.noteHold(source.finding.isHolding)
    } else if objection == nil {
      activation.live.noteHold(false)
    }
    return objection
  }

  /// A machine that has tried a candidate during its hold first returns to what it ran.
  private mutating func hold(because objection: String) -> Action {
    if live.isHolding, rules.owesReturn, !target.isCandidate {
      activation.live.noteHalt(rules.isInHalt)
      return rules.isHeldByHalt ? .finish(.noTarget(isComplete: true)) : leaveCandidate()
    }
    retries.obstacle = .init(.held, at: target.content, fitting: objection)
    return .finish(.refused(.refusal, objection))
  }

  private mutating func endOfRollout() -> Action? {
    // If the channel has moved to the candidate, the whole fleet would compare its trees with the server at the same moment.
    if turns.conclude(), live.content == target.content, rules.isServing, retries.failure == nil, drift == nil
    {
      return activation.pruneOnly()
    }
    return rules.owesReturn && !target.isCandidate ? leaveCandidate() : nil
  }

  private mutating func leaveCandidate() -> Action {
    activation.isLeavingCandidate = true
    // After the wait, another round confirms the turn.
    if rules.awaitsTurn { return .awaitTurn }
    turns.abandonedTree = live.current?.name
    return activation.leaveDroppedCandidate()
  }

  /// Ends a trial that has passed first. If the driver fails to record that, the next round tries again.
  private mutating func approving(before planned: Action) -> Action {
    guard rules.hasPassedTrial else { return planned }
    afterApproval = planned
    return settings.hasExec ? .approve : approved(.done)
  }

  private mutating func approved(_ event: Event) -> Action {
    if case .done = event { activation.live.approve() }
    guard let next = afterApproval.take() else { preconditionFailure("nothing follows the approval") }
    return next
  }

  // MARK: The switch

  private mutating func waitForSwitch(_ now: Duration) -> Action {
    if rules.yieldsToRollout { return .giveWay }
    if rules.awaitsTurn {
      turns.hasAwaitedTurn = true
      return .awaitTurn
    }
    guard turns.rollout == nil, target.advances(from: live) else { return confirmation }
    let rest = delay.start(for: target.content, now: now)
    if mustGiveWay { return .giveWay }
    return rest > .zero ? .delay(rest) : confirmation
  }

  private var confirmation: Action { settings.source != .newest || delay.isEarly ? .confirm : switching }
  private var switching: Action { target.needsMigration(from: live) ? .migrate : .switchTree }

  /// The version may have been withdrawn meanwhile.
  private mutating func migrated() -> Action {
    target.hasMigrated = true
    activation.findings.migratedVersion = target.content?.version ?? 0
    return confirmation
  }

  /// A machine that serves a good version loses nothing by waiting, and its target may have been withdrawn.
  private var needsAnswer: Bool {
    target.isCandidate || settings.follows && live.current != nil && !live.needsExec
  }

  /// The next round reuses the tree and the deadline. An outage is no failure of this machine, so the report stays as it is.
  private func waitForAnswer() -> Action {
    let version = target.content?.name ?? "the version"
    return .finish(
      .refused(.switchHeld, "\(settings.link) stays as it is until the source confirms \(version)"))
  }

  /// Notes that the current tree has the target's content.
  private mutating func accept(tree: String) -> Action {
    if action == .switchTree {
      // A kept tree may become a candidate again.
      turns.abandonedTree = nil
      warnings.noteSwitch()
      warnings.editedTree = fallback.keptEdits?.warning
    }
    let next = activation.accept(target, in: tree, isSwitch: action == .switchTree)
    retries.accept(target.content, needsExec: next == .exec)
    delay.cancel()
    source.accept(hasOrigin: target.content?.version != 0)
    return next
  }

  private mutating func wentBack(to tree: SiteTree?, by way: WayBack?) -> Action {
    warnings.noteSwitch()
    if way == .editedTree { warnings.editedTree = activation.goodEdits?.warning }
    retries.failure = nil
    return activation.wentBack(to: tree, by: way)
  }

  // MARK: Failures before the switch

  private mutating func triedWithoutBuild(_ event: Event, _ now: Duration) -> Action {
    if let next = fallback.next(after: action, event, isReturning: isReturning) { return next }
    return .finish(fallback.giveUp(target.offer, &retries, now: now))
  }

  private mutating func failed(_ cause: FailureCause, _ detail: String, _ now: Duration) -> Action {
    guard settings.isUnattended, cause == .massDeletion || cause == .deletionGuard else {
      return .finish(retries.fail(target.content, in: phase, for: cause, detail))
    }
    if cause == .massDeletion { source.holdForDeletions(at: target.content, detail) }
    let text = "\(detail); \(settings.deletionAdvice)"
    return .finish(retries.refuseDeletions(of: target.content, for: cause, text, now: now))
  }

  private mutating func commandFailed(_ command: Action, _ reason: String) -> Action {
    let version = target.content.flatMap { $0.version > 0 ? " for \($0.name)" : nil } ?? ""
    if command == .migrate { return stay(at: .migrate, "migrate failed\(version) (\(reason))") }
    return stay(at: .check, "\(settings.name(of: .check)) failed\(version) (\(reason))")
  }

  private mutating func stay(at stage: MachineReport.Failure.Stage, _ reason: String) -> Action {
    let message = "\(settings.link) stays as it is, because \(reason)"
    return .finish(retries.refuse(target.content, for: .switchHeld, at: stage, message))
  }
}
