/// Applies commands in log order. The result is the same on every replica, since it depends on the commands and the
/// transaction alone.
public struct StateMachine: ~Copyable {
  var hasher = SHA256()

  public init() {}

  /// The result of a command, for its proposer. It is not part of the state.
  public enum Outcome: Hashable, Sendable {
    case none
    /// All operations but the conflicting ones took effect.
    case applied(operations: Int, conflicts: [Ordinal])
    /// All operations of a session's batch but the conflicting ones took effect.
    case advanced(SessionAdvance)
    /// The opened session. Its fence is the command's own index.
    case opened(SessionRecord)
    /// - Parameter forgotten: the number of removed records.
    case expired(forgotten: Int)
    /// The version that a push or a revert led to.
    /// - Parameter isNew: false if the command was a repetition, or the head already had that content.
    indirect case published(VersionRecord, isNew: Bool)
    /// Nothing took effect.
    case refused(Refusal)
  }

  /// The result of a batch that belongs to a session.
  public struct SessionAdvance: Hashable, Sendable {
    /// The record after the batch.
    public var record: SessionRecord
    /// How many operations were decided now: the last ones of the batch.
    public var operations: Int
    /// Which of the operations were conflicts.
    public var conflicts: [Ordinal]
    /// How many operations had been decided before: the first ones of the batch.
    public var skipped: Int
  }

  /// Why a command had no effect.
  public enum Refusal: Hashable, Sendable, CustomStringConvertible {
    case wrongKind(KeyspaceName, is: KeyspaceKind)
    /// Never opened, or expired so long ago that its record was removed.
    case sessionUnknown
    case sessionExpired
    /// Opened again since, or a sync session used by a unary call, or the reverse.
    case superseded
    case gap(expected: Ordinal, found: Ordinal)
    case tooManySessions
    /// Another session writes the directory keyspace.
    case busy(KeyspaceName, writer: String)
    /// No longer the writer of its directory keyspace: it ended its turn or timed out.
    case revoked
    /// The keyspace was dropped after the push began.
    case dropped(KeyspaceName)
    /// A control record forbids the command. The text names the cause and the remedy.
    case control(String)
    /// A control record changed after the command was prepared.
    case controlChanged
    /// A store owns the keyspace, or its owner is changing.
    case migrating(KeyspaceName)
    indirect case version(KeyspaceName, VersionRefusal)

    public var description: String {
      switch self {
      case .wrongKind(let name, is: .plain):
        "keyspace \(name) holds plain keys and values, not a directory"
      case .wrongKind(let name, is: .directory):
        "keyspace \(name) holds a directory; it is written by push alone"
      case .sessionUnknown:
        "the session is not known here: it has expired, or has never begun with ordinal 1"
      case .sessionExpired: "the session has expired: it was not used for too long"
      case .superseded: "the session has been superseded by a newer connection"
      case .gap(let expected, let found):
        "ordinal \(found.rawValue) where \(expected.rawValue) is the next of the session"
      case .tooManySessions:
        "\(Limits.sessionRecords) sessions are known, which is the limit; they expire with time"
      case .busy(let name, let writer): "keyspace \(name) is being written by \(writer)"
      case .dropped(let name): "keyspace \(name) was dropped during this push; push again to create it anew"
      case .migrating(let name):
        "keyspace \(name) belongs to another store, or its owner is changing: see `streamdiff migrate status`"
      case .version(let name, let reason): reason.description(for: name)
      case .control(let reason): reason
      case .controlChanged: "another command changed the same setting: try again"
      case .revoked:
        "another push writes the keyspace, since this one was silent for \(KeyspaceWriter.timeout)"
      }
    }
  }

  /// - Throws: only the store's error. Discard the transaction then.
  public mutating func apply<T: StateTransaction>(
    _ command: Command, at index: LogIndex, to transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    switch command {
    case .noop, .seal, .mark, .verdict:
      return .none
    case .createKeyspace(let name, let kind):
      let record = try keyspace(name, kind, &transaction)
      return record.kind == kind ? .none : .refused(.wrongKind(name, is: record.kind))
    case .operations(let batch):
      if let session = batch.session { return try apply(batch, of: session, at: index, to: &transaction) }
      switch try apply(batch, skipping: 0, to: &transaction) {
      case .refused(let refusal): return .refused(refusal)
      case .decided(let conflicts):
        return .applied(operations: batch.operations.count, conflicts: conflicts)
      }
    case .openSession(let opening): return try open(opening, at: index, &transaction)
    case .expireSessions(let expiry): return try expire(expiry, at: index, &transaction)
    case .leave(let leave): return try self.leave(leave, &transaction)
    case .members(let members):
      try transaction.setMembers(members)
      return .none
    case .featureLevel(let level):
      transaction.featureLevel = max(transaction.featureLevel, level)
      return .none
    case .dropKeyspace(let name, let id):
      guard let record = try transaction.keyspace(named: name), record.id == id else { return .none }
      if let refusal = transaction.mirrorRefusal(toChange: name) { return .refused(refusal) }
      if let refusal = transaction.controls.migrationRefusal(toDrop: name) { return .refused(refusal) }
      if let history = try transaction.history(of: name) { try transaction.removeUnseen(history) }
      try transaction.removeDeadlineIndex(of: name)
      try transaction.removeKeyspace(record)
      try transaction.setWriter(nil, of: name)
      transaction.drops.add(record, at: index)
      for kind in ControlKey.Kind.allCases {
        transaction.setControl(nil, for: ControlKey(kind: kind, keyspace: name))
      }
      return .none
    case .version(let command): return try apply(version: command, at: index, to: &transaction)
    case .draft(let batch):
      guard let session = batch.session else { return .refused(.sessionUnknown) }
      return try apply(batch, of: session, isDraft: true, at: index, to: &transaction)
    case .migration(let step): return try apply(migration: step, at: index, to: &transaction)
    case .control(let update) where update.key.kind == .mirror: return try changeMirror(update, &transaction)
    case .control(let update): return update.apply(to: &transaction.controls)
    }
  }

