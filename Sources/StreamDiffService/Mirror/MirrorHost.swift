import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

/// The leader of a mirror's target group. It reads and changes the control records of mirrors.
struct MirrorHost: Sendable {
  /// Attempts of a compare-and-set. A running mirror changes its record in every round.
  static let attempts = 100
  static let contention = GRPCStatus(.unavailable, "\(StateMachine.Refusal.controlChanged)")

  let replica: Replica
  let pool: ReadPool
  let logger: Logger
  /// Takes a manual snapshot.
  let snapshot: @Sendable () async throws -> LogIndex

  /// The keyspace with every write that was acknowledged before the call.
  func state(of keyspace: KeyspaceName) async throws -> MirrorTargetState {
    let identity = try await replica.mirrorIdentity(on: pool)
    let view = try await replica.refreshedView(of: keyspace)
    let content = try ReplicaContent(forRootIn: view, keyspace: keyspace)
    var state = MirrorTargetState(
      identity, epochs: view.epochs, record: view.controls.mirror(of: keyspace),
      history: view.controls.mirrorHistory(of: view.keyspace(named: keyspace)),
      root: content.tree.root.including(content.deadlineSummary))
    state.hasDeadlines = content.deadlines != nil
    return state
  }

  func record(of keyspace: KeyspaceName) -> MirrorRecord? { replica.store.controls.mirror(of: keyspace) }

  func history(of keyspace: KeyspaceName) -> MirrorHistory? {
    replica.store.controls.mirrorHistory(of: replica.store.keyspace(named: keyspace))
  }

  /// Replaces a keyspace's mirror record by compare-and-set.
  /// - Returns: the previous record.
  @discardableResult
  func changeRecord(of keyspace: KeyspaceName, _ change: (MirrorRecord?) throws -> MirrorRecord?) async throws
    -> MirrorRecord?
  {
    for _ in 0..<Self.attempts {
      let old = record(of: keyspace)
      let new = try change(old)
      let key = ControlKey(kind: .mirror, keyspace: keyspace)
      guard new != old else { return old }
      if try await commit(ControlUpdate(key: key, expected: old?.encode(), value: new?.encode())) {
        return old
      }
    }
    throw Self.contention
  }

  /// Stores a keyspace's history, unless it is stored already.
  /// - Returns: `false` if the control table is full. Mirrors keep working then, as they did without histories.
  @discardableResult
  func store(_ history: MirrorHistory, of keyspace: KeyspaceName) async throws -> Bool {
    guard let id = replica.store.keyspace(named: keyspace)?.id else { return true }
    let key = MirrorHistoryPage.key(of: id)
    for _ in 0..<Self.attempts {
      let controls = replica.store.controls
      var page = controls[key].flatMap { MirrorHistoryPage(decoding: $0) } ?? MirrorHistoryPage()
      guard page[id] != history else { return true }
      guard controls.refusal(toStore: page.encode(), for: key) == nil else { return false }
      let keyspaces = try await pool.run { try replica.view().stored.keyspaces }
      let forgotten = page.store(history, for: id, existing: Set(keyspaces.map(\.id)))
      guard try await commit(ControlUpdate(key: key, expected: controls[key], value: page.encode())) else {
        continue
      }
      for other in keyspaces where forgotten.contains(other.id) { warnOfMissingHistory(of: other.name) }
      return true
    }
    throw Self.contention
  }

  func warnOfMissingHistory(of keyspace: KeyspaceName) {
    logger.warning(
      """
      the group has too many mirrors to keep the history of keyspace \(keyspace): only the deletion guard protects it \
      from a later mirror
      """)
  }

  @discardableResult
  func commit(_ command: Command) async throws -> LogIndex {
    let applied = try await replica.propose(command)
    if case .refused(let refusal) = applied.outcome { throw SyncProtocolError(refusal) }
    return applied.index
  }

  /// - Returns: `false` if the record no longer has the expected value.
  private func commit(_ update: ControlUpdate) async throws -> Bool {
    guard case .refused(let refusal) = try await replica.propose(.control(update)).outcome else {
      return true
    }
    guard refusal == .controlChanged else { throw SyncProtocolError(refusal) }
    return false
  }
}
