import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores
import StreamDiffWire

/// A forwarded write that the store may have applied. The next epoch finds out, if the write has a session.
struct WriteInDoubt: Error {
  let cause: any Error
}

/// One epoch's access to the store. It exists only after older epochs are fenced and their receipts are in the log.
final class StoreLink: Sendable {
  private struct State: Sendable {
    var writes: ForwardedWrites
    /// Why the epoch has to end.
    var failure: (any Error)?
    /// Receipts whose outcome is in the session table.
    var settled: [StoreReceipt] = []
  }

  /// Receipts that wait for their removal. The next epoch removes any beyond these.
  private static let maximumSettled = 1 << 16
  /// How often a change of a deadline reads the key's value and expects it.
  private static let conditionalAttempts = 8
  private static let checkPeriod = Duration.milliseconds(500)

  let store: any ExternalStore
  let epoch: LogIndex
  let prover: StoreProver
  private let keyspace: MigratingKeyspace
  private let state: AsyncCondition<State>

  /// - Parameters:
  ///   - epoch: the index of the claim that led to `record`.
  ///   - previous: the epoch before that claim.
  init(
    fencing store: any ExternalStore, _ record: MigrationRecord, epoch: LogIndex,
    after previous: LogIndex? = nil,
    in keyspace: MigratingKeyspace
  ) async throws {
    guard record.epoch == epoch else { throw MigrationSuperseded() }
    let prover = try await StoreProver(store, record, after: previous, in: keyspace)
    let identity = try await store.fence(
      prover.claim,
      expecting: record.storeIdentity.isEmpty ? nil : StoreIdentity(record.storeIdentity))
    let receipts: [StoreReceipt]
    do {
      // The first judgment also fixes the branch of the store's history from which the receipts are read.
      try await record.owner == .store ? prover.prove() : prover.check()
      if identity.text != record.storeIdentity {
        try await keyspace.commit(.identify(identity.text), epoch: epoch)
      }
      receipts = try await store.receipts()
      if record.owner == .store {
        if !receipts.isEmpty { try await prover.prove() }
        try await Self.settle(receipts, epoch: epoch, in: keyspace)
      } else if !receipts.isEmpty {
        // They may prove writes that `--accept-loss` gave up.
        try await store.remove(receipts)
      }
    } catch let error as StoreError where error.isFailover && record.owner == .store {
      // A further failover since the fence is for the next epoch to judge.
      throw StoreError(.gap, error.detail)
    }
    self.store = store
    self.prover = prover
    self.epoch = epoch
    self.keyspace = keyspace
    state = AsyncCondition(
      State(writes: ForwardedWrites(epoch: epoch), settled: record.owner == .store ? receipts : []))
  }

  private static func settle(_ receipts: [StoreReceipt], epoch: LogIndex, in keyspace: MigratingKeyspace)
    async throws
  {
    let latest = Dictionary(receipts.map { ($0.session, $0.ordinal) }, uniquingKeysWith: max)
    try await withThrowingTaskGroup(of: LogIndex.self) { group in
      for (count, (session, ordinal)) in latest.enumerated() {
        if count >= 256 { _ = try await group.next() }
        group.addTask {
          try await keyspace.commit(.settle(session, ordinal, isConflict: false), epoch: epoch)
        }
      }
      try await group.waitForAll()
    }
  }

  // MARK: The epoch

  /// - Returns: the present record.
  /// - Throws: why this epoch is over.
  @discardableResult
  func check() throws -> MigrationRecord {
    try Task.checkCancellation()
    if let failure = prover.failure ?? state.withLock({ $0.failure }) { throw failure }
    guard let record = keyspace.record, record.epoch == epoch else { throw MigrationSuperseded() }
    return record
  }

  func end(because error: any Error) { state.update { $0.failure = $0.failure ?? error } }

  /// Ends the epoch unless it is safe to go on after `error`.
  func note(_ error: any Error) {
    switch (error as? StoreError)?.code {
    case .unknownOutcome, .fenced, .replaced, .denied: end(because: error)
    case .unavailable, .gap, .full, .unsuitable: break
    case nil: if error is MigrationRecord.Suspension { end(because: error) }
    }
  }

  /// A step whose outcome is unknown ends the epoch, so that it cannot take effect after later ones.
  @discardableResult
  func commit(_ action: MigrationAction) async throws -> LogIndex {
    do { return try await keyspace.commit(action, epoch: epoch) } catch let error as ReplicaError
      where error.code != .readOnly
    {
      end(because: error)
      throw error
    }
  }

  /// Commits entries that were read from the owning store, once the store has proved that it lost nothing before.
  /// - Parameter deadlines: operations for `KeyspaceName.deadlines`, on other keys.
  func copy(_ operations: [Operation], deadlines: [Operation] = []) async throws {
    guard !operations.isEmpty || !deadlines.isEmpty else { return }
    try await prover.prove()
    for part in try operations.logEntries() { try await commit(.copy(part)) }
    for part in try deadlines.logEntries() { try await commit(.copyDeadlines(part)) }
  }

  /// Notices a demotion or an eviction while nothing is copied.
  func checkStorePeriodically() async {
    while (try? await Task.sleep(for: Self.checkPeriod)) != nil {
      do { try await prover.check() } catch { if !Task.isCancelled { note(error) } }
      if store.fenceRefusal != nil, (try? await store.refusesFence()) == false {
        end(because: StoreError(.unavailable, "\(store.address) accepts writes again, and is being fenced"))
      }
    }
  }

  /// Waits for the forwarded writes in flight, each of which has a timeout.
  /// - Returns: whether all outcomes are known.
  @discardableResult
  func drain() async -> Bool { await state.wait { $0.writes.inFlight == 0 ? $0.writes.isDrained : nil } }

