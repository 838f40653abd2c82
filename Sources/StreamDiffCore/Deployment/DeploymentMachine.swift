/// Decides each step of a deployment. It performs no I/O: the driver saves `site.record`, performs `action`, and passes the
/// result to `step`, until the round finishes. `FollowPolicy` decides when the next round begins.
///
///     resolve ─▶ build ─▶ check ─▶ delay ─▶ confirm ─▶ switchTree ─▶ exec ─▶ prune ─▶ prepare ─▶ finish
///                  └────────┴────────┴─────────┴─▶ discard            └─▶ goBack ─▶ exec
///
/// The process may be killed after any action. A new machine continues from the `Site` alone.
package struct DeploymentMachine: Sendable {
  private struct Round {
    var target: Offer?
    var isWithdrawn: Bool = false
    /// The tree that was current before the last switch.
    var previous: String?
    /// What follows the commands and the pruning.
    var next: Action = .resolve
    var position: SourcePosition?
    /// Whether an earlier round has left a destination without trees between two versions.
    var wasWriting: Bool = false
  }

  /// Limits how often an outage repeats a failing command, since its rounds follow each other closely.
  private static let offlineExecInterval: Duration = .seconds(30)
  private static let longestGuardPause: Duration = .seconds(3600)

  package let settings: Settings
  package private(set) var site: Site = Site()
  package private(set) var action: Action = .finish(.noTarget(isComplete: true))
  /// Why `--exec` first failed in this round, and whether the round has gone back from that tree.
  package private(set) var execFailure: (reason: String, hasGoneBack: Bool)?

  private var round: Round = Round()
  /// Why the source cannot be followed at present.
  private var obstacle: MachineReport.Failure?
  /// The failure of the latest attempt. It stands during a retry.
  private var failure: MachineReport.Failure?
  private var checked: Content?
  private var isWriting: Bool = false
  private var shortage: SpaceShortage?
  /// What the deletion guard has refused. It decides only after a patch has arrived, so each attempt may cost a download.
  private var guarded: (content: Content?, message: String, since: Duration, retry: Duration)?
  /// A round that is repeated does not wait again.
  private var switchTime: (content: Content, time: Duration)?
  /// `nil` until a command of this process has failed.
  private var offlineExecTime: Duration?
  private var unusableTree: String?
  /// The last tree that got no spare copy. Later rounds do not try again.
  private var unpreparedTree: String?
  private var audit: Audit = .intact(other: nil)

  package init(_ settings: Settings) { self.settings = settings }

  package var target: Offer? { round.target }
  package var isWithdrawn: Bool { round.isWithdrawn }

  /// What the source must continue. Without a tree there is nothing to protect.
  package var followed: (trail: HistoryTrail?, head: String?) {
    guard settings.isUnattended, site.current != nil else { return (nil, nil) }
    return (site.record.trail ?? site.origin, site.record.head)
  }

  /// Whether `resolved` must carry the source's position.
  package var needsPosition: Bool {
    settings.isUnattended || site.record.trail != nil || site.record.head != nil
  }

  /// Whether a round that has failed for lack of disk space is worth repeating.
  package func hasGainedSpace(freeBytes: UInt64, now: Duration) -> Bool {
    guard case .finish(.refused(.diskFull, _)) = action else { return false }
    return shortage?.isOver(free: freeBytes, now: now) ?? false
  }

  // MARK: The report

  /// Sets the fields that describe the destination.
  package func describe(in report: inout MachineReport) {
    let (running, drift) = audited
    report.running = running?.content
    report.isPartial = running?.isPartial ?? false
    report.isChecked = running != nil && checked == running?.content
    report.isExecuted = running != nil && settings.hasExec && !needsExec
    report.failure =
      obstacle ?? failure ?? rejection.map { .init(.exec, at: $0.content, fitting: message(for: $0)) }
      ?? drift
    let hasExecFailed = report.failure?.stage == .exec && report.failure?.content == running?.content
    report.isChanging = isWriting || needsExec && (action == .exec || !hasExecFailed)
  }

  /// What DEST holds by the latest audit.
  package var audited: (running: Offer?, drift: MachineReport.Failure?) {
    let own = site.current?.offer
    func drift(_ problem: String, at offer: Offer?) -> MachineReport.Failure {
      .init(.pull, at: offer?.content, fitting: "\(problem); restart the follower, or deploy another version")
    }
    return switch audit {
    case .intact(let other): (other ?? own, nil)
    case .edited(let other):
      (other ?? own, drift("files in \(settings.link) were edited or removed", at: other ?? own))
    case .gone:
      (
        nil,
        drift("\(settings.isAtomic ? "\(settings.link) or its tree" : "the destination") is gone", at: own)
      )
    }
  }

  // MARK: Inputs

  /// Changes only the report. A repair would undo an emergency fix, or fill the disk below a lost mount.
  package mutating func note(_ found: Audit) { audit = found }

  /// - Parameter found: `nil` for a pull that writes in place.
  package mutating func begin(at found: Site?) {
    if let found {
      if found.current?.name != site.current?.name {
        (failure, guarded, audit) = (nil, nil, .intact(other: nil))
      }
      site = found
    }
    round = Round(previous: site.current?.name, wasWriting: isWriting)
    execFailure = nil
    // Another pull has run the command with success after all.
    if mustGoBack, site.current != nil, !needsExec { site.record.rejection = nil }
    // An interrupted rollback needs no server.
    action = mustGoBack ? .goBack : rejection != nil && needsExec && offlineExecTime == nil ? .exec : .resolve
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
    if settings.isAtomic, let target = round.target, tag.hasWithdrawn(target.content) {
      round.isWithdrawn = true
    }
  }

  /// Takes the result of `action`.
  package mutating func step(_ event: Event, now: Duration) {
    action =
      switch (action, event) {
      case (.build, _) where isWithdrawn, (.check, _) where isWithdrawn, (.delay, _) where isWithdrawn,
        (.confirm, _) where isWithdrawn:
        .discard
      case (.prepare, .done): round.next
      case (.prepare, _): cannotPrepare()
      case (_, .failed(let cause, let message, let free)): failed(cause, message, free: free, now)
      case (.resolve, .resolved(let hasTarget, let position, let free)):
        resolved(hasTarget, position, free: free, now)
      case (.build, .skipped(let message)): finish(.pulled, at: .pull, message)
      case (.build, .built(isNew: true)) where settings.isAtomic: settings.hasCheck ? .check : delay(now)
      case (.build, .built): accept(tree: site.current?.name ?? "")
      case (.check, .done): delay(now)
      case (.check, .commandFailed(let reason)), (.check, .commandInterrupted(let reason)):
        checkFailed(reason)
      case (.delay, .done): confirmation
      case (.confirm, .done): .switchTree
      case (.discard, .done): .finish(.withdrawn)
      case (.switchTree, .switched(let tree)): accept(tree: tree)
      case (.exec, .done): executed()
      case (.exec, .commandFailed(let reason)): execFailed(reason, mayGoBack: true, now)
      case (.exec, .commandInterrupted(let reason)): execFailed(reason, mayGoBack: false, now)
      case (.goBack, .switched(let tree)): wentBack(to: tree)
      case (.goBack, .treeUnusable): cannotGoBack()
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
    if settings.isUnattended, let reason = reasonToHold(content) ?? adopt(position, offering: content) {
      let message = "\(reason); one pull without --unattended releases the hold"
      obstacle = .init(.held, at: content, fitting: message)
      return finishOffline(.refused(.refusal, message), now)
    }
    if let rejection {
      guard rejection.content != content else { return keepRejecting(rejection) }
      site.record.rejection = nil
    }
    guard hasTarget else { return finishOffline(.noTarget(isComplete: !needsOfflineExec), now) }
    if let shortage, shortage.content == content, !shortage.isOver(free: free, now: now) {
      return finish(.refused(.diskFull, shortage.message), at: .pull, shortage.message)
    }
    if let guarded, guarded.content == content, now < guarded.retry {
      return finish(.refused(.deletionGuard, guarded.message), at: .held, guarded.message)
    }
    return .build(forbidsLoss: settings.isUnattended && site.record.hold != nil && !isRunning(content))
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
      switch trail.verdict(on: server, offersRunningRoot: isRunning(content)) {
      case .restored:
        return
          "\(loss). It was restored: \(settings.hasTag ? "move the tag, or create it again," : "publish a version") to continue"
      case .unknown:
        return "\(loss). If it was restored from a backup of the followed group, publish a version"
      case .unrelated: return "\(loss). It may belong to another group"
      case .follow:
        if !isRunning(content), !site.record.preserved.contains(current.name) {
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

  /// Ends a round that has nothing to build. A tree that was switched to before a reboot still gets its command.
  private mutating func finishOffline(_ outcome: Outcome, _ now: Duration) -> Action {
    round.next = .finish(outcome)
    return needsOfflineExec && now >= offlineExecTime ?? now ? .exec : round.next
  }

  private var needsOfflineExec: Bool {
    needsExec && !mustGoBack && (settings.rollsBack || settings.isUnattended)
      && site.current?.offer.content.root != nil
  }

  // MARK: Up to the switch

  private mutating func checkFailed(_ reason: String) -> Action {
    let version = round.target.flatMap { $0.content.version > 0 ? " for \($0.content.name)" : nil } ?? ""
    let message = "\(settings.link) stays as it is, because --check failed\(version) (\(reason))"
    return finish(.refused(.switchHeld, message), at: .check, message)
  }

  private mutating func delay(_ now: Duration) -> Action {
    guard let running = site.current?.offer.content, let content = round.target?.content,
      content.version >= running.version, !isRunning(content)
    else { return confirmation }
    let time = switchTime.flatMap { $0.content == content ? $0.time : nil } ?? now + settings.switchDelay
    switchTime = (content, time)
    return time > now ? .delay(time - now) : confirmation
  }

  private var confirmation: Action { settings.hasTag ? .confirm : .switchTree }

  /// Notes that the current tree has the target's content.
  private mutating func accept(tree: String) -> Action {
    let content = round.target?.content
    if action == .switchTree {
      round.previous = site.current?.name
      checked = settings.hasCheck ? content : nil
    }
    site.current = round.target.map { Tree(tree, $0) }
    audit = .intact(other: nil)
    if !needsExec || failure?.stage != .exec || failure?.content != content { failure = nil }
    (isWriting, shortage, guarded, switchTime, execFailure) = (false, nil, nil, nil, nil)
    (site.record.hold, site.record.rejection) = (nil, nil)
    if !settings.isUnattended, needsPosition { remember(round.position, after: nil) }
    round.next = .finish(.pulled)
    return !settings.isAtomic ? round.next : needsExec ? .exec : .prune(previous: round.previous)
  }

  // MARK: After the switch

  private var needsExec: Bool {
    settings.hasExec && site.current != nil && site.current?.name != site.activated?.name
  }
  private var rejection: DeploymentRecord.Rejection? { settings.rollsBack ? site.record.rejection : nil }

  /// Also holds if the link was removed, or if a release without rollbacks has deployed the version again.
  private var mustGoBack: Bool {
    guard let rejection else { return false }
    guard let current = site.current else { return true }
    let version = current.offer.content.version
    return current.name == rejection.tree || isRunning(rejection.content)
      || current.offer.content.root == nil && version > 0 && version == rejection.content.version
  }

  private mutating func executed() -> Action {
    site.activated = site.current
    if failure?.stage == .exec { failure = nil }
    return .prune(previous: round.previous)
  }

  private mutating func execFailed(_ reason: String, mayGoBack: Bool, _ now: Duration) -> Action {
    guard let current = site.current else { preconditionFailure("a command has run without a tree") }
    execFailure = execFailure ?? (reason, hasGoneBack: false)
    offlineExecTime = now + Self.offlineExecInterval
    if let rejection {
      failure = .init(
        .exec, at: rejection.content,
        fitting: "\(message(for: rejection)); --exec failed there too (\(reason))")
      return .prune(previous: round.previous)
    }
    failure = .init(.exec, at: current.offer.content, fitting: "--exec failed (\(reason))")
    guard settings.rollsBack, mayGoBack, let good = site.activated, good.name != unusableTree,
      !isRunning(good.offer.content)
    else { return .prune(previous: round.previous) }
    site.record.rejection = .init(content: current.offer.content, tree: current.name, reason: reason)
    return .goBack
  }

  private mutating func wentBack(to tree: String) -> Action {
    round.previous = site.current?.name
    site.current = site.activated.map { Tree(tree, $0.offer) }
    audit = .intact(other: nil)
    execFailure?.hasGoneBack = true
    failure = nil
    return .exec
  }

  private mutating func cannotGoBack() -> Action {
    (unusableTree, site.record.rejection) = (site.activated?.name, nil)
    return .prune(previous: round.previous)
  }

  private var needsSpare: Bool {
    settings.follows && round.next == .finish(.pulled) && site.current?.name != unpreparedTree
  }

  private mutating func cannotPrepare() -> Action {
    unpreparedTree = site.current?.name
    return round.next
  }

  private mutating func keepRejecting(_ rejection: DeploymentRecord.Rejection) -> Action {
    let detail = failure.flatMap { $0.stage == .exec ? $0.message : nil } ?? message(for: rejection)
    round.next = .finish(.refused(needsExec ? .switchHeld : .versionRejected, detail))
    return needsExec && !mustGoBack && execFailure == nil ? .exec : round.next
  }

  private func message(for rejection: DeploymentRecord.Rejection) -> String {
    let cause = "--exec failed for \(rejection.content.name) (\(rejection.reason))"
    guard !mustGoBack, let running = site.current?.offer.content else { return cause }
    return "\(cause), so this machine went back to \(running.name) and waits for another version"
  }

  // MARK: Failures

  private mutating func failed(_ cause: FailureCause, _ detail: String, free: UInt64, _ now: Duration)
    -> Action
  {
    if action == .goBack, let rejection {
      let text = "\(message(for: rejection)), and the rollback has failed: \(detail)"
      failure = .init(.exec, at: rejection.content, fitting: text)
      // A failed rollback must not stand in the way of a fix.
      return round.next
    }
    if cause == .diskFull, settings.isAtomic, settings.follows, case .build = action,
      let target = round.target
    {
      let text = "\(detail); \(target.content.name) waits for more disk space"
      shortage = SpaceShortage(of: target, message: text, free: free, now: now, after: shortage)
      return finish(.refused(cause, text), at: .pull, text)
    }
    if settings.isUnattended, cause == .massDeletion {
      // The deletions of the last hour are forgotten with time, and at a restart.
      site.record.hold = .init(content: round.target?.content, message: site.record.hold?.message ?? detail)
    }
    if settings.isUnattended, cause == .massDeletion || cause == .deletionGuard {
      let text = "\(detail); one such pull without --unattended releases the hold"
      let since = guarded.flatMap { $0.content == round.target?.content ? $0.since : nil } ?? now
      guarded = (round.target?.content, text, since, now + min((now - since) / 2, Self.longestGuardPause))
      return finish(.refused(cause, text), at: .held, text)
    }
    let isHeld = [.deletionGuard, .massDeletion, .switchHeld, .unfinishedPush].contains(cause)
    // A safeguard refuses a version before the first write.
    if isHeld { isWriting = round.wasWriting }
    if isReported(cause) {
      let noted = MachineReport.Failure(isHeld ? .held : .pull, at: round.target?.content, fitting: detail)
      if action == .resolve { obstacle = noted } else { failure = noted }
    }
    return action == .resolve ? finishOffline(.failed, now) : .finish(.failed)
  }

  private func isReported(_ cause: FailureCause) -> Bool {
    switch cause {
    // An outage is no failure of this machine, unless it ends a pull that has begun.
    case .outage, .mismatch: !settings.follows && round.target != nil
    // The pull that holds the lock reports for this destination.
    case .destinationLocked: false
    case .missing: settings.isUnattended
    default: true
    }
  }

  private mutating func finish(_ outcome: Outcome, at stage: MachineReport.Failure.Stage, _ message: String)
    -> Action
  {
    failure = .init(stage, at: round.target?.content, fitting: message)
    return .finish(outcome)
  }

  private func isRunning(_ content: Content?) -> Bool {
    site.current?.offer.content.hasSameRoot(as: content) ?? false
  }
}
