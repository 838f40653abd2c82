import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores

/// Maintains the `StoreProof` for one epoch. It runs one round at a time, and callers that wait meanwhile share the next.
final class StoreProver: Sendable {
  private struct State: Sendable {
    /// As committed.
    var proof: StoreProof
    var incarnation: String?
    var begun: UInt64 = 0
    var ended: UInt64 = 0
    /// How many rounds of this epoch found that Redis may have hidden evictions.
    var doubts = 0
    /// The value of `doubts` before the last comparison that found no key missing.
    var resolvedDoubts: Int?
    /// The first round that follows the last deletion, and the last round that succeeded.
    var deletionRound: UInt64 = 0
    var provedRound: UInt64 = 0
    /// `StoreProof.unmarkedDeletions` of the earlier epochs, until this one has read all keys.
    var uncheckedDeletions: UInt64?
    /// The error of the last round.
    var failure: (any Error)?
    /// An error after which no round of this epoch may succeed.
    var finalFailure: (any Error)?
  }

  let claim: StoreClaim
  private let store: any ExternalStore
  private let keyspace: MigratingKeyspace
  private let state: AsyncCondition<State>

  /// - Parameter previous: the last epoch whose proof is still in force, if the caller knows it.
  init(
    _ store: any ExternalStore, _ record: MigrationRecord, after previous: LogIndex?,
    in keyspace: MigratingKeyspace
  ) async throws {
    let controls = keyspace.replica.store.controls
    let proof = StoreProof(continuing: controls.storeProof(of: keyspace.name), record, after: previous)
    guard controls.migration(of: keyspace.name)?.epoch == record.epoch else { throw MigrationSuperseded() }
    // From here on the log refuses the proofs of older epochs.
    let stored = controls[StoreProof.key(of: keyspace.name)]
    if stored != proof.encode() { try await keyspace.replaceProof(stored, with: proof) }
    var claim = StoreClaim(record)
    claim.allowsFailover = proof.allowsFailover
    self.claim = claim
    self.store = store
    self.keyspace = keyspace
    state = AsyncCondition(State(proof: proof, uncheckedDeletions: proof.unmarkedDeletions))
  }

  var mayEvict: Bool { state.withLock { $0.proof.servers.contains { $0.policy == .allKeys } } }

  /// While `StoreProof.needsComparison` holds: the number to pass to `resolve` after a barrier and a comparison.
  var doubt: Int? { state.withLock { $0.proof.needsComparison ? $0.doubts : nil } }

  /// Records that the store lacked no key. This has no effect if another doubt has arisen since `doubt` was read.
  func resolve(_ doubt: Int) async throws {
    state.withLock { $0.resolvedDoubts = doubt }
    try await prove()
  }

  /// Call it before copying direct deletions.
  /// - Throws: if they may be evictions, or the store has lost writes.
  func checkDeletions() async throws {
    try await check()
    if doubt != nil { throw await end(for: .possiblyEvicted) }
  }

  /// Whether a restore of etcd may have undone deletions without lowering the mark.
  var mayHaveRestoredKeys: Bool { state.withLock { $0.uncheckedDeletions != nil } }

  /// Call it before copying keys that the group lacks.
  /// - Throws: if a restore has brought one of them back.
  func checkAreNew(_ keys: [[UInt8]]) async throws {
    guard let revision = state.withLock({ $0.uncheckedDeletions }), !keys.isEmpty,
      let store = store as? any RevisionedStore
    else { return }
    if try await store.holdsAny(of: keys, unchangedSince: revision) { throw await end(for: .lostWrites) }
  }

  /// Records that `checkAreNew` has seen every key that the store has and the group lacked.
  func checkedAllKeys() { state.withLock { $0.uncheckedDeletions = nil } }

  /// Call it after reading or forwarding a deletion, and before the proof that precedes its copy or its answer.
  func noteDeletion() { state.withLock { $0.deletionRound = $0.begun + 1 } }

  /// Returns once the log has a mark that follows every request which the store answered before the call.
  func prove() async throws {
    let needed = state.withLock { $0.begun + 1 }
    let isRunner: Bool = await state.wait { state in
      if state.ended >= needed { return false }
      guard state.begun == state.ended else { return nil }
      state.begun += 1
      return true
    }
    if isRunner {
      // In a task of its own, so that the caller's cancellation does not fail the others.
      await Task {
        var failure: (any Error)?
        do { try await advance(to: StoreMark(token: claim.epoch, count: needed)) } catch { failure = error }
        state.update { [failure] state in
          state.ended = needed
          state.failure = failure
          if failure == nil { state.provedRound = needed }
        }
      }.value
    }
    if let failure = state.withLock({ $0.finalFailure ?? $0.failure }) { throw failure }
  }

