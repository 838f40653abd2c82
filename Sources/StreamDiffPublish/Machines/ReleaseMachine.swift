package import StreamDiffCore

/// Decides each step of publishing, promoting and rolling back. It performs no I/O: the driver performs `action`, and passes
/// the result to `step`, until the machine finishes.
///
///     publish    read ─▶ push ─▶ read ─▶ move ─▶ wait
///     --via      read ─▶ survey ─▶ push ─▶ read ─▶ move the canaries ─▶ wait ─▶ read ─▶ move ─▶ wait
///     promote    read ─▶ compare ─▶ wait for the canaries ─▶ read ─▶ move ─▶ wait
///     rollback   read ─▶ move ─▶ wait
///
/// A move in batches is followed by `watch` and another read.
///
/// Each move is conditional on the read before it. If it fails, the machine reads and decides again. The process may be killed
/// after any action, since all lasting state is in the tags.
///
/// A repository has no reports. There the machine only reads, pushes, compares and moves, and its last wait ends at once.
///
/// If the channel has moved since the job began, a move to a lower number or a removal stops the job. A move past the
/// job's version overtakes it. After any other move, the job runs the deletion guard against the channel's new version,
/// and goes on. If other pushes displace its version before the move, it pushes again, up to five times.
///
/// Content that equals the channel's makes no version, but the job still repairs known damage and waits. A job never
/// moves a channel down, so with `--via`, canaries at a higher number get that content as a new version.
///
/// It keeps the channel's position from its first read, because any rollback after that read must win.
package struct ReleaseMachine: Sendable {
  /// What the running `read` is for.
  private enum Purpose {
    case start
    case move
    /// Finds out whether another client has caused this failure.
    case recovery(from: Action, Fault)
    case channelsLeft
    /// Follows the end of a rollout.
    case ownRollout
    indirect case otherRollout(BatchRollout)
  }

  /// Each repetition follows a change by another client.
  private static let maximumRecoveries: Int = 32
  /// A keyspace that keeps few versions may forget one before its move, so that the push is repeated.
  private static let maximumPushes: Int = 5

  package let goal: Goal
  package let target: VersionTag
  package private(set) var action: Action
  /// Where a rollback would lead from the version that this release has put on `target`.
  package private(set) var undo: RollbackTarget?

  let guardsDeletions: Bool
  /// Whether the job may release content that was withdrawn.
  let allowsWithdrawn: Bool
  /// `false` for a repository, whose machines tell nobody what they run.
  let hasReports: Bool
  /// `nil` if all machines switch at once.
  let batches: BatchPolicy?
  /// `false` if the user has not asked for the batches. Machines that cannot take turns are then no reason to refuse.
  let requiresTurns: Bool
  /// Whether the user has given a size for the batches, which may be `all`. A version's default does not count.
  let hasChosenPace: Bool
  /// A release in batches does not start with fewer machines.
  let expectedMachines: Int
  /// The channel that is to move next.
  var channel: VersionTag
  var candidate: Version?
  var rollback: RollbackTarget?
  /// The root of the target's version against which the deletion guard has passed the candidate.
  var judgedRoot: Digest?
  /// The channels when the job began. A rollback since then wins.
  var start: [VersionTag: ChannelPosition] = [:]
  private(set) var reports: RolloutStatus?
  var stage: Stage?
  var plan: MovePlan?
  /// The ids of the rollouts that this job has ended itself.
  var endedRollouts: Set<LogIndex> = []
  /// The channels for whose silent machines the job has waited.
  var awaitedFleets: Set<VersionTag> = []
  /// The phases of the halted returns for which the job has waited.
  var awaitedHalts: Set<LogIndex> = []
  /// The results of the waits for the channels that no other job has moved meanwhile.
  private(set) var gates: [VersionTag: RolloutGate] = [:]

  private(set) var latest: [VersionTag: ChannelPosition] = [:]
  private var purpose: Purpose = .start
  private var recoveries: Int = 0
  private var pushes: Int = 0

  package init(
    _ goal: Goal, on target: VersionTag, guardsDeletions: Bool = true, allowsWithdrawn: Bool = false,
    batches: BatchPolicy? = nil, requiresTurns: Bool = true, usesDefaultPace: Bool = true,
    expectedMachines: Int = 0, hasReports: Bool = true
  ) {
    let needsReports = batches != nil || goal.pushes && goal.canaries != nil
    precondition(hasReports || !needsReports, "batches and canaries need reports")
    self.hasReports = hasReports
    precondition(goal.canaries != target, "\(target) cannot be its own canary")
    self.goal = goal
    self.target = target
    self.guardsDeletions = guardsDeletions
    self.allowsWithdrawn = allowsWithdrawn
    self.batches = batches
    self.requiresTurns = requiresTurns
    hasChosenPace = batches != nil && requiresTurns || !usesDefaultPace
    self.expectedMachines = expectedMachines
    channel = goal.canaries ?? target
    action = .read(
      [target, goal.canaries].compactMap(\.self), withReports: goal.isRollback || batches != nil)
  }

  /// What `target` named when the job began.
  package var initialVersion: UInt64? { start[target]?.version }

  /// The keyspace's ledger when the job began.
  package var ledger: ReleaseLedger { start[target]?.ledger ?? ReleaseLedger() }

  /// Takes the result of `action`.
  package mutating func step(_ event: Event) { action = next(after: event) }

  private mutating func next(after event: Event) -> Action {
    switch (action, event) {
    case (_, .failed(let fault)): return failed(fault)
    case (.read, .read(let positions, let reports)): return took(positions, reports)
    case (.survey, .surveyed(let status)): return surveyed(status)
    case (.push, .pushed(let version)):
      candidate = version
      return version == nil ? .finish(.done) : read(for: .move)
    case (.compare(let from, _), .done):
      judgedRoot = from.root
      return decide()
    case (.move(let move), .moved(let position)):
      latest[channel] = position
      if let current = position.current, current.number == stage?.version.number { stage?.version = current }
      return moved(by: move)
    case (.awaitFleet, .done), (.awaitReturn, .done): return read(for: .move)
    case (.watch(let rollout, isOwn: false), .watched(let last)):
      // A later job may replace the record before the next read.
      let position = position(of: channel)
      if let refusal = refusal(afterDropOf: last, for: position.version) { return .finish(.refused(refusal)) }
      return read(for: .otherRollout(rollout))
    case (.watch, .watched(let rollout)):
      stage?.rollout = rollout
      return read(for: .ownRollout)
    case (.watch, .done): return stage?.change == .rollingOut ? wait() : continuePlan()
    case (.tag, .done), (.untag, .done): return continuePlan()
    case (.readNaming, .named(let lineage)): return named(lineage)
    case (.renew, .done): return renewed()
    case (.retry, .done): return wait()
    case (.wait(let stage, _), .waited(let gate, let hasChannelMoved)):
      return waited(for: stage, gate, hasChannelMoved: hasChannelMoved)
    default: preconditionFailure("\(event) does not answer \(action)")
    }
  }

  // MARK: Reading

  func position(of channel: VersionTag) -> ChannelPosition {
    guard let position = latest[channel] else { preconditionFailure("\(channel) has not been read") }
    return position
  }

  var census: FleetCensus { FleetCensus(of: position(of: channel), in: reports) }

  private mutating func read(for purpose: Purpose) -> Action {
    self.purpose = purpose
    return .read([target, goal.canaries].compactMap(\.self), withReports: true)
  }

  private mutating func took(_ positions: [ChannelPosition], _ reports: RolloutStatus?) -> Action {
    let before = latest
    for position in positions { latest[position.channel] = position }
    self.reports = reports ?? self.reports
    switch purpose {
    case .start:
      start = latest
      let moving = goal.pushes ? [channel, target] : [target]
      if let refusal = moving.compactMap(batchRefusal).first { return .finish(.refused(refusal)) }
      if case .publish(let via?) = goal { return .survey(via) }
      return decide()
    case .move: return decide()
    case .ownRollout: return settle()
    case .otherRollout(let rollout): return dequeue(after: rollout)
    case .recovery(let failed, let fault): return recover(from: failed, fault, readBefore: before)
    case .channelsLeft:
      let channels = positions.filter(isChannel)
      stage?.channelsLeft = channels.map(\.channel)
      return wait()
    }
  }

  mutating func decide() -> Action {
    switch goal {
    case .publish: candidate == nil ? push() : advance()
    case .promote(let from, let approved): channel == from ? admit(from, approved: approved) : advance()
    case .rollback(let version, let condition): rollBack(to: version, if: condition)
    }
  }

  // MARK: Pushing

  mutating func push() -> Action {
    pushes += 1
    guard pushes <= Self.maximumPushes else { return .finish(.refused(.contended)) }
    let position = position(of: target)
    candidate = nil
    channel = goal.canaries ?? target
    judgedRoot = position.current?.root
    var baseline = Baseline(
      version: position.current, isNewest: position.isAtNewest, substitutes: substitutes,
      stable: position.stableForNewChannel, newest: position.versions.first)
    let moved = [target.description, channel.description]
    let others = position.versions.filter { $0.tagsWithoutMarks.contains { !moved.contains($0) } }
    baseline.rootsOfOtherChannels = Set(others.map(\.root))
    let recent = position.versions.filter { $0.number >= position.version ?? 0 || !$0.tags.isEmpty }
    baseline.currentRoots = Set(recent.map(\.root))
    baseline.withdrawals = refusedContent
    // A new `stable` takes over the readers of the newest version, and those can lose files.
    let isFirstPreview = position.current == nil && target != .stable && position.find(.tag(.stable)) == nil
    baseline.losesNoFile = isFirstPreview && !position.hasNoVersions
    if exceededLimit(movingTo: TagTable.nextVersion) != nil {
      let retained = substitutes + position.versions.prefix(1)
      baseline.admittedRoots = Set(retained.filter { exceededLimit(movingTo: $0.number) == nil }.map(\.root))
    }
    return .push(baseline)
  }

  /// What has been withdrawn from the channels that the job moves.
  private var refusedContent: [Digest: ReleaseLedger.Withdrawal] {
    guard !allowsWithdrawn else { return [:] }
    let positions = [target, goal.canaries].compactMap(\.self).map(position)
    let withdrawals = positions.flatMap { $0.withdrawals(retryingFailed: batches != nil) }
    return Dictionary(withdrawals.map { ($0.root, $0) }) { first, _ in first }
  }

  /// The limit on tags that keeps the job's remaining channels from moving to a version. A repository has its own limits.
  private func exceededLimit(movingTo number: UInt64) -> TagTable.Limit? {
    guard hasReports else { return nil }
    return (channel == target ? [target] : [channel, target]).map(position).exceededLimit(movingTo: number)
  }

  /// The channels' versions that make a push unnecessary, because no channel would have to move down to reach them.
  private var substitutes: [Version] {
    let positions = [target, goal.canaries].compactMap(\.self).map(position)
    guard !positions.contains(where: \.hasFailedCandidate) else { return [] }
    let named = positions.compactMap(\.current)
    let rolling = positions.filter { $0.rollout?.isRunning == true }
    return (named + rolling.compactMap(\.candidate)).filter { version in
      named.allSatisfy { $0.number <= version.number || $0.root == version.root }
    }
  }

  // MARK: Moving

  mutating func move(to version: Version, as kind: Move.Kind) -> Action {
    let position = position(of: channel)
    if let limit = exceededLimit(movingTo: version.number) { return .finish(.refused(.tooManyTags(limit))) }
    if let action = checkFleet() { return action }
    if let refusal = batchRefusal(on: channel) { return .finish(.refused(refusal)) }
    let pacing = pacingOfMove()
    plan = MovePlan(from: position, to: version, as: kind, by: hasReports ? census : nil, pacing: pacing)
    var stage = Stage(channel: channel, version: version, change: .moved, previous: position.version)
    if pacing?.movesFirst == false { stage.change = .rollingOut }
    if position.rollout?.phase == .advancing { stage.ended = position.rollout }
    stage.keepsContent = position.current?.root == version.root
    stage.unretained = plan?.unretained
    stage.rollback = rollback
    // `publish` has refused such content, or its user has allowed it by name.
    if !goal.pushes { stage.withdrawal = position.withdrawal(of: version.root) }
    if position.current == nil { stage.followedInstead = reports?.followedChannels(insteadOf: channel) ?? [] }
    self.stage = stage
    return continuePlan()
  }

  mutating func continuePlan() -> Action {
    if let next = plan?.next() { return next }
    let others = tagsOfWithdrawnContent
    guard !others.isEmpty else { return wait() }
    purpose = .channelsLeft
    return .read(others, withReports: false)
  }

  /// Leaves the channel where it is.
  mutating func stay(awaiting version: Version, on channel: VersionTag, _ change: Stage.Change) {
    self.channel = channel
    plan = nil
    stage = Stage(channel: channel, version: version, change: change, previous: position(of: channel).version)
  }

  // MARK: Waiting

  func wait() -> Action {
    guard let stage else { preconditionFailure("\(channel) has no version to wait for") }
    return .wait(stage, channel == target ? .connected : .canaries)
  }

  private mutating func waited(for stage: Stage, _ gate: RolloutGate?, hasChannelMoved: Bool) -> Action {
    // A dropped candidate has never been on its channel.
    if !hasChannelMoved || stage.isHalted { gates[stage.channel] = gate }
    guard channel == target else {
      guard gate?.verdict == .done else { return .finish(.refused(.canariesFailed(stage.version.number))) }
      channel = target
      return read(for: .move)
    }
    // After another job's move, a rollback would withdraw that job's version.
    let position = position(of: target)
    let isOwnVersion = stage.change == .moved && position.version == stage.version.number && !hasChannelMoved
    if isOwnVersion, !stage.keepsContent, !position.isRolledBack,
      position.rollout == nil
    {
      undo = position.rollbackTarget(by: FleetCensus(of: position, in: gate?.status ?? reports))
    }
    return .finish(.done)
  }

  // MARK: Failures

  private mutating func failed(_ fault: Fault) -> Action {
    switch (action, purpose) {
    case (.tag(_, let version), _):
      if version != candidate?.number { stage?.unretained = version }
      plan?.keepMarks()
      return continuePlan()
    // The next release removes the mark.
    case (.untag, _): return continuePlan()
    case (.retry, _), (.read, .channelsLeft): return wait()
    case (.wait(let stage, _), _) where channel == target:
      return waited(for: stage, nil, hasChannelMoved: false)
    case (.push, _), (.compare, _), (.move, _), (.readNaming, _), (.renew, _):
      return fault == .fatal ? .finish(.failed) : read(for: .recovery(from: action, fault))
    default: return .finish(.failed)
    }
  }

  private mutating func recover(
    from failed: Action, _ fault: Fault, readBefore before: [VersionTag: ChannelPosition]
  ) -> Action {
    let position = position(of: channel)
    let hasRolloutChanged = position.rollout?.phaseStart != before[channel]?.rollout?.phaseStart
    if case .move(let move) = failed, fault == .unknown {
      let moves = position.moves(since: before[channel] ?? position)
      // A move that is not recorded may still be on its way, so its outcome stays unknown.
      let hasStarted =
        hasRolloutChanged && move.pacing != nil && position.rollout?.content.version == move.version
      return hasStarted || moves.contains { $0.to == move.version } ? moved(by: move) : .finish(.failed)
    }
    let hasMoved = before.values.contains { self.position(of: $0.channel).hasMoved(since: $0) }
    let hasExpired = candidate.map { position.find($0) == nil } ?? false
    guard fault == .rejected, hasMoved || hasExpired || hasRolloutChanged else { return .finish(.failed) }
    recoveries += 1
    return recoveries > Self.maximumRecoveries ? .finish(.refused(.contended)) : decide()
  }
}