  func removeReceiptsPeriodically() async {
    while (try? await Task.sleep(for: .seconds(1))) != nil {
      let receipts = state.withLock { exchange(&$0.settled, with: []) }
      // A receipt that stays does no harm.
      if !receipts.isEmpty { try? await store.remove(receipts) }
    }
  }

  // MARK: Clients' calls

  func record(of key: [UInt8]) async throws -> StoreRecord {
    guard prover.failure == nil else { throw StoreError(.unavailable, "the store has changed") }
    do { return try await store.read([key])[0] } catch {
      note(error)
      throw error
    }
  }

  /// Forwards a write. The caller allows one attempt per session at a time.
  /// - Parameter isOnDeadline: whether the operation is addressed to `KeyspaceName.deadlines`.
  /// - Returns: `nil` if nothing was sent and the write needs another route.
  /// - Throws: `WriteInDoubt`, or why the write had no effect.
  func forward(_ operation: Operation, isOnDeadline: Bool, receipt: StoreReceipt?, ledger: SharedLedger)
    async throws
    -> WriteResult?
  {
    guard prover.failure == nil,
      state.withLock({ $0.failure == nil && $0.writes.begin(under: keyspace.record) })
    else { return nil }
    var isSettled = true
    defer { state.update { $0.writes.end(isSettled: isSettled) } }
    do {
      if let receipt, let answer = try await recordedAnswer(to: receipt) { return answer }
      let outcome =
        try await isOnDeadline
        ? sendDeadline(operation, receipt, ledger) : send(ForwardedWrite(operation), receipt, ledger)
      if case .unsupported(let reason) = outcome { throw GRPCStatus(unsupported: operation.key, reason) }
      if outcome == .applied {
        if operation.change == .delete, !isOnDeadline { prover.noteDeletion() }
        do { try await prover.prove() } catch { throw WriteInDoubt(cause: error) }
      }
      let index = try await settle(receipt, isConflict: outcome != .applied)
      return (
        index, .applied(operations: 1, conflicts: outcome == .applied ? [] : [receipt?.ordinal ?? Ordinal(1)])
      )
    } catch let doubt as WriteInDoubt {
      isSettled = false
      end(because: doubt.cause)
      throw doubt
    }
  }

  private func recordedAnswer(to receipt: StoreReceipt) async throws -> WriteResult? {
    let state = keyspace.replica.store
    let session = try await keyspace.environment.pool.run { try state.session(receipt.session) }
    return state.sessions.answer(to: receipt.ordinal, of: receipt.session, record: session).map {
      (state.appliedIndex, $0)
    }
  }

  /// The last attempt expects no value, so that a key that changes constantly still gets its deadline. The copier then takes
  /// that change for a direct write, which only delays a cutover.
  private func sendDeadline(_ operation: Operation, _ receipt: StoreReceipt?, _ ledger: SharedLedger)
    async throws
    -> StoreOutcome
  {
    let key = operation.key
    let deadline: KeyDeadline? =
      if case .put(let bytes) = operation.change { KeyDeadline(bytes: bytes) } else { nil }
    for _ in 0..<Self.conditionalAttempts {
      guard let value = try await record(of: key).value else { break }
      let outcome = try await send(
        ForwardedWrite(setting: deadline, of: key, holding: value), receipt, ledger)
      guard case .conflict(current: .some) = outcome else { return outcome }
    }
    return try await send(ForwardedWrite(setting: deadline, of: key, holding: nil), receipt, ledger)
  }

  private func send(_ forwarded: ForwardedWrite, _ receipt: StoreReceipt?, _ ledger: SharedLedger)
    async throws -> StoreOutcome
  {
    do {
      return try await ledger.noting(forwarded.effects) {
        try await store.write(forwarded.write, receipt: receipt)
      }
    } catch {
      note(error)
      switch (error as? StoreError)?.code {
      case .unavailable, .fenced, .denied, .full, .unsuitable: throw error
      case .unknownOutcome, .replaced, .gap, nil: throw WriteInDoubt(cause: error)
      }
    }
  }

  private func settle(_ receipt: StoreReceipt?, isConflict: Bool) async throws(WriteInDoubt) -> LogIndex {
    guard let receipt else { return keyspace.replica.store.appliedIndex }
    do {
      let index = try await commit(.settle(receipt.session, receipt.ordinal, isConflict: isConflict))
      state.withLock { if !isConflict, $0.settled.count < Self.maximumSettled { $0.settled.append(receipt) } }
      return index
    } catch {
      throw WriteInDoubt(cause: error)
    }
  }
}

typealias WriteResult = (index: LogIndex, outcome: StateMachine.Outcome)
typealias SharedLedger = AsyncCondition<WriteLedger>

extension SharedLedger {
  /// Records operations as ours while `write` sends them to the store.
  func noting<Value>(_ operations: [Operation], _ write: () async throws -> Value) async rethrows -> Value {
    var hash = SHA256()
    let writes = operations.flatMap { WriteLedger.Write.effects(of: $0, using: &hash) }
    withLock { for write in writes { $0.begin(write) } }
    defer { withLock { for write in writes { $0.end(write) } } }
    return try await write()
  }
}

extension GRPCStatus {
  init(unsupported key: [UInt8], _ reason: UnsupportedReason) {
    self.init(
      .failedPrecondition,
      "the key \(printable(key.prefix(200))) \(reason) in the store: use the store's own client for it"
        + (reason == .ttl ? ", or repeat `streamdiff migrate start` with --ttl" : ""))
  }
}
