import Logging
import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores
import StreamDiffWire

/// What the tasks of one coordinator tell each other and `migrate status`. Times are on the replica's clock.
final class MigrationProgress: Sendable {
  struct State: Sendable {
    /// The fields that the copier measures.
    var status: MigrationStatus
    var link: StoreLink?
    var store: StoreDescription?
    var isFollowing = false
    /// The store's keys at the last comparison, for probes.
    var tree = MerkleTree()
    var indexCacheBytes = 0
    var unsupportedKeys = 0
    var lastRound = Duration.zero
    /// When the copier began the round that it has not completed.
    var roundStart: Duration?
    var quietSince = Duration.zero
    /// The last call that went to the store, or may have gone there under another leader.
    var lastCall: Duration?
    /// `nil` outside the shadow phase.
    var shadow: ShadowWindow?
    /// Set by a mismatch, until the store has been read again.
    var needsVerification = false
    /// Those of the last cutover or rollback command.
    var limits = CutoverLimits()
    /// The owner that an operator is waiting for.
    var wantedOwner: MigrationSide?
    var barriersWanted = 0
    var barriersPassed = 0
  }

  let state: AsyncCondition<State>
  let ledger = SharedLedger(WriteLedger())
  private let keyspace: MigratingKeyspace

  init(_ keyspace: MigratingKeyspace, _ record: MigrationRecord) {
    let now = keyspace.replica.now
    self.keyspace = keyspace
    state = AsyncCondition(
      State(
        status: MigrationStatus(of: keyspace.name, record), roundStart: now,
        lastCall: record.storeIdentity.isEmpty ? nil : now))
  }

  var link: StoreLink? { state.withLock { $0.link } }
  var problem: String? { state.withLock { $0.status.problem } }

  func count(_ outcome: MigrationStatus.Outcome, _ records: Int = 1) {
    guard records > 0 else { return }
    state.withLock { $0.status.records[outcome, default: 0] += records }
    keyspace.environment.metrics.count(outcome, records)
  }

  /// Logs a problem once, however often it recurs.
  func failed(_ error: any Error) {
    let problem = (error as? GRPCStatus)?.message ?? "\(error)"
    if state.update({ exchange(&$0.status.problem, with: problem) }) != problem {
      keyspace.log(.warning, problem)
    }
  }

  func stoppedFollowing() {
    state.update { state in
      state.isFollowing = false
      state.shadow = nil
      state.wantedOwner = nil
      state.roundStart = state.roundStart ?? keyspace.replica.now
      state.status.groupRoot = nil
      state.status.storeRoot = nil
    }
  }

  /// Waits until the copy has every write that either side acknowledged before the call.
  /// - Returns: `false` if the copier is not following the store.
  func catchUp() async throws -> Bool {
    let ticket = state.withLock { state in
      state.barriersWanted += 1
      return state.barriersWanted
    }
    return try await state.waitUnlessCancelled {
      $0.barriersPassed >= ticket ? true : $0.isFollowing ? nil : false
    }
  }

  /// Has the copier try once to change the owner, and waits for the end of that attempt.
  func requestOwner(_ side: MigrationSide) async {
    state.withLock { if $0.isFollowing { $0.wantedOwner = side } }
    await state.wait { $0.wantedOwner == nil ? () : nil }
  }

  func status(of record: MigrationRecord) -> MigrationStatus {
    let state = state.withLock { $0 }
    let now = keyspace.replica.now
    var status = state.status
    status.owner = record.owner
    status.phase = record.phase
    status.epoch = record.epoch
    status.problem = record.suspension?.description ?? status.problem
    status.lag = max(state.lastRound, now - (state.roundStart ?? now))
    var evidence = CutoverEvidence()
    evidence.isFollowing = state.isFollowing && !state.needsVerification
    evidence.areRootsEqual = status.groupRoot.map { $0 == status.storeRoot }
    evidence.lag = status.lag
    evidence.unsupportedKeys = state.unsupportedKeys
    evidence.pushes = keyspace.environment.pushes(keyspace.name)
    if state.isFollowing { evidence.quiet = now - state.quietSince }
    if let shadow = state.shadow {
      evidence.shadow = shadow.summary(over: state.limits.window, now: now)
      if evidence.shadow.clientReads == 0 {
        status.notes.append("No client read within the window: the gates rest on probes of random keys.")
      }
    }
    status.gates = evidence.gates(for: record, state.limits)
    if record.stage != .copy, status.groupRoot == KeyspacePosition.empty.root,
      status.storeRoot == status.groupRoot
    {
      status.notes.append("Neither side has a key to migrate: check --prefix and --keyspace.")
    }
    if state.unsupportedKeys > 0 {
      status.notes.append(
        "Remove the skipped keys from the store, or repeat `streamdiff migrate start` with --skip PREFIX.")
    }
    if record.owner == .store, let store = state.store {
      let step = record.plan.origin == .store ? "the cutover" : "a rollback"
      status.notes.append(
        "Before \(step), revoke the applications' write rights: \(store.revocation)")
    }
    return status
  }
}
