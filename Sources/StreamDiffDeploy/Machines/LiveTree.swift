package import StreamDiffCore

/// The live tree and the good one, whether the service runs on them, and the versions that have failed here.
///
/// It keeps these facts consistent, and chooses no action. The good tree is the last for which `--exec` has succeeded.
package struct LiveTree: Sendable {
  typealias Rejection = DeploymentRecord.Rejection

  struct UnsuccessfulExec: Sendable {
    let tree: String
    /// `nil` if the driver has ended the command for a newer version.
    let failure: String?
    let time: Duration
  }

  /// How long a follower does not start a command that has taken it down. Meanwhile it reports, and can take a fix.
  private static let suspensionTime: Duration = .seconds(600)

  var settings: DeploymentSettings
  package internal(set) var service: ServiceMonitor = ServiceMonitor()

  // What DEST holds.
  package private(set) var current: SiteTree?
  package private(set) var activated: SiteTree?
  /// Another pull may have left it, even if this one does not roll back.
  private(set) var savedRejection: Rejection?
  private(set) var attempts: AttemptRecord = AttemptRecord()
  private var trial: TrialRecord?
  private(set) var failures: FailureRecord = FailureRecord()
  private(set) var runs: RunRecord = RunRecord()

  // What a restart forgets.
  private(set) var lastExec: UnsuccessfulExec?
  /// Until when the commands do not run for a content, because they have too often had no result.
  private var suspensions: [ReleasedContent: Duration] = [:]

  init(_ settings: DeploymentSettings) { self.settings = settings }

  mutating func load(_ site: SiteState) {
    current = site.current
    activated = site.activated
    savedRejection = site.record.rejection
    attempts = site.record.attempts
    trial = site.record.trial
    failures = site.record.failures
    runs = site.record.runs
    if !isOnTrial { trial = nil }
  }

  func write(into site: inout SiteState) {
    site.current = current
    site.activated = activated
    site.record.rejection = savedRejection
    site.record.attempts = attempts
    site.record.trial = trial
    site.record.failures = failures
    site.record.runs = runs
  }

  package var content: ReleasedContent? { current?.offer.content }
  private var good: ReleasedContent? { activated?.offer.content }

  package func isRunning(_ other: ReleasedContent?) -> Bool { content?.hasSameRoot(as: other) ?? false }

  /// Whether the live tree is a candidate's, so that a successful `exec` must not activate it.
  package var isOnTrial: Bool { current != nil && trial?.tree == current?.name }

  // MARK: Switches

  /// Notes that the current tree has the target's content, and starts or ends the trial.
  mutating func accept(_ target: RoundTarget, in tree: String, isSwitch: Bool) {
    let former = isOnTrial ? activated : current
    if isSwitch {
      noteRun()
      trial = nil
      if settings.hasExec { attempts.displacedTree = activated?.name }
    }
    current = target.offer.map { SiteTree(tree, $0) }
    if settings.obeysDeployFile || settings.commands.contains(.migrate) {
      failures.highestVersion = max(target.isRenumbered ? 0 : failures.highestVersion, content?.version ?? 0)
    }
    if isSwitch, objections.contains(.withdrawn), runsRollback || target.substituted != nil {
      objections.insert(.triedRollback)
    }
    if needsExec {
      trial = target.isCandidate ? TrialRecord(tree: tree) : nil
    } else if !settings.hasExec, isSwitch, target.isCandidate, let former {
      trial = TrialRecord(tree: tree, former: former.name)
      activated = former
    }
    savedRejection = nil
  }

  mutating func goBack(to tree: SiteTree?) {
    current = tree
    trial = nil
    suspensions = [:]
  }

  /// Remembers the live content, so that a return to it passes after its tree is gone.
  mutating func noteRun() { runs.add(content) }

  /// Ends the trial, because the channel names the live tree's version.
  mutating func approve() {
    trial = nil
    guard settings.hasExec else { return }
    activated = current
    attempts.displacedTree = nil
  }

  /// Says whether the candidate's service runs, so that it needs no `--exec`.
  mutating func noteTrial(hasStarted: Bool) { trial?.hasStarted = hasStarted }

  mutating func noteHalt(_ isInHalt: Bool) { failures.hasSeenHalt = isOnTrial && isInHalt }

  // MARK: Deploy files

  /// - Parameter file: `nil` if the content has none. It then runs with that of the live tree.
  mutating func keep(_ file: [UInt8]?, for root: Digest) {
    let chosen = file ?? content?.root.flatMap { failures.deployFiles[$0] }
    failures.deployFiles = failures.deployFiles.filter { [content?.root, good?.root].contains($0.key) }
    failures.deployFiles[root] = chosen
  }

  // MARK: Holds for another history

  /// Whether the machine refuses the channel's version, because the server has another history.
  var isHolding: Bool { failures.heldContent != nil }

  /// Whether the live tree is a candidate that the machine has taken while it holds.
  var triesCandidateInHold: Bool { isHolding && isOnTrial && !isRunning(failures.heldContent) }

  mutating func noteHold(_ holds: Bool) {
    guard !holds || !triesCandidateInHold else { return }
    failures.heldContent = holds ? content : nil
  }

  // MARK: Commands

  var needsExec: Bool {
    guard settings.hasExec, let current else { return false }
    if isOnTrial, trial?.hasStarted == true { return false }
    return current.name != activated?.name || current.name == attempts.displacedTree
  }

  /// Whether a round has to run the command even if it switches to nothing.
  var owesExec: Bool { settings.recovers && needsExec && !mustGoBack && content?.root != nil }

  /// How the command has ended on a live tree that still needs it.
  var liveExec: UnsuccessfulExec? { needsExec && lastExec?.tree == current?.name ? lastExec : nil }

  /// Whether the command was ended without a result, by a newer version or by a restart.
  var isExecUnfinished: Bool { owesExec && liveExec?.failure == nil }

  /// Notes that the good tree needs `--exec` again if `current` returns to it.
  mutating func displaceGoodTree() { attempts.displacedTree = activated?.name }

  /// Counts a start.
  /// - Returns: `false` if the command has too often had no result.
  mutating func start(_ command: AttemptRecord.Command, for content: ReleasedContent, now: Duration) -> Bool {
    suspensions = suspensions.filter { now < $0.value }
    guard suspensions[content] == nil else { return false }
    if attempts.start(command, for: content) { return true }
    suspensions[content] = now + Self.suspensionTime
    return false
  }

  mutating func end(_ command: AttemptRecord.Command) { attempts.end(command) }
  mutating func cancel(_ command: AttemptRecord.Command) { attempts.cancel(command) }

  mutating func note(_ exec: UnsuccessfulExec?) { lastExec = exec }

  /// Notes that `--exec` has succeeded.
  /// - Parameter isSubstitute: whether the tree stands in for the channel's version.
  /// - Returns: whether a rejected version gets its second chance.
  mutating func noteExecution(isSubstitute: Bool) -> Bool {
    if isOnTrial {
      trial?.hasStarted = true
    } else {
      activated = current
      attempts.displacedTree = nil
    }
    lastExec = nil
    guard rejection != nil || isSubstitute else {
      if isRunning(attempts.secondChance?.content) { attempts.secondChance = nil }
      return false
    }
    guard owesSecondChance else { return false }
    // The good tree works again, so the rejected version may have failed for the same outside reason.
    let excused = attempts.secondChance?.content
    attempts.secondChance?.isUsed = true
    failures.rejections.removeAll { $0.content == excused }
    savedRejection = nil
    return true
  }

  // MARK: Rejections

  var rejection: Rejection? { settings.recovery == .stay ? nil : savedRejection }

  /// Also holds if the link was removed, or if DEST has the rejected version in another tree.
  var mustGoBack: Bool {
    guard let rejection else { return false }
    guard let current else { return true }
    let version = current.offer.content.version
    return current.name == rejection.tree || isRunning(rejection.content)
      || current.offer.content.root == nil && version > 0 && version == rejection.content.version
  }

  /// Whether the good tree has failed since a version that is still rejected. While a candidate is tried, that may be the
  /// channel's version.
  private var owesSecondChance: Bool {
    guard let chance = attempts.secondChance, !chance.isUsed else { return false }
    return chance.content == rejection?.content || failures.rejection(of: chance.content) != nil
  }

  mutating func rejectCurrentTree(because reason: String) {
    savedRejection = current.map { Rejection(content: $0.offer.content, tree: $0.name, reason: reason) }
    if let root = good?.root, failures.deployFiles[root] == nil { keep(nil, for: root) }
  }

  /// Notes that the command has failed on the tree to which the machine has gone back.
  mutating func promiseSecondChance(to rejected: ReleasedContent) {
    guard !owesSecondChance, attempts.secondChance?.content != rejected else { return }
    attempts.secondChance = .init(content: rejected, isUsed: false)
  }

  mutating func dropRejection() { savedRejection = nil }

  /// Drops the rejection because the source offers something else.
  mutating func supersedeRejection() {
    savedRejection = nil
    if !owesSecondChance { attempts.secondChance = nil }
  }

  /// Lets the next round run any content at once.
  mutating func forgetFailures() {
    savedRejection = nil
    attempts.secondChance = nil
    failures.rejections = []
    suspensions = [:]
  }

  /// Drops the rejections that the state of DEST has overtaken.
  mutating func dropStaleRejections(channel: ReleasedContent?) {
    // Another pull has run the command with success after all.
    if mustGoBack, current != nil, !needsExec { savedRejection = nil }
    if mustGoBack, shunsGoodTree(channel: channel) { savedRejection = nil }
    if let good { failures.rejections.removeAll { good.hasSameRoot(as: $0.content) } }
  }

  /// `rejection` is that of the target, so the channel's moves to the `FailureRecord` while a candidate or a substitute is
  /// tried, and back afterwards.
  mutating func sortRejections(for target: RoundTarget, channel named: ReleasedContent?) {
    if target.isCandidate || target.substituted != nil {
      guard let rejection, rejection.content == target.substituted ?? named else { return }
      failures.rejections = [rejection]
      return
    }
    // The channel has moved to the candidate, which has failed in the same outage as its predecessor.
    if owesSecondChance, let rejection, rejection.content == target.content {
      attempts.secondChance = .init(content: rejection.content, isUsed: false)
    }
    failures.rejections.removeAll { $0.content != target.content }
    guard !isOnTrial, !mustGoBack, let known = failures.rejections.popLast() else { return }
    savedRejection = known
  }

  // MARK: The good tree

  private var objections: FailureRecord.Objections {
    get { failures[objectionsTo: good] }
    set { failures[objectionsTo: good] = newValue }
  }

  var hasLeftGoodTree: Bool { !isRunning(good) }

  /// Whether the live tree has the version to which an operator has rolled back from the good tree.
  var runsRollback: Bool {
    guard let good, let content else { return false }
    return content.version < good.version
  }

  /// Whether the machine must not go back to its good tree, because that was unhealthy and is withdrawn. Going back would
  /// cure nothing, and would undo the operator's rollback.
  /// - Parameter channel: see `TurnRules.comparableVersion`.
  func shunsGoodTree(channel: ReleasedContent?) -> Bool {
    guard objections.contains(.unhealthy), let good else { return false }
    // The watch shows a rollback before the next round has recorded it.
    let hasJustFallen = channel.map { $0.version < good.version && !$0.hasSameRoot(as: good) }
    return objections.contains(.withdrawn) || hasJustFallen == true
  }

  func hasOtherGoodTree(channel: ReleasedContent?) -> Bool {
    activated != nil && hasLeftGoodTree && !shunsGoodTree(channel: channel)
  }

  /// Whether the machine runs a withdrawn good tree. That is the quickest way to a working service, but the machine tries
  /// once to leave it.
  var owesRollback: Bool {
    objections.contains(.withdrawn) && !objections.contains(.triedRollback) && !hasLeftGoodTree
  }

  mutating func giveUpRollback() { objections.insert(.triedRollback) }

  /// Records what the source of this round says about the good tree.
  /// - Parameter preserved: see `DeploymentRecord.preserved`.
  mutating func noteWithdrawal(by target: RoundTarget, channel: ReleasedContent?, preserved: [String]) {
    let named = target.isCandidate ? channel : target.substituted ?? target.content
    guard settings.source != .newest, let named, let activated else { return }
    guard !named.hasSameRoot(as: activated.offer.content) else {
      return objections.subtract([.withdrawn, .triedRollback])
    }
    // After a restore or a failover, a missing or lower number is no decision against the version.
    guard !target.isRenumbered, !preserved.contains(activated.name) else { return }
    let tag = target.tagState ?? TagState(naming: named)
    if tag.hasWithdrawn(activated.offer.content) { objections.insert(.withdrawn) }
  }

  // MARK: Health

  /// - Parameter hasExecuted: whether `exec`, which includes the first check, has just ended.
  mutating func trackHealth(hasExecuted: Bool, now: Duration) {
    service.track(
      needsExec ? nil : current?.name, hasPassed: hasExecuted || !settings.hasHealth,
      startTimeout: settings.startTimeout, now: now)
    noteHealthOfGoodTree()
  }

  /// Records the health of the good tree while it is live.
  mutating func noteHealthOfGoodTree() {
    var updated = objections
    if !hasLeftGoodTree {
      if service.health?.isFailing == true || liveExec?.failure != nil {
        updated.insert(.unhealthy)
      } else if service.health?.isHealthy == true {
        updated.remove(.unhealthy)
      }
    }
    objections = updated
  }

  /// Whether the running `exec` waits for the health check of a version that the channel has withdrawn.
  package func awaitsHealthInVain(whileChannelNames named: ReleasedContent?) -> Bool {
    guard service.awaitsHealth, !isOnTrial, !isHolding, let named, let content else { return false }
    return named.version < content.version && !isRunning(named)
  }
}
