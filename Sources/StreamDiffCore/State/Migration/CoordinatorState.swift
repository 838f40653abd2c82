/// What one leader has measured of a migration, and what its tasks ask of each other. None of it is replicated.
///
/// The copier, the shadow reader and operators' commands report events. Times count from any fixed moment.
package struct CoordinatorState: Sendable {
  /// One round of the copier.
  package struct Round: Sendable {
    package let start: Duration
    /// Whether a caller waits for this round, which must then read the store's feed up to a barrier.
    package let isAwaited: Bool
    fileprivate let ticket: Int
  }

  /// Both sides as the copier last saw them.
  package struct Comparison: Sendable {
    package var groupRoot: Digest
    package var storeRoot: Digest
    /// The roots do not cover deadlines, which have a tree of their own on each side.
    package var areDeadlinesEqual = true
    /// Whether every difference is a key that the store has dropped at its deadline, and that the owning group has yet to
    /// remove, or a key that the plan leaves out. All live keys of the migration are then equal.
    package var differsOnlyByExpiry = false
    package var groupEntries = 0
    /// The number of keys that cannot be carried over, and the first of them.
    package var unsupportedKeys = 0
    package var skipped: [MigrationStatus.ListedKey] = []
    /// The store's keys, from which the shadow reader picks its probes.
    package var storeTree = MerkleTree()
    package var indexCacheBytes = 0

    package init(groupRoot: Digest, storeRoot: Digest) {
      self.groupRoot = groupRoot
      self.storeRoot = storeRoot
    }

    package var areLiveKeysEqual: Bool {
      differsOnlyByExpiry || (groupRoot == storeRoot && areDeadlinesEqual)
    }
  }

  /// The fields of the status that events set directly.
  private var reported: MigrationStatus
  /// The store's command that takes write rights away.
  private var revocation: String?
  private var isFollowing = false
  private var lastRound = Duration.zero
  /// When the copier began the round that it has not completed.
  private var roundStart: Duration?
  private var quietSince = Duration.zero
  private var barriersWanted = 0
  private var barriersPassed = 0
  /// `nil` outside the shadow phase.
  private var shadow: ShadowWindow?

  package private(set) var comparison: Comparison?
  package private(set) var estimatedKeys = 0
  /// How far the store's clock is at least ahead of the leader's, or behind it if negative.
  private var clockSkew: Duration?
  /// The number of changes in the store that this leader did not make.
  package private(set) var directWrites = 0
  /// The last call that went to the store, or may have gone there under another leader.
  package private(set) var lastCall: Duration?
  /// Set by a mismatch, until the copier has read the store again.
  package private(set) var needsVerification = false
  /// The limits of the last cutover or rollback command.
  package private(set) var limits = CutoverLimits()
  /// The owner that an operator is waiting for.
  package private(set) var wantedOwner: MigrationSide?

  package init(_ keyspace: KeyspaceName, _ record: MigrationRecord, now: Duration) {
    reported = MigrationStatus(of: keyspace, record)
    roundStart = now
    lastCall = record.storeIdentity.isEmpty ? nil : now
  }

  package var problem: String? { reported.problem }
  package var hasCompletedRound: Bool { lastRound > .zero }
  package var isShadowing: Bool { shadow != nil }
  /// `nil` outside the shadow phase.
  package var hasEnoughMatches: Bool? { shadow.map { $0.matches >= limits.matches } }

  /// Whether the last comparison found both sides equal and complete, and no read has contradicted it.
  package var areSidesEqual: Bool {
    guard let comparison, !needsVerification else { return false }
    return comparison.areLiveKeysEqual && comparison.unsupportedKeys == 0
  }

  // MARK: The copier

  package mutating func storeDescribed(estimatedKeys: Int, revocation: String) {
    self.estimatedKeys = estimatedKeys
    self.revocation = revocation
  }

  package mutating func counted(_ outcome: MigrationStatus.Outcome, _ records: Int) {
    reported.records[outcome, default: 0] += records
  }

  /// - Returns: whether the problem differs from the previous one.
  package mutating func failed(_ problem: String) -> Bool {
    exchange(&reported.problem, with: problem) != problem
  }

  /// The copier has read the store in full, and its feed has had no gap since.
  package mutating func beganFollowing(now: Duration) {
    reported.problem = nil
    isFollowing = true
    quietSince = now
  }

  package mutating func stoppedFollowing(now: Duration) {
    isFollowing = false
    shadow = nil
    wantedOwner = nil
    roundStart = roundStart ?? now
    reported.groupRoot = nil
    reported.storeRoot = nil
  }

  /// - Parameter share: the completed part of a full pass, from 0 to 1.
  package mutating func passAdvanced(to share: Double) { reported.progress = share }
  package mutating func indexed(entries: Int) { reported.storeEntries = entries }
  package mutating func measured(clockSkew: Duration) { self.clockSkew = clockSkew }
  package mutating func beganVerification() { shadow = nil }
  package mutating func endedVerification() { needsVerification = false }

  package mutating func sawPhase(_ phase: MigrationPhase, now: Duration) {
    shadow = phase == .shadow ? shadow ?? ShadowWindow(now: now) : nil
  }

  package mutating func sawDirectWrites(_ count: Int, now: Duration) {
    directWrites += count
    quietSince = now
  }

  package mutating func sawStrays() { shadow?.mismatched() }

  package mutating func beganRound(now: Duration) -> Round {
    roundStart = roundStart ?? now
    return Round(start: now, isAwaited: barriersWanted > barriersPassed, ticket: barriersWanted)
  }

  package mutating func compared(_ result: Comparison) {
    comparison = result
    reported.groupRoot = result.groupRoot
    reported.storeRoot = result.storeRoot
    reported.groupEntries = result.groupEntries
    reported.skipped = Array(result.skipped.prefix(MigrationStatus.listLimit))
  }

  package mutating func endedRound(_ round: Round, now: Duration) {
    barriersPassed = round.ticket
    lastRound = now - round.start
    roundStart = nil
  }

  // MARK: Clients and the shadow reader

  package mutating func forwardedCall(now: Duration) { lastCall = now }

  /// - Returns: a ticket for `hasPassedBarrier`.
  package mutating func barrierRequested() -> Int {
    barriersWanted += 1
    return barriersWanted
  }

  /// Whether a round that began after the request has ended; `nil` while the caller should wait for one.
  package func hasPassedBarrier(_ ticket: Int) -> Bool? {
    barriersPassed >= ticket ? true : isFollowing ? nil : false
  }

  /// - Parameter destination: `nil` if that read failed.
  package mutating func shadowRead(origin: Duration, destination: Duration?, isProbe: Bool, now: Duration) {
    shadow?.read(origin: origin, destination: destination, isProbe: isProbe, now: now)
  }

  /// Whether either side may have expired a key by now, so that its absence from one of them is no mismatch.
  /// - Parameter time: the leader's time of day.
  package func mayHaveExpired(_ deadline: KeyDeadline?, at time: KeyDeadline) -> Bool {
    deadline.isDue(at: time + (max(.zero, clockSkew ?? .zero) + CutoverLimits.maximumSkew))
  }

  package mutating func shadowMatched(_ count: Int) { for _ in 0..<count { shadow?.matched() } }

  package mutating func shadowMismatched() {
    shadow = nil
    needsVerification = true
  }

  package mutating func measured(memory: Int, now: Duration) { shadow?.measured(memory: memory, now: now) }

  // MARK: Changing the owner

  package mutating func limitsRequested(_ limits: CutoverLimits) { self.limits = limits }

  /// A copier that is not following the store would never answer, so the request then has no effect.
  package mutating func ownerRequested(_ side: MigrationSide) { if isFollowing { wantedOwner = side } }

  package mutating func switched(in timing: MigrationStatus.Timing) {
    reported.lastCutover = timing
    reported.lastAbort = nil
    shadow = nil
  }

  package mutating func aborted(because reason: String) { reported.lastAbort = reason }
  package mutating func ownerRequestAnswered() { wantedOwner = nil }

  // MARK: Status

  /// - Parameter pushes: the number of running pushes to the keyspace.
  package func status(of record: MigrationRecord, pushes: Int, now: Duration) -> MigrationStatus {
    var status = reported
    status.owner = record.owner
    status.phase = record.phase
    status.epoch = record.epoch
    status.problem = record.suspension?.description ?? status.problem
    status.lag = max(lastRound, now - (roundStart ?? now))
    var evidence = CutoverEvidence()
    evidence.isFollowing = isFollowing && !needsVerification
    evidence.areRootsEqual = status.groupRoot == nil ? nil : comparison?.areLiveKeysEqual
    evidence.deadlinesDiffer = status.groupRoot == status.storeRoot && evidence.areRootsEqual == false
    evidence.clockSkew = clockSkew
    evidence.lag = status.lag
    evidence.unsupportedKeys = comparison?.unsupportedKeys ?? 0
    evidence.pushes = pushes
    if isFollowing { evidence.quiet = now - quietSince }
    if let shadow { evidence.shadow = shadow.summary(over: limits.window, now: now) }
    status.gates = evidence.gates(for: record, limits)
    status.notes = notes(on: record, evidence)
    return status
  }

  private func notes(on record: MigrationRecord, _ evidence: CutoverEvidence) -> [String] {
    var notes: [String] = []
    if isShadowing, evidence.shadow.clientReads == 0 {
      notes.append("No client read within the window: the gates rest on probes of random keys.")
    }
    if record.stage != .copy, reported.groupRoot == KeyspacePosition.empty.root,
      evidence.areRootsEqual == true
    {
      notes.append("Neither side has a key to migrate: check --prefix and --keyspace.")
    }
    if evidence.unsupportedKeys > 0 {
      notes.append(
        "Remove the skipped keys from the store, or repeat `streamdiff migrate start` with --skip PREFIX or --exclude GLOB."
      )
    }
    if let clockSkew, max(clockSkew, .zero - clockSkew) > CutoverLimits.maximumSkew {
      notes.append(
        "The store's clock is \(clockSkew > .zero ? "ahead of" : "behind") the leader's, so the two expire keys at "
          + "different moments: synchronize the clocks.")
    }
    if record.owner == .store, let revocation {
      let step = record.plan.origin == .store ? "the cutover" : "a rollback"
      notes.append("Before \(step), revoke the applications' write rights: \(revocation)")
    }
    return notes
  }
}
