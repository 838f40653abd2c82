import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

/// The leader of a mirror's target group. It reads and changes the control records of mirrors.
struct MirrorHost: Sendable {
  /// An attach with an accepted loss that has not changed the keyspace yet, and so can still be undone.
  struct PendingLoss: Sendable {
    let session: SessionID
    let snapshot: LogIndex
    let previous: MirrorRecord?
  }

  /// Attempts of a compare-and-set. A running mirror changes its record in every round.
  static let attempts = 100
  static let contention = GRPCStatus(.unavailable, "\(StateMachine.Refusal.controlChanged)")

  let replica: Replica
  let pool: ReadPool
  let logger: Logger
  /// Only this leader knows them. After an election, a refused mirror keeps its snapshot.
  let pendingLosses: AsyncCondition<[KeyspaceName: PendingLoss]>
  /// Takes a manual snapshot.
  let snapshot: @Sendable () async throws -> LogIndex

  func takePendingLoss(of keyspace: KeyspaceName, by session: SessionID) -> PendingLoss? {
    pendingLosses.withLock { $0[keyspace]?.session == session ? $0.removeValue(forKey: keyspace) : nil }
  }

  /// The keyspace with every write that was acknowledged before the call.
  /// - Parameter channel: the one that the mirror follows.
  func state(of keyspace: KeyspaceName, channel: VersionTag? = nil) async throws -> MirrorTargetState {
    let identity = try await replica.mirrorIdentity(on: pool)
    let view = try await replica.refreshedView(of: keyspace)
    let content = try ReplicaContent(forRootIn: view, keyspace: keyspace)
    var state = MirrorTargetState(
      identity, epochs: view.epochs, record: view.controls.mirror(of: keyspace),
      history: view.controls.mirrorHistory(of: view.keyspace(named: keyspace)),
      root: content.tree.root.including(content.deadlineSummary))
    state.hasDeadlines = content.deadlines != nil
    if let channel { state.channel = try await pool.run { try view.targetChannel(channel, of: keyspace) } }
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

  /// Records that a round has left the channel equal to that of its source.
  func storeReceipt(
    _ origin: MirrorOrigin, at stamp: ChannelStamp, of keyspace: KeyspaceName, in target: MirrorIdentity
  )
    async throws
  {
    try await change(entryOf: keyspace) { (stored: ChannelReceipts?) in
      var receipts = stored ?? ChannelReceipts()
      receipts.receive(origin, at: stamp, in: target)
      return receipts
    }
  }

  /// Performs `ChannelReceipts.guardMoves`, if the keyspace is versioned.
  func guardMoves(in keyspace: KeyspaceName, detaching history: MirrorHistory? = nil) async throws {
    guard replica.store.isVersioned(keyspace) else { return }
    let channels = try await pool.run {
      let view = try replica.view()
      let tags = try (view.versions(of: keyspace) ?? []).reversed().flatMap(\.tags)
      return try tags.filter { ChannelMark($0.description) == nil }.compactMap {
        try view.targetChannel($0, of: keyspace)
      }
    }
    try await change(entryOf: keyspace) { (stored: ChannelReceipts?) in
      var receipts = stored ?? ChannelReceipts()
      receipts.guardMoves(of: channels, detaching: history)
      return receipts
    }
  }

  /// Stores a keyspace's history, unless it is stored already.
  /// - Returns: `false` if the control table is full. Mirrors keep working then, as they did without histories.
  @discardableResult
  func store(_ history: MirrorHistory, of keyspace: KeyspaceName) async throws -> Bool {
    try await change(entryOf: keyspace) { _ in history }
  }

  @discardableResult
  private func change<Entry: MirrorPageEntry>(entryOf keyspace: KeyspaceName, _ change: (Entry?) -> Entry)
    async throws
    -> Bool
  {
    guard let id = replica.store.keyspace(named: keyspace)?.id else { return true }
    let key = MirrorPage<Entry>.key(of: id)
    for _ in 0..<Self.attempts {
      let controls = replica.store.controls
      var page = controls[key].flatMap { MirrorPage<Entry>(decoding: $0) } ?? MirrorPage()
      let entry = change(page[id])
      guard page[id] != entry else { return true }
      guard controls.refusal(toStore: page.encode(), for: key) == nil else { return false }
      let keyspaces = try await pool.run { try replica.view().stored.keyspaces }
      let forgotten = page.store(entry, for: id, existing: Set(keyspaces.map(\.id)))
      guard try await commit(ControlUpdate(key: key, expected: controls[key], value: page.encode())) else {
        continue
      }
      // Without receipts, a mirror refuses more and loses nothing.
      guard entry is MirrorHistory else { return true }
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

extension StateView {
  /// Blocks.
  /// - Returns: `nil` unless the keyspace has a version.
  func targetChannel(_ channel: VersionTag, of keyspace: KeyspaceName) throws -> MirrorTargetChannel? {
    guard let versions = try versions(of: keyspace), !versions.isEmpty else { return nil }
    return MirrorTargetChannel(
      channel, naming: versions.version(.tag(channel)), after: try moves(of: channel, in: keyspace).last,
      controls.channelReceipts(of: self.keyspace(named: keyspace)))
  }
}
