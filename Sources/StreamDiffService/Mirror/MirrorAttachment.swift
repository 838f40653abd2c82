import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

/// One call's hold on a mirror's target keyspace, and the changes of its control record.
struct MirrorAttachment: Sendable {
  let replica: Replica
  let keyspace: KeyspaceName
  let kind: KeyspaceKind
  let session = SessionID.random()
  private(set) var fence = LogIndex.zero
  private let client: SessionID
  private let identity: MirrorIdentity

  /// Makes the keyspace a mirror of `origin`, or takes an existing mirror over.
  init(_ start: MirrorMessage.Start, of origin: MirrorOrigin, on replica: Replica, pool: ReadPool)
    async throws
  {
    self.replica = replica
    keyspace = start.keyspace
    kind = origin.kind
    client = start.client
    identity = try await replica.mirrorIdentity(on: pool)
    try await replica.waitUntilCurrent()
    // A refused mirror must not raise the feature level.
    try check(origin, against: replica.store.controls.mirror(of: keyspace), resumes: start.resumes)
    try await replica.commit(.createKeyspace(keyspace, kind))
    try await replica.require(.control)
    // The session opens first, so that it cannot undo its revocation by a detach.
    fence = try await replica.commit(.openSession(SessionOpening(session)))
    try await replica.changeMirror(of: keyspace) { [self] record in
      try check(origin, against: record, resumes: start.resumes)
      let position = record?.position ?? MirrorPosition(index: .zero, time: MirrorStatus.now)
      return MirrorRecord(of: origin, client: client, session: session, position: position)
    }
  }

  /// The current record.
  /// - Throws: why this call no longer holds the keyspace.
  func record() throws -> MirrorRecord {
    let record = try owned(replica.store.controls.mirror(of: keyspace))
    guard record.session == session else { throw SyncProtocolError(StateMachine.Refusal.superseded) }
    return record
  }

  /// Checks the source of a round, and stores its upstream groups if they have changed.
  func accept(_ origin: MirrorOrigin) async throws {
    try await replica.changeMirror(of: keyspace) { _ in
      var record = try record()
      try check(origin, against: record, resumes: true)
      record.upstream = origin.upstream
      return record
    }
  }

  /// Ends a round whose last chunk had no operations.
  func commit(_ position: MirrorPosition) async throws {
    var batch = OperationBatch(
      keyspace: keyspace, kind: kind, session: session, fence: fence, operations: .none)
    batch.mirrorPosition = position
    try await replica.commit(.operations(batch))
  }

  private func check(_ origin: MirrorOrigin, against record: MirrorRecord?, resumes: Bool) throws {
    // A reconnect must not overwrite a target that an operator has promoted in the meantime.
    if resumes { _ = try owned(record) }
    if let reason = origin.refusal(by: identity, record: record) { throw SyncProtocolError(.refused, reason) }
  }

  private func owned(_ record: MirrorRecord?) throws -> MirrorRecord {
    guard let record else { throw SyncProtocolError(.refused, "keyspace \(keyspace) was detached") }
    guard record.client == client else {
      throw SyncProtocolError(.refused, "another mirror process has taken over keyspace \(keyspace)")
    }
    return record
  }
}

extension Replica {
  /// Replaces a keyspace's mirror record by compare-and-set. A running mirror changes it in every round, so this retries.
  /// - Returns: the previous record.
  @discardableResult
  func changeMirror(of keyspace: KeyspaceName, _ change: (MirrorRecord?) throws -> MirrorRecord?) async throws
    -> MirrorRecord?
  {
    for _ in 0..<100 {
      let old = store.controls.mirror(of: keyspace)
      let new = try change(old)
      guard new != old else { return old }
      let update = ControlUpdate(
        key: ControlKey(kind: .mirror, keyspace: keyspace), expected: old?.encode(), value: new?.encode())
      guard case .refused(let refusal) = try await propose(.control(update)).outcome else { return old }
      guard refusal == .controlChanged else { throw SyncProtocolError(refusal) }
    }
    throw GRPCStatus(.unavailable, "\(StateMachine.Refusal.controlChanged)")
  }

  @discardableResult
  fileprivate func commit(_ command: Command) async throws -> LogIndex {
    let applied = try await propose(command)
    if case .refused(let refusal) = applied.outcome { throw SyncProtocolError(refusal) }
    return applied.index
  }
}