  func keyspace<T: StateTransaction>(
    _ name: KeyspaceName, _ kind: KeyspaceKind, _ transaction: inout T
  ) throws(T.StoreError) -> KeyspaceRecord {
    if let record = try transaction.keyspace(named: name) { return record }
    return try transaction.createKeyspace(name, kind: kind)
  }

  enum Decision {
    case refused(Refusal)
    case decided(conflicts: [Ordinal])
  }

  /// - Parameter skipping: how many operations to leave out, from the first on.
  mutating func apply<T: StateTransaction>(
    _ batch: OperationBatch, skipping skipped: Int, to transaction: inout T
  ) throws(T.StoreError) -> Decision {
    let name = batch.keyspace.deadlinesOwner ?? batch.keyspace
    if let refusal = transaction.mirrorRefusal(toChange: name, by: batch.session) {
      return .refused(refusal)
    }
    if let refusal = transaction.controls.migrationRefusal(of: batch) { return .refused(refusal) }
    if batch.operations.count > 0, let refusal = try transaction.versionRefusal(toChange: name) {
      return .refused(refusal)
    }
    if name != batch.keyspace { return try writeDeadlines(batch, of: name, skipping: skipped, &transaction) }
    return try write(batch, skipping: skipped, to: &transaction)
  }

  /// Applies a batch whose writer is allowed to change the keyspace.
  mutating func write<T: StateTransaction>(
    _ batch: OperationBatch, skipping skipped: Int, to transaction: inout T
  ) throws(T.StoreError) -> Decision {
    let known = try transaction.keyspace(named: batch.keyspace)
    if known == nil, !batch.operations.dropFirst(skipped).contains(where: { $0.kind == .put }) {
      return .decided(conflicts: Self.deletedFromNothing(batch, skipping: skipped))
    }
    let keyspace = try keyspace(batch.keyspace, batch.kind, &transaction)
    guard keyspace.kind == batch.kind else { return .refused(.wrongKind(batch.keyspace, is: keyspace.kind)) }
    if let keys = batch.operations.insertedKeys {
      transaction.expectAbsence(from: keys.first, through: keys.last, in: keyspace)
    }
    let deadlines = try transaction.deadlineIndex(of: keyspace.name)
    if deadlines != nil || batch.operations.hasDeadlines {
      return try write(batch, skipping: skipped, to: keyspace, with: deadlines, &transaction)
    }
    let bytes = batch.operations.bytes.span
    var digests = PutDigests(of: batch.operations, skipping: skipped)
    var ordinal = batch.firstOrdinal + UInt64(skipped)
    var conflicts: [Ordinal] = []
    for operation in batch.operations.dropFirst(skipped) {
      let key = bytes.extracting(operation.key)
      if try Self.holds(operation.expectation, of: key, in: keyspace, &transaction) {
        switch operation.kind {
        case .put:
          let value = bytes.extracting(operation.value)
          let digest = digests.digest(of: operation, in: bytes, using: &hasher)
          try transaction.put(key: key, value: value, digest: digest, in: keyspace)
        case .delete:
          try transaction.delete(key: key, in: keyspace)
        }
      } else {
        conflicts.append(ordinal)
      }
      ordinal = ordinal + 1
    }
    return .decided(conflicts: conflicts)
  }

  /// Deletions do not create a missing keyspace. Those that expect a digest or a deadline are conflicts; the others have no effect.
  private static func deletedFromNothing(_ batch: OperationBatch, skipping skipped: Int) -> [Ordinal] {
    var ordinal = batch.firstOrdinal + UInt64(skipped)
    var conflicts: [Ordinal] = []
    for operation in batch.operations.dropFirst(skipped) {
      if !operation.expectation.holds(for: nil) || operation.deadline != nil { conflicts.append(ordinal) }
      ordinal = ordinal + 1
    }
    return conflicts
  }

  /// Reads the store only if the operation has an expectation.
  static func holds<T: StateTransaction>(
    _ expectation: Expectation, of key: Span<UInt8>, in keyspace: KeyspaceRecord, _ transaction: inout T
  ) throws(T.StoreError) -> Bool {
    switch expectation {
    case .any: true
    case .absent: try transaction.digest(of: key, in: keyspace) == nil
    case .digest(let digest): try transaction.digest(of: key, in: keyspace) == digest
    }
  }
}
