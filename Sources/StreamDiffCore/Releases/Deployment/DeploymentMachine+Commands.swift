/// The results of `--check` and `--exec`, and the way back from a version that fails.
extension DeploymentMachine {
  /// How long a follower does not start a command that has taken it down. Meanwhile it reports, and can take a fix.
  private static let suspensionTime: Duration = .seconds(600)

  var needsExec: Bool {
    guard settings.hasExec, let current = site.current else { return false }
    if isOnTrial, site.record.trial?.hasStarted == true { return false }
    return current.name != site.activated?.name || current.name == site.record.attempts.displacedTree
  }

  var rejection: DeploymentRecord.Rejection? { settings.rollsBack ? site.record.rejection : nil }

  /// Also holds if the link was removed, or if DEST has the rejected version in another tree.
  var mustGoBack: Bool {
    guard let rejection else { return false }
    guard let current = site.current else { return true }
    let version = current.offer.content.version
    return current.name == rejection.tree || isRunning(rejection.content)
      || current.offer.content.root == nil && version > 0 && version == rejection.content.version
  }

  var canGoBack: Bool { settings.rollsBack && hasOtherGoodTree }

  var hasOtherGoodTree: Bool {
    guard let good = site.activated else { return false }
    return !isRunning(good.offer.content) && !shunsGoodTree
  }

  /// Whether the channel's last good version may stand in for the good tree.
  private var mayFallBack: Bool {
    settings.fallsBack && (site.activated == nil || shunsGoodTree && hasLeftGoodTree && !runsRollback)
  }

  private var hasLeftGoodTree: Bool { !isRunning(site.activated?.offer.content) }

  /// Whether `fallBack` takes the last good version only if the live one has failed on most other machines too. Otherwise the
  /// fault is more likely this machine's own. That does not matter to one that would have gone back to its good tree.
  package var fallbackNeedsMajority: Bool { !shunsGoodTree }

  // MARK: Starts

  /// Records the start of a command, or fails it if it has too often had no result.
  mutating func starting(_ next: Action, _ now: Duration) -> Action {
    guard let command = next.command,
      let content = command == .check ? round.target?.content : site.current?.offer.content
    else { return next }
    if command == .exec {
      site.record.attempts.displacedTree = site.activated?.name
      round.hasRunExec = true
      noteServiceStart()
    }
    let suspensionEnd = failures[content].suspensionEnd ?? now
    if now >= suspensionEnd {
      if site.record.attempts.start(command, for: content) { return next }
      failures[content].suspensionEnd = now + Self.suspensionTime
    }
    let reason =
      "\(AttemptRecord.startLimit) starts had no result: it may crash the pull or the machine"
    return command == .check ? checkFailed(reason) : startFailed(reason, now)
  }

  /// Notes that the pull is told to stop, so that a running command does not count as a start without a result.
  package mutating func stop() {
    if let command = action.command { site.record.attempts.cancel(command) }
  }

  // MARK: Results

  mutating func checkFailed(_ reason: String) -> Action {
    let version = round.target.flatMap { $0.content.version > 0 ? " for \($0.content.name)" : nil } ?? ""
    let message = "\(settings.link) stays as it is, because --check failed\(version) (\(reason))"
    return finish(.refused(.switchHeld, message), at: .check, message)
  }

  mutating func executed() -> Action {
    if isOnTrial {
      site.record.trial?.hasStarted = true
    } else {
      site.activated = site.current
      site.record.attempts.displacedTree = nil
    }
    failures.forget(\.exec)
    if failure?.stage == .exec { failure = nil }
    if isRunning(turns.channel?.goal) { turns.hasStartedGoal = true }
    if rejection != nil || round.substituted != nil {
      if owesSecondChance { takeSecondChance() }
    } else if isRunning(site.record.attempts.secondChance?.content) {
      site.record.attempts.secondChance = nil
    }
    return .prune(previous: round.previous)
  }

  /// Whether the good tree has failed since a version that is still rejected. While a candidate is tried, that may be the
  /// channel's version.
  var owesSecondChance: Bool {
    guard let chance = site.record.attempts.secondChance, !chance.isUsed else { return false }
    return chance.content == rejection?.content || site.record.failures.rejection(of: chance.content) != nil
  }

  /// The good tree works again, so the rejected version may have failed for the same outside reason.
  private mutating func takeSecondChance() {
    let excused = site.record.attempts.secondChance?.content
    site.record.attempts.secondChance?.isUsed = true
    site.record.failures.rejections.removeAll { $0.content == excused }
    site.record.rejection = nil
    if case .finish(.refused(.switchHeld, _)) = round.next { round.next = .finish(.withdrawn) }
  }

  mutating func startFailed(_ reason: String, _ now: Duration) -> Action {
    outage.noteFailedStart()
    return execFailed(reason, mayGoBack: true, now)
  }