  /// Judges the store without writing to it, unless its eviction counters or settings have changed.
  func check() async throws {
    let proof = state.withLock { $0.proof }
    let seen = try await store.observe(claim, raising: nil)
    try await judge(seen, by: proof)
    if seen.servers != proof.servers, keyspace.record?.owner == .store { try await prove() }
  }

  private func advance(to next: StoreMark) async throws {
    let proof = state.withLock { $0.proof }
    let seen = try await store.observe(claim, raising: StoreMarkStep(least: proof.mark, next: next))
    try await judge(seen, by: proof)
    let recorded = state.withLock { state in
      if proof.mayHideEvictions(seen) { state.doubts += 1 }
      var recorded = proof.recording(seen, advancedTo: next)
      if state.resolvedDoubts == state.doubts { recorded.needsComparison = false }
      if seen.isAdvanced {
        if state.uncheckedDeletions == nil { recorded.unmarkedDeletions = nil }
      } else if state.deletionRound > state.provedRound {
        recorded.unmarkedDeletions = seen.revision
      }
      return recorded
    }
    guard recorded != proof else { return }
    do { try await keyspace.replaceProof(proof.encode(), with: recorded) } catch { throw end(because: error) }
    state.withLock { $0.proof = recorded }
  }

  private func judge(_ seen: StoreObservation, by proof: StoreProof) async throws {
    let incarnation = state.withLock { state in
      defer { state.incarnation = state.incarnation ?? seen.incarnation }
      return state.incarnation
    }
    let owner = keyspace.record?.owner ?? .store
    switch proof.verdict(on: seen, since: incarnation, token: claim.epoch, owner: owner) {
    case .continuous: return
    case .interrupted:
      throw end(because: StoreError(.gap, "\(store.address) may have failed over or restarted"))
    case .replica(let server): throw end(because: StoreError.replica(server))
    case .superseded:
      throw end(
        because: StoreError(.fenced, "a later epoch than \(claim.epoch) has taken over \(store.address)"))
    case .broken(let breach): throw await end(for: breach)
    }
  }

  private func end(for breach: StoreProof.Breach) async -> any Error {
    let error = end(because: StoreError(.replaced, "\(store.address) \(breach)"))
    var explained = state.withLock { $0.proof }
    let stored = explained.encode()
    explained.breach = breach
    // Only for `migrate status`: the suspension does not depend on it.
    try? await keyspace.replaceProof(stored, with: explained)
    return error
  }

  private func end(because error: any Error) -> any Error {
    state.withLock { state in
      state.finalFailure = state.finalFailure ?? error
      return state.finalFailure ?? error
    }
  }

  /// Why the epoch has to end.
  var failure: (any Error)? { state.withLock { $0.finalFailure } }
}

extension StoreClaim {
  /// The claim of the record's epoch.
  init(_ record: MigrationRecord) {
    self.init(migration: "\(record.id)", epoch: record.fencingToken(for: record.epoch))
  }
}

extension MigratingKeyspace {
  /// Begins an epoch and carries the proof into it. Cancellation cannot separate the two, because an epoch without a proof
  /// counts as one without marks, after which a failover suspends.
  /// - Returns: the new epoch.
  func claim(after previous: LogIndex) async throws -> LogIndex {
    try await Task {
      let epoch = try await commit(.claim, epoch: previous)
      let controls = replica.store.controls
      guard let record = controls.migration(of: name), record.epoch == epoch else {
        throw MigrationSuperseded()
      }
      let proof = StoreProof(continuing: controls.storeProof(of: name), record, after: previous)
      try await replaceProof(controls[StoreProof.key(of: name)], with: proof)
      return epoch
    }.value
  }

  func replaceProof(_ expected: [UInt8]?, with proof: StoreProof?) async throws {
    let update = ControlUpdate(key: StoreProof.key(of: name), expected: expected, value: proof?.encode())
    switch try await replica.propose(.control(update)).outcome {
    case .refused(.controlChanged): throw MigrationSuperseded()
    case .refused(let refusal): throw StoreError(.unsuitable, "\(refusal)")
    default: break
    }
  }

  /// Keeps the group from overwriting a store that it has never written: one without the migration's guard key, and with
  /// entries that did not come from the group.
  /// - Parameter ledger: has the writes that reached a store just after it was wiped.
  func checkIsNotForeign(_ store: any ExternalStore, _ record: MigrationRecord, ledger: SharedLedger)
    async throws
  {
    guard try await !store.holdsGuard(of: StoreClaim(record)) else { return }
    var next: StoreCursor? = .start
    while let cursor = next {
      let page = try await store.scan(from: cursor)
      for entry in page.records {
        guard let value = entry.value, try await get(entry.key) != value else { continue }
        var hash = SHA256()
        let write = WriteLedger.Write(key: entry.key, value: value, deadline: entry.deadline, using: &hash)
        guard ledger.withLock({ $0.contains(write) }) else { throw MigrationRecord.Suspension.storeReplaced }
      }
      next = page.next
    }
  }
}
