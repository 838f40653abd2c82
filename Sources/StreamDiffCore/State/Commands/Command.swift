/// An instruction to the state machine, stored as a log entry's payload.
public enum Command: Hashable, Sendable {
  /// A leader's first entry of its term (Raft §5.4.2).
  case noop
  case createKeyspace(KeyspaceName, KeyspaceKind)
  case operations(OperationBatch)
  case openSession(SessionOpening)
  case expireSessions(SessionExpiry)
  /// A session ends its turn as the writer of a directory keyspace.
  case leave(WriterLeave)
  /// Changes nothing. Its proposer gets the keyspace's position at the index of this entry.
  case seal(KeyspaceName)
  /// Who belongs to the group from this entry on.
  case members(GroupMembers)
  /// Changes nothing. Every replica finds the root of its state at exactly this entry.
  case mark
  /// Changes nothing. A majority of voters has found this root at a mark; who has found another one needs a copy.
  case verdict(GroupRoot)
  /// Raises the group's feature level.
  case featureLevel(FeatureLevel)
  /// Removes a keyspace and its entries if it has this id. A repeated command therefore spares a newer keyspace of that name.
  case dropKeyspace(KeyspaceName, id: UInt32)
  // These are rare and large. Inline, they would make every command more expensive to copy.
  indirect case control(ControlUpdate)
  indirect case migration(MigrationCommand)
  indirect case version(VersionCommand)
  /// Operations of an atomic push. Readers see them only when a version is published.
  case draft(OperationBatch)
}

/// Operations on one keyspace that are applied in order at one log index.
public struct OperationBatch: Hashable, Sendable {
  public var keyspace: KeyspaceName
  /// The kind that the keyspace must have. A missing keyspace is created with it.
  public var kind: KeyspaceKind
  /// The session that the operations belong to, if any. `firstOrdinal` is the number of the first within it.
  public var session: SessionID?
  public var firstOrdinal: Ordinal
  /// The log index of the `openSession` command that precedes them; zero without one.
  public var fence: LogIndex
  /// The time of the proposal. Only sessions use it.
  public var time = LogTime.zero
  public var operations: EncodedOperations
  /// In a batch of a stream of patches, the ordinals behind which the proposer wants the keyspace's position. It is not logged.
  package var patchEnds: [Ordinal]?
  /// Set in the last batch of a mirror's round, which stores it atomically with the operations.
  package var mirrorPosition: MirrorPosition? {
    get { if case .some(let position) = storedPosition { position } else { nil } }
    set { storedPosition = newValue.map(BoxedPosition.some) ?? .absent }
  }

  /// Takes one word in the many batches that have no position.
  private enum BoxedPosition: Hashable, Sendable {
    case absent
    indirect case some(MirrorPosition)
  }

  private var storedPosition = BoxedPosition.absent

  public init(
    keyspace: KeyspaceName, kind: KeyspaceKind, session: SessionID? = nil,
    firstOrdinal: Ordinal = Ordinal(1), fence: LogIndex = .zero, operations: EncodedOperations
  ) {
    self.keyspace = keyspace
    self.kind = kind
    self.session = session
    self.firstOrdinal = firstOrdinal
    self.fence = fence
    self.operations = operations
  }
}

extension Command {
  /// The operations that readers see once the command is applied. Only drops and new versions also change what they see.
  package var batch: OperationBatch? {
    switch self {
    case .operations(let batch): batch
    case .migration(let step): step.batch
    case .noop, .createKeyspace, .openSession, .expireSessions, .leave, .seal, .members, .mark, .verdict,
      .featureLevel, .dropKeyspace, .control, .version, .draft:
      nil
    }
  }

  /// Returns the command with `time` as the time of its proposal, if it has one.
  public func stamped(at time: LogTime) -> Command {
    switch self {
    case .openSession(var opening):
      opening.time = time
      return .openSession(opening)
    case .operations(var batch) where batch.session != nil:
      batch.time = time
      return .operations(batch)
    case .leave(var leave):
      leave.time = time
      return .leave(leave)
    case .migration(var step):
      step.time = time
      return .migration(step)
    case .version(var command):
      command.time = time
      return .version(command)
    case .draft(var batch):
      batch.time = time
      return .draft(batch)
    case .noop, .createKeyspace, .operations, .expireSessions, .seal, .members, .mark, .verdict,
      .featureLevel, .dropKeyspace, .control:
      return self
    }
  }
}

/// A sender connects: its session begins or resumes. Operations that older connections of the session still have in
/// flight are refused from this entry on.
public struct SessionOpening: Hashable, Sendable {
  public var id: SessionID
  /// The sender was connected before and may have sent operations: if its session is no longer known, it must not begin
  /// again.
  public var resumes: Bool
  /// The directory keyspace to write, if any. Refused while another session writes it.
  public var writes: WriterRequest?
  /// The time of the proposal.
  public var time = LogTime.zero

  public init(_ id: SessionID, resumes: Bool = false, writes: WriterRequest? = nil) {
    (self.id, self.resumes, self.writes) = (id, resumes, writes)
  }
}

/// Which sessions expire and which records are removed, as a leader proposes it.
public struct SessionExpiry: Hashable, Sendable {
  /// The maximum number of records that one command removes, a few milliseconds of work. The next command removes more.
  public static let forgottenAtOnce = 4096

  /// The time of the proposal.
  public var now: LogTime
  /// Sessions last used before this time and before this index are expired.
  public var idleSince: LogTime
  public var usedBefore: LogIndex
  /// Records of expired sessions last used before this time are removed.
  public var forgetBefore: LogTime

  public init(now: LogTime, idleSince: LogTime, usedBefore: LogIndex, forgetBefore: LogTime) {
    (self.now, self.idleSince) = (now, idleSince)
    (self.usedBefore, self.forgetBefore) = (usedBefore, forgetBefore)
  }
}

/// A log entry's payload that this program cannot read: written by a newer version, or damaged.
public struct CommandError: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: Sendable {
    case malformed
    /// A version or kind that this program does not know.
    case unknown
  }

  public var code: Code
  public var detail: String

  init(_ code: Code, _ detail: String) {
    self.code = code
    self.detail = detail
  }

  public var description: String { "command: \(detail)" }
}