  mutating func execFailed(_ reason: String, mayGoBack: Bool, _ now: Duration) -> Action {
    guard let current = site.current else { preconditionFailure("a command has run without a tree") }
    execFailure = execFailure ?? (reason, hasGoneBack: false)
    let exec = FailureMemory.UnsuccessfulExec(
      tree: current.name, failure: mayGoBack ? reason : nil, time: now)
    failures.replace(\.exec, by: exec, at: current.offer.content)
    if let rejection {
      if mayGoBack, !owesSecondChance, site.record.attempts.secondChance?.content != rejection.content {
        site.record.attempts.secondChance = .init(content: rejection.content, isUsed: false)
      }
      let hasChance = site.record.attempts.secondChance?.isUsed == false
      let outlook = hasChance ? "; \(rejection.content.name) gets one more try once that works" : ""
      let live = current.offer.content.name
      let text =
        "\(cause(of: rejection)), so this machine switched back to \(live), which failed too\(outlook)"
      failure = .init(.exec, at: rejection.content, fitting: text)
      return .prune(previous: round.previous)
    }
    failure = .init(.exec, at: current.offer.content, fitting: execProblem(reason))
    guard mayGoBack, canGoBack || mayFallBack else {
      if mayGoBack, shunsGoodTree, hasLeftGoodTree, let good = site.activated?.offer.content {
        let text =
          "\(execProblem(reason)); it keeps trying, because the withdrawn \(good.name) was unhealthy too"
        failure = .init(.exec, at: current.offer.content, fitting: text)
      }
      return .prune(previous: round.previous)
    }
    site.record.rejection = .init(content: current.offer.content, tree: current.name, reason: reason)
    return mayFallBack ? .fallBack : .goBack(.link)
  }

  mutating func keepRejecting(_ rejection: DeploymentRecord.Rejection) -> Action {
    let detail = failure.flatMap { $0.stage == .exec ? $0.message : nil } ?? message(for: rejection)
    round.next = .finish(.refused(needsExec ? .switchHeld : .versionRejected, detail))
    return needsExec && !mustGoBack && execFailure == nil ? .exec : round.next
  }

  // MARK: The way back

  /// Chooses the next way back, unless this one has led to a switch.
  mutating func tried(_ way: WayBack, _ event: Event) -> Action {
    switch (way, event) {
    case (_, .switched(let tree)): return wentBack(to: site.activated.map { Tree(tree, $0.offer) }, by: way)
    case (.link, .failed): return .goBack(.keptTree)
    case (.link, .treeEdited(let edits)), (.keptTree, .treeEdited(let edits)):
      round.goodEdits = edits
      return .goBack(.fetch)
    case (.link, .treeUnusable), (.keptTree, .treeUnusable): return .goBack(.fetch)
    case (.fetch, _) where round.goodEdits != nil: return .goBack(.editedTree)
    case (.fetch, .failed(_, let detail, _)): return cannotGoBack(detail)
    case (_, .failed(_, let detail, _)):
      guard let rejection else {
        precondition(round.isLeavingCandidate, "a machine goes back without a reason")
        return round.next
      }
      let text = "\(message(for: rejection)), and the rollback has failed: \(detail)"
      failure = .init(.exec, at: rejection.content, fitting: text)
      // A failed rollback must not stand in the way of a fix.
      return round.next
    default: return cannotGoBack("its files keep changing")
    }
  }

  /// - Parameter way: `nil` for the channel's last good version.
  private mutating func wentBack(to tree: Tree?, by way: WayBack?) -> Action {
    round.previous = site.current?.name
    site.current = tree
    site.record.trial = nil
    audit = .intact(other: nil)
    if way == .editedTree, let edits = round.goodEdits { audit = .edited(edits, other: nil) }
    warnings.noteSwitch()
    if way == .editedTree { warnings.editedTree = round.goodEdits?.warning }
    repairedEdits = way == .fetch ? round.goodEdits : nil
    execFailure?.hasGoneBack = true
    failure = nil
    failures.forget(\.suspensionEnd)
    return settings.hasExec ? .exec : .prune(previous: round.previous)
  }

  /// The next failure of the command tries again, since the source may be back by then.
  private mutating func cannotGoBack(_ detail: String) -> Action {
    if let rejection, let good = site.activated?.offer.content {
      let text =
        "\(execProblem(rejection.reason)), the tree of \(good.name) is gone, and so far no pull brings it back: \(detail)"
      failure = .init(.exec, at: rejection.content, fitting: text)
    }
    return settings.fallsBack ? .fallBack : stayOnFailedTree()
  }

  mutating func triedFallback(_ event: Event) -> Action {
    guard case .fellBack(let tree) = event else { return stayOnFailedTree() }
    return wentBack(to: tree, by: nil)
  }

  private mutating func stayOnFailedTree() -> Action {
    site.record.rejection = nil
    // Nothing has stopped the candidate's service, so it needs no restart.
    if round.isLeavingCandidate, execFailure == nil { site.record.trial?.hasStarted = true }
    return .prune(previous: round.previous)
  }
}

extension DeploymentMachine.Action {
  var command: AttemptRecord.Command? { self == .check ? .check : self == .exec ? .exec : nil }
}
