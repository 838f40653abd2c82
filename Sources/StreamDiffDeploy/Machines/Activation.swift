import StreamDiffCore

/// Decides the steps from a switch to the end of the round: `--exec`, and the way back from a version that fails.
///
///     exec ─▶ prune ─▶ prepare ─▶ finish
///       └─▶ goBack: link ─▶ keptTree ─▶ fetch ─▶ editedTree ─▶ fallBack; each may lead to exec
///
/// A parameter `channel` is `TurnRules.comparableVersion`.
///
/// The way back runs `--exec`, but not `--check`, and takes the excluded files along from the failed tree. Only a
/// locked SQLite database among them delays it. The machine then skips the failed version, even after a reboot, and
/// repairs no edits until its source offers another one. Without any good version, it stays on the new tree and repeats
/// the command.
package struct Activation: Sendable {
  typealias Action = DeploymentAction

  /// Limits how often a failing command is repeated, since the rounds of an outage follow each other closely.
  private static let execRetryInterval: Duration = .seconds(30)
  private static let stepTimeLimit: Duration = .seconds(30)

  var live: LiveTree
  var findings: TreeFindings = TreeFindings()
  /// The last tree that got no spare copy. Later rounds do not try again.
  private var unpreparedTree: String?

  // The state of one round.
  /// Why `--exec` first failed in this round, and whether the round has gone back from that tree.
  package private(set) var execFailure: (reason: String, hasGoneBack: Bool)?
  /// The tree that was current before the last switch.
  private var previous: String?
  /// What follows the commands and the pruning.
  private(set) var next: Action = .resolve
  /// Whether `--exec` has started since the round asked its source.
  private var hasRunExec: Bool = false
  /// What was edited in the good tree.
  private(set) var goodEdits: TreeEdits?
  var isLeavingCandidate: Bool = false

  init(_ settings: DeploymentSettings) { live = LiveTree(settings) }

  private var settings: DeploymentSettings { live.settings }
  private var prune: Action { .prune(previous: previous) }

  mutating func beginRound(at site: SiteState) {
    if site.current?.name != live.current?.name { findings.audit = .intact(other: nil) }
    live.load(site)
    execFailure = nil
    previous = site.current?.name
    next = .resolve
    hasRunExec = false
    goodEdits = nil
    isLeavingCandidate = false
  }

  /// An interrupted rollback needs no server, so it comes before `resolve`.
  mutating func firstAction(channel: ReleasedContent?) -> Action {
    live.dropStaleRejections(channel: channel)
    if live.mustGoBack { return .goBack(.link) }
    return live.rejection != nil && live.needsExec && live.lastExec == nil ? .exec : .resolve
  }

  mutating func noteResolve() { hasRunExec = false }

  /// Notes that the current tree has the target's content.
  mutating func accept(_ target: RoundTarget, in tree: String, isSwitch: Bool) -> Action {
    if isSwitch {
      previous = live.current?.name
      findings.checked = settings.commands.contains(.check) ? target.content : nil
    }
    live.accept(target, in: tree, isSwitch: isSwitch)
    findings.audit = .intact(other: nil)
    execFailure = nil
    next = .finish(.pulled)
    return live.needsExec ? .exec : prune
  }

  /// Ends a round that has nothing to build.
  mutating func pruneOnly() -> Action {
    next = .finish(.noTarget(isComplete: true))
    return .prune(previous: nil)
  }

  var afterPruning: Action {
    let needsSpare = settings.follows && next == .finish(.pulled) && live.current?.name != unpreparedTree
    return needsSpare ? .prepare : next
  }

  mutating func cannotPrepare() -> Action {
    unpreparedTree = live.current?.name
    return next
  }

  // MARK: The command

  /// - Parameter phase: that of the rollout, or zero.
  mutating func noteExecStart(in phase: LogIndex) {
    live.displaceGoodTree()
    live.service.outage.noteStart(in: phase)
    hasRunExec = true
  }

  mutating func executed(isSubstitute: Bool, _ retries: inout RetrySchedule) -> Action {
    if retries.failure?.stage == .exec { retries.failure = nil }
    let hasSecondChance = live.noteExecution(isSubstitute: isSubstitute)
    if hasSecondChance, case .finish(.refused(.switchHeld, _)) = next { next = .finish(.withdrawn) }
    return prune
  }

  mutating func startFailed(
    _ reason: String, channel: ReleasedContent?, _ retries: inout RetrySchedule, now: Duration
  ) -> Action {
    live.service.outage.noteFailedStart()
    return execFailed(reason, mayGoBack: true, channel: channel, &retries, now: now)
  }

  /// Treats an unhealthy candidate as one whose `--exec` has failed.
  mutating func failTrial(
    _ reason: String, channel: ReleasedContent?, _ retries: inout RetrySchedule, now: Duration
  ) -> Action {
    live.noteTrial(hasStarted: false)
    return execFailed(reason, mayGoBack: true, channel: channel, &retries, now: now)
  }

  /// - Parameter mayGoBack: `false` if the driver has ended the command, which says nothing about the version.
  mutating func execFailed(
    _ reason: String, mayGoBack: Bool, channel: ReleasedContent?, _ retries: inout RetrySchedule,
    now: Duration
  ) -> Action {
    guard let current = live.current else { preconditionFailure("a command has run without a tree") }
    let content = current.offer.content
    execFailure = execFailure ?? (reason, hasGoneBack: false)
    live.note(.init(tree: current.name, failure: mayGoBack ? reason : nil, time: now))
    if let rejection = live.rejection {
      if mayGoBack { live.promiseSecondChance(to: rejection.content) }
      let hasChance = live.attempts.secondChance?.isUsed == false
      let outlook = hasChance ? "; \(rejection.content.name) gets one more try once that works" : ""
      let text =
        "\(cause(of: rejection)), so this machine switched back to \(content.name), which failed too\(outlook)"
      retries.failure = .init(.exec, at: rejection.content, fitting: text)
      return prune
    }
    let problem = settings.execProblem(reason)
    retries.failure = .init(.exec, at: content, fitting: problem)
    guard mayGoBack else { return prune }
    let avoidsGoodTree = live.shunsGoodTree(channel: channel) && live.hasLeftGoodTree
    let lacksGoodTree = live.activated == nil || avoidsGoodTree && !live.runsRollback
    let mayFallBack = settings.recovery == .goodTreeOrVersion && lacksGoodTree
    if mayFallBack || canGoBack(channel: channel) {
      live.rejectCurrentTree(because: reason)
      return mayFallBack ? .fallBack : .goBack(.link)
    }
    if avoidsGoodTree, let good = live.activated?.offer.content {
      let text = "\(problem); it keeps trying, because the withdrawn \(good.name) was unhealthy too"
      retries.failure = .init(.exec, at: content, fitting: text)
    }
    return prune
  }

  private func canGoBack(channel: ReleasedContent?) -> Bool {
    settings.recovery != .stay && live.hasOtherGoodTree(channel: channel)
  }

  /// Ends a round whose source still offers the rejected version.
  mutating func keepRejecting(_ rejection: DeploymentRecord.Rejection, _ retries: RetrySchedule) -> Action {
    let detail = retries.failure.flatMap { $0.stage == .exec ? $0.message : nil } ?? message(for: rejection)
    next = .finish(.refused(live.needsExec ? .switchHeld : .versionRejected, detail))
    return live.needsExec && !live.mustGoBack && execFailure == nil ? .exec : next
  }

  // MARK: A live tree without its command

  /// How long an action for `target` may take. A command that was ended halfway may have stopped the service, and not started
  /// it again. That is acceptable only if the next version switches at once.
  func timeLimit(of action: Action, for target: ReleasedContent?) -> Duration? {
    guard live.isExecUnfinished, !live.isRunning(target) else { return nil }
    switch action {
    case .build, .check: return Self.stepTimeLimit
    default: return nil
    }
  }

  /// Runs the live tree's command first if the round is about to wait, or to end without a switch.
  mutating func resumingExec(before planned: Action, _ retries: inout RetrySchedule, now: Duration) -> Action
  {
    guard live.owesExec, !hasRunExec else { return planned }
    switch planned {
    case .finish(.withdrawn):
      return planned
    case .delay where live.isExecUnfinished, .awaitTurn where live.isExecUnfinished:
      // Going back would replace the next tree, so another round continues the delay.
      next = .finish(.withdrawn)
    case .finish where isExecDue(now):
      next = planned
      retries.postponeFailure()
    default:
      return planned
    }
    return .exec
  }

  private func isExecDue(_ now: Duration) -> Bool {
    guard let exec = live.liveExec, exec.failure != nil else { return true }
    return now >= exec.time + Self.execRetryInterval
  }

  /// Brings the service up before a slow target continues. Going back comes first, because a command that hangs would hold the
  /// target back until its timeout.
  mutating func postpone(
    _ target: ReleasedContent?, channel: ReleasedContent?, _ retries: inout RetrySchedule, now: Duration
  ) -> Action {
    next = .finish(.withdrawn)
    guard live.liveExec != nil, canGoBack(channel: channel), let target else { return .exec }
    let reason = "ended for \(target.name), which is not ready after \(TimeSpan(Self.stepTimeLimit))"
    let wayBack = execFailed(reason, mayGoBack: true, channel: channel, &retries, now: now)
    // The command still has no result, so it runs again if no way back works.
    live.note(nil)
    return wayBack
  }

  // MARK: The way back

  mutating func leaveDroppedCandidate() -> Action {
    if settings.recovery != .stay {
      live.noteTrial(hasStarted: false)
      live.rejectCurrentTree(because: "its rollout has ended")
    }
    next = .finish(.withdrawn)
    return .goBack(.link)
  }

  /// Chooses the next way back after one that has led to no switch.
  mutating func tried(_ way: WayBack, _ event: DeploymentEvent, _ retries: inout RetrySchedule) -> Action {
    switch (way, event) {
    case (.link, .failed): return .goBack(.keptTree)
    case (.link, .treeEdited(let edits)), (.keptTree, .treeEdited(let edits)):
      goodEdits = edits
      return .goBack(.fetch)
    case (.link, .treeUnusable), (.keptTree, .treeUnusable): return .goBack(.fetch)
    case (.fetch, _) where goodEdits != nil: return .goBack(.editedTree)
    case (.fetch, .failed(_, let detail, _)): return cannotGoBack(detail, &retries)
    case (_, .failed(_, let detail, _)):
      guard let rejection = live.rejection else {
        precondition(isLeavingCandidate, "a machine goes back without a reason")
        return next
      }
      let text = "\(message(for: rejection)), and the rollback has failed: \(detail)"
      retries.failure = .init(.exec, at: rejection.content, fitting: text)
      // A failed rollback must not stand in the way of a fix.
      return next
    default: return cannotGoBack("its files keep changing", &retries)
    }
  }

  /// - Parameter way: `nil` for the channel's last good version.
  mutating func wentBack(to tree: SiteTree?, by way: WayBack?) -> Action {
    previous = live.current?.name
    live.goBack(to: tree)
    findings.audit = .intact(other: nil)
    if way == .editedTree, let goodEdits { findings.audit = .edited(goodEdits, other: nil) }
    findings.repairedEdits = way == .fetch ? goodEdits : nil
    execFailure?.hasGoneBack = true
    return settings.hasExec ? .exec : prune
  }

  /// The next failure of the command tries again, since the source may be back by then.
  private mutating func cannotGoBack(_ detail: String, _ retries: inout RetrySchedule) -> Action {
    if let rejection = live.rejection, let good = live.activated?.offer.content {
      let problem = settings.execProblem(rejection.reason)
      let text = "\(problem), the tree of \(good.name) is gone, and so far no pull brings it back: \(detail)"
      retries.failure = .init(.exec, at: rejection.content, fitting: text)
    }
    return settings.recovery == .goodTreeOrVersion ? .fallBack : stayOnFailedTree()
  }

  mutating func stayOnFailedTree() -> Action {
    live.dropRejection()
    // Nothing has stopped the candidate's service, so it needs no restart.
    if isLeavingCandidate, execFailure == nil { live.noteTrial(hasStarted: true) }
    return prune
  }

  // MARK: Messages

  private func cause(of rejection: DeploymentRecord.Rejection) -> String {
    settings.namesCommands
      ? rejection.reason : "--exec failed for \(rejection.content.name) (\(rejection.reason))"
  }

  func message(for rejection: DeploymentRecord.Rejection) -> String {
    let cause = cause(of: rejection)
    guard !live.mustGoBack, let running = live.content else { return cause }
    let text = "\(cause), so this machine switched back to \(running.name) and waits for another version"
    if case .edited(let edits, _) = findings.audit {
      return "\(text). It runs an edited tree (\(edits.advice))"
    }
    guard let edits = findings.repairedEdits else { return text }
    return "\(text). It had to pull \(running.name) again (\(edits.advice))"
  }
}
