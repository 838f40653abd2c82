/// Decides each step of a deployment. It performs no I/O: the driver saves `site.record`, performs `action`, and passes the
/// result to `step`, until the round finishes. `FollowPolicy` decides when the next round begins.
///
///     resolve ─▶ build ─▶ check ─▶ delay ─▶ confirm ─▶ switchTree ─▶ exec ─▶ prune ─▶ prepare ─▶ finish
///                  └────────┴────────┴─────────┴─▶ discard, giveWay   └─▶ goBack ─▶ exec
///
/// In a rollout in batches, `awaitTurn` takes the place of `delay`.
///
/// The process may be killed after any action. A new machine continues from the `Site` alone.
package struct DeploymentMachine: Sendable {
  struct Round {
    var target: Offer?
    var isWithdrawn: Bool = false
    /// Whether the source has gone on to another version.
    var isOvertaken: Bool = false
    var resolveTime: Duration = .zero
    /// Whether the target was chosen before the end of the delay, so that a newer one takes its place.
    var isEarly: Bool = false
    /// The tree that was current before the last switch.
    var previous: String?
    /// What follows the commands and the pruning.
    var next: Action = .resolve
    var position: SourcePosition?
    /// Whether an earlier round has left a destination without trees between two versions.
    var wasWriting: Bool = false
    /// Repairs a tree that was edited before its switch. A round does that once.
    var repair: Action?
    /// The failure of a build for which a kept tree may stand in.
    var buildFailure: (cause: FailureCause, detail: String, freeBytes: UInt64)?
    /// Builds again after `freeSpace`. A round does that once.
    var rebuild: Action?
    /// The version of a kept tree that has the target's content.
    var keptVersion: UInt64?
    /// What was edited in the kept tree that stands in for the target.
    var keptEdits: TreeEdits?
    /// What was edited in the activated tree.
    var goodEdits: TreeEdits?
    /// Set from the start of a requested retry to its first step, before which the driver may begin the round again.
    var isRetry: Bool = false
    /// Whether `--exec` has started since the round asked its source.
    var hasRunExec: Bool = false
    /// Why the target does not switch, while the round attends to the live tree.
    var targetFailure: MachineReport.Failure?
    /// Whether the target was a rollout's candidate when the round resolved it.
    var isCandidate: Bool = false
    var hasAwaitedTurn: Bool = false
    var isLeavingCandidate: Bool = false
    /// Whether the running version has a higher number than the target only because it comes from another history.
    var isRenumbered: Bool = false
    /// How the tag came to its version; `nil` if the follower has watched it get there.
    var tagState: TagState?
    /// The channel's version, if the target is the last good one before it.
    var substituted: Content?
    var afterApproval: Action?
    /// Whether the running `exec` has only a successful health check left to wait for.
    var awaitsHealth: Bool = false
  }

  /// The end of the delay before a switch.
  private struct Deadline {
    /// `nil` after the machine has given up the content for which it waited. The next target inherits the time.
    var content: Content?
    let time: Duration
  }

  package let settings: Settings
  package internal(set) var site: Site = Site()
  package private(set) var action: Action = .finish(.noTarget(isComplete: true))
  /// Why `--exec` first failed in this round, and whether the round has gone back from that tree.
  package internal(set) var execFailure: (reason: String, hasGoneBack: Bool)?
  package var warnings: DestinationWarnings = DestinationWarnings()

  var round: Round = Round()
  /// Why the source cannot be followed at present.
  var obstacle: MachineReport.Failure?
  var failures: FailureMemory = FailureMemory()
  private(set) var checked: Content?
  var isWriting: Bool = false
  /// The edits for which the latest rollback had to pull its version again.
  var repairedEdits: TreeEdits?
  var audit: Audit = .intact(other: nil)
  var turns: Turns = Turns()
  /// `nil` unless the service has started on the current tree.
  var health: ServiceHealth?
  var outage: ServiceOutage = ServiceOutage()
  /// A round that is repeated does not wait again.
  private var deadline: Deadline?
  /// Whether `retry` was called, and no round has begun since.
  package private(set) var isRetryRequested: Bool = false
  /// The last tree that got no spare copy. Later rounds do not try again.
  private var unpreparedTree: String?

  package init(_ settings: Settings) { self.settings = settings }

  package var target: Offer? { round.target }
  package var isWithdrawn: Bool { round.isWithdrawn }
  /// Whether the running build or delay has lost its purpose.
  package var isObsolete: Bool { isWithdrawn || mustGiveWay }

  /// When the delay ends; `nil` unless the machine waits for it.
  package var switchTime: Duration? {
    if case .delay = action { deadline?.time } else { nil }
  }

  /// What the source must continue. Without a tree there is nothing to protect.
  package var followed: (trail: HistoryTrail?, head: String?) {
    guard settings.isUnattended, site.current != nil else { return (nil, nil) }
    return (site.record.trail ?? site.origin, site.record.head)
  }

  /// The repository's head in the record, even if the source need not continue it.
  package var recordedHead: String? { site.record.head }

  /// Whether `resolved` must carry the source's position.
  package var needsPosition: Bool {
    settings.isUnattended || site.record.trail != nil || site.record.head != nil
  }

  // MARK: Inputs

  /// Makes the next round try a version that has failed, at an operator's request.
  package mutating func retry() { isRetryRequested = true }

  /// - Parameter found: `nil` for a pull that writes in place.
  package mutating func begin(at found: Site?, now: Duration) {
    if let found {
      if found.current?.name != site.current?.name {
        failures.forget(\.attempt)
        failures.forget(\.refusal)
        audit = .intact(other: nil)
      }
      site = found
    }
    let isRetry = round.isRetry
    round = Round(previous: site.current?.name, wasWriting: isWriting)
    execFailure = nil
    round.isRetry = exchange(&isRetryRequested, with: false) || isRetry
    if round.isRetry { forgetFailures() }
    if !isOnTrial { site.record.trial = nil }
    trackHealth(hasExecuted: false, now)
    noteHealthOfGoodTree()
    if let wayBack = failTrial(now) { return action = wayBack }
    // Another pull has run the command with success after all.
    if mustGoBack, site.current != nil, !needsExec { site.record.rejection = nil }
    if mustGoBack, shunsGoodTree { site.record.rejection = nil }
    if let good = site.activated?.offer.content {
      site.record.failures.rejections.removeAll { good.hasSameRoot(as: $0.content) }
    }
    // An interrupted rollback needs no server.
    let continuesRollback = rejection != nil && needsExec && failures.latest(\.exec) == nil
    action = starting(mustGoBack ? .goBack(.link) : continuesRollback ? .exec : .resolve, now)
  }

  private mutating func forgetFailures() {
    site.record.rejection = nil
    site.record.attempts.secondChance = nil
    site.record.failures.rejections = []
    failures.allowRetries()
  }

  /// Takes the content that a session of `resolve` or `build` has found.
  package mutating func offered(_ offer: Offer) {
    switch action {
    case .resolve: round.target = offer
    case .build:
      round.target = offer
      if !settings.isAtomic, offer.content.version > 0, !isRunning(offer.content) { isWriting = true }
    default: break
    }
  }

  package mutating func observed(_ tag: TagState) {
    guard settings.isAtomic, let target = round.target?.content else { return }
    if round.isCandidate, tag.named != nil { return }
    // A revert to what the machine runs leaves nothing to deploy.
    let isReverted = isRunning(tag.named) && !isRunning(target)
    if tag.hasWithdrawn(target) || isReverted { round.isWithdrawn = true }
    round.isOvertaken = tag.named?.version != target.version
  }

  /// Notes that a source without a tag has newer content than the round's target.
  package mutating func overtake() { round.isOvertaken = true }

  /// Takes the result of `action`.
  package mutating func step(_ event: Event, now: Duration) {
    if let command = action.command { site.record.attempts.end(command) }
    round.isRetry = false
    round.awaitsHealth = false
    if action == .resolve { round.hasRunExec = false }
    let planned = starting(next(after: event, now), now)
    trackHealth(hasExecuted: action == .exec, now)
    noteHealthOfGoodTree()
    action = planned.command == nil ? starting(resumingExec(before: planned, now), now) : planned
    noteRecovery()
    guard case .finish(let outcome) = action else { return }
    if let targetFailure = round.targetFailure { failure = targetFailure }
    if outcome == .withdrawn {
      deadline?.content = nil
    } else if deadline?.content == nil, outcome != .failed || round.target != nil {
      // Only the direct successor inherits the deadline. Otherwise all machines would switch to a later version at once.
      deadline = round.target.flatMap { target in
        deadline.map { .init(content: target.content, time: $0.time) }
      }
    }
  }

  private mutating func next(after event: Event, _ now: Duration) -> Action {
    switch (action, event) {
    case (.build, _) where isWithdrawn, (.check, _) where isWithdrawn, (.delay, _) where isWithdrawn,
      (.confirm, _) where isWithdrawn, (.confirmAgain, _) where isWithdrawn,
      (.awaitTurn, _) where isWithdrawn:
      .discard
    case (.delay, _) where mustGiveWay, (.confirm, _) where mustGiveWay, (.confirmAgain, _) where mustGiveWay:
      .giveWay
    case (.awaitTurn, _): round.isLeavingCandidate ? .finish(.withdrawn) : delay(now)
    case (.confirm, _) where awaitsTurn, (.confirmAgain, _) where awaitsTurn: delay(now)
    case (.approve, _): approved(event)
    case (.build, .overdue), (.check, .overdue): postponeTarget(now)
    case (.prepare, .done): round.next
    case (.prepare, _): cannotPrepare()
    case (.goBack(let way), _): tried(way, event)
    case (.fallBack, _): triedFallback(event)
    case (.build, .failed(let cause, let detail, let free)) where triesKeptTree(after: cause):
      tryKeptTree(after: cause, detail, freeBytes: free)
    case (.reuseKeptTree, _), (.reuseEditedTree, _), (.freeSpace, _): triedWithoutBuild(event, now)
    case (_, .failed(let cause, let message, _)): failed(cause, message, now)
    case (.resolve, .resolved(let hasTarget, let position, let free)):
      approving(before: resolved(hasTarget, position, free: free, now))
    case (.build, .skipped(let message)): finish(.pulled, at: .pull, message)
    case (.build, .built(isNew: true)) where settings.isAtomic: settings.hasCheck ? .check : delay(now)
    case (.build, .built): accept(tree: site.current?.name ?? "")
    case (.check, .done): delay(now)
    case (.check, .commandFailed(let reason)), (.check, .commandInterrupted(let reason)): checkFailed(reason)
    case (.delay, .done): confirmation
    case (.confirm, .done), (.confirmAgain, .done): .switchTree
    case (.confirm, .unanswered): needsAnswer ? .confirmAgain : .switchTree
    case (.confirmAgain, .unanswered): waitForAnswer()
    case (.discard, .done), (.giveWay, .done): .finish(.withdrawn)
    case (.switchTree, .switched(let tree)): accept(tree: tree)
    case (.switchTree, .treeEdited(let edits)): round.repair.take() ?? keepsBeingEdited(edits)
    case (.exec, .done): executed()
    case (.exec, .commandFailed(let reason)): startFailed(reason, now)
    case (.exec, .commandInterrupted(let reason)): execFailed(reason, mayGoBack: false, now)
    case (.prune, .done): needsSpare ? .prepare : round.next
    default: preconditionFailure("\(event) does not answer \(action)")
    }
  }

  // MARK: Choosing what to do

  private mutating func resolved(
    _ hasTarget: Bool, _ position: SourcePosition?, free: UInt64, _ now: Duration
  ) -> Action {
    let content = round.target?.content
    (obstacle, round.position) = (nil, position)
    round.resolveTime = now
    if settings.isUnattended, let reason = reasonToHold(content) ?? adopt(position, offering: content) {
      let message = "\(reason); \(settings.lossAdvice)"
      obstacle = .init(.held, at: content, fitting: message)
      return .finish(.refused(.refusal, message))
    }
    noteWithdrawal()
    keepChannelRejection()
    site.record.failures.hasSeenHalt = isOnTrial && isInHalt
    if let rejection, !round.isCandidate || rejection.content != turns.channel?.named {
      guard rejection.content != content else { return keepRejecting(rejection) }
      site.record.rejection = nil
      if !owesSecondChance { site.record.attempts.secondChance = nil }
    }
    guard hasTarget, !isHeldByHalt else { return .finish(.noTarget(isComplete: !owesExec)) }
    if let end = concludeRollout() ?? leaveDroppedCandidate() { return end }
    if let shortage = failures[content].shortage, !shortage.isOver(free: free, now: now) {
      return finish(.refused(.diskFull, shortage.message), at: .pull, shortage.message)
    }
    if let refusal = failures[content].refusal, now < refusal.retryTime {
      return finish(.refused(.deletionGuard, refusal.message), at: .held, refusal.message)
    }
    let build = Action.build(
      forbidsLoss: settings.isUnattended && site.record.hold != nil && !isRunning(content))
    round.repair = build
    if settings.setsAside { round.rebuild = build }
    if needsExec { site.record.attempts.displacedTree = site.activated?.name }
    return build
  }

  private func reasonToHold(_ content: Content?) -> String? {
    guard let hold = site.record.hold, site.current != nil, !isRunning(content) else { return nil }
    return hold.content?.hasSameRoot(as: content) == false ? nil : hold.message
  }

  /// Extends the followed history.
  /// - Returns: why the machine must not follow this source.
  private mutating func adopt(_ position: SourcePosition?, offering content: Content?) -> String? {
    if case .server(let server, continues: false) = position, let trail = followed.trail,
      let current = site.current
    {
      let loss =
        "the server does not continue the history that this pull has followed, so \(settings.link) stays as it is"
      // During a rollout the offer is its candidate, and only the channel shows what the server has kept.
      let runsChannel = round.isCandidate && isRunning(turns.channel?.named)
      let hasLostNothing = isRunning(content) || runsChannel
      switch trail.verdict(on: server, offersRunningRoot: hasLostNothing) {
      case .restored:
        let remedy = settings.hasTag ? "publish to the channel, or move its tag," : "publish a version"
        return "\(loss). It was restored: \(remedy) to continue"
      case .unknown:
        return "\(loss). If it was restored from a backup of the followed group, publish a version"
      case .unrelated: return "\(loss). It may belong to another group"
      case .follow:
        if !hasLostNothing, !site.record.preserved.contains(current.name) {
          site.record.preserved.append(current.name)
        }
      }
    }
    if site.current != nil || content != nil { remember(position, after: followed.trail) }
    return nil
  }

  private mutating func remember(_ position: SourcePosition?, after trail: HistoryTrail?) {
    (site.record.trail, site.record.head) = (nil, nil)
    switch position {
    case .server(let server, _): site.record.trail = HistoryTrail(server, after: trail)
    case .repository(let head): site.record.head = head
    case nil: break
    }
  }

  // MARK: Up to the switch

  mutating func delay(_ now: Duration) -> Action {
    if yieldsToRollout { return .giveWay }
    if awaitsTurn {
      round.hasAwaitedTurn = true
      return .awaitTurn
    }
    guard turns.rollout == nil, let running = site.current?.offer.content,
      let content = round.target?.content,
      content.version >= running.version || round.isRenumbered, !isRunning(content)
    else { return confirmation }
    let kept = deadline.flatMap { $0.content ?? content == content ? $0.time : nil }
    let time = kept ?? now + settings.switchDelay
    deadline = Deadline(content: content, time: time)
    round.isEarly = settings.switchDelay > .zero && round.resolveTime < time
    return mustGiveWay ? .giveWay : time > now ? .delay(time - now) : confirmation
  }

  /// A target that was chosen after the deadline stays, so that frequent releases cannot starve the machine.
  private var mustGiveWay: Bool { round.isEarly && round.isOvertaken || yieldsToRollout }

  private var confirmation: Action { settings.hasTag || round.isEarly ? .confirm : .switchTree }

  /// A machine that serves a good version loses nothing by waiting, and its target may have been withdrawn.
  private var needsAnswer: Bool { round.isCandidate || settings.follows && site.current != nil && !needsExec }

  /// The next round reuses the tree and the deadline. An outage is no failure of this machine, so the report stays as it is.
  private func waitForAnswer() -> Action {
    let version = round.target?.content.name ?? "the version"
    let message = "\(settings.link) stays as it is until the source confirms \(version)"
    return .finish(.refused(.switchHeld, message))
  }

  private mutating func keepsBeingEdited(_ edits: TreeEdits) -> Action {
    let message =
      "\(settings.link) stays as it is, because the new tree changes before each switch (\(edits.advice))"
    return finish(.refused(.switchHeld, message), at: .pull, message)
  }

  /// Notes that the current tree has the target's content.
  private mutating func accept(tree: String) -> Action {
    let content = round.target?.content
    let good = isOnTrial ? site.activated : site.current
    if action == .switchTree {
      round.previous = site.current?.name
      // A kept tree may become a candidate again.
      turns.abandonedTree = nil
      warnings.noteSwitch()
      warnings.editedTree = round.keptEdits?.warning
      checked = settings.hasCheck ? content : nil
      if settings.hasExec { site.record.attempts.displacedTree = site.activated?.name }
    }
    site.current = round.target.map { Tree(tree, $0) }
    if action == .switchTree { noteRollbackAttempt() }
    updateTrial(of: tree, replacing: good)
    audit = .intact(other: nil)
    if !needsExec || failure?.stage != .exec || failure?.content != content { failure = nil }
    failures.forget(\.shortage)
    failures.forget(\.refusal)
    (isWriting, deadline, execFailure) = (false, nil, nil)
    (site.record.hold, site.record.rejection) = (nil, nil)
    if !settings.isUnattended, needsPosition { remember(round.position, after: nil) }
    round.next = .finish(.pulled)
    return !settings.isAtomic ? round.next : needsExec ? .exec : .prune(previous: round.previous)
  }

  // MARK: The spare tree

  private var needsSpare: Bool {
    settings.follows && round.next == .finish(.pulled) && site.current?.name != unpreparedTree
  }

  private mutating func cannotPrepare() -> Action {
    unpreparedTree = site.current?.name
    return round.next
  }

  func isRunning(_ content: Content?) -> Bool {
    site.current?.offer.content.hasSameRoot(as: content) ?? false
  }
}
