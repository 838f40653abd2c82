/// A change to the versions of a keyspace. The entries of a draft travel in `Command.draft`.
public struct VersionCommand: Hashable, Sendable {
  public enum Action: Hashable, Sendable {
    /// Makes the keyspace versioned, and creates it if it is missing. Existing content is frozen, and a job publishes it
    /// as the first version, with this note. That includes an empty keyspace, which must stay visible to its readers.
    case enable(KeyspaceKind, VersionNote)
    /// Opens a session as the only writer, with a new or a resumed draft.
    case begin(DraftOpening)
    case publish(Publication)
    /// - Parameter moves: whether to take the tag from another version that has it.
    case tag(VersionSelector, VersionTag, moves: Bool)
    case untag(VersionTag)
    /// Moves a tag, records the move, and retains the version that the tag leaves.
    case move(TagChange)
    /// Starts or advances a rollout in batches.
    case batches(BatchChange)
    /// Adds to the keyspace's `ReleaseLedger`.
    case amend(LedgerAmendment)
    /// Sets how many of the newest versions are retained.
    case keep(Int)
    /// Starts a job that publishes the content of an old version again.
    case revert(to: VersionSelector, RootCondition, VersionNote)
    /// Starts a job that removes the draft, and cancels a revert.
    /// - Parameter interrupts: whether to do so while a push or a revert is running.
    case discard(interrupts: Bool)
    /// Does a bounded amount of pending work. Has no effect if there is none of this kind.
    case step(Work, StepSize = StepSize())
    /// Ends a job whose entries are final, with their position as the leader computed it.
    case finish(job: LogIndex, KeyspacePosition)
  }

  public enum Work: UInt8, CaseIterable, Sendable {
    case discard = 1
    case revert = 2
    case forget = 3
  }

  /// How much one step does. The entry carries it, so that members with different settings reach the same state.
  public struct StepSize: Hashable, Sendable {
    /// About how many undo records the step processes. The default takes a few milliseconds.
    public let records: UInt16
    /// The step ends when it has copied this many bytes of values.
    public let bytes: UInt32

    /// - Parameters:
    ///   - records: raised to 1 if it is 0.
    ///   - bytes: likewise.
    public init(records: UInt16 = 1024, bytes: UInt32 = 8 << 20) {
      self.records = max(1, records)
      self.bytes = max(1, bytes)
    }
  }

  public var keyspace: KeyspaceName
  public var action: Action
  /// The time of the proposal.
  public var time = LogTime.zero

  public init(_ keyspace: KeyspaceName, _ action: Action) {
    self.keyspace = keyspace
    self.action = action
  }

  var requiredLevel: FeatureLevel {
    switch action {
    case .amend: .ledger
    case .batches: .batches
    case .move: .channels
    case .publish(let publication): publication.movesTag ? .channels : .versions
    case .enable, .begin, .tag, .untag, .keep, .revert, .discard, .step, .finish: .versions
    }
  }

  var spaceDemand: SpaceDemand {
    switch action {
    case .enable, .begin, .revert, .step(.revert, _): .newData
    case .publish, .tag, .untag, .move, .batches, .keep, .discard, .step(.discard, _), .step(.forget, _),
      .finish, .amend:
      .deletion
    }
  }
}

/// What the head must be for a change to take effect.
public enum RootCondition: Hashable, Sendable {
  case any
  /// No version has been published.
  case absent
  case root(Digest)

  /// - Parameter head: the root of the newest version, if there is one.
  package func refusal(head: Digest?) -> VersionRefusal? {
    switch self {
    case .any: nil
    case .absent: head == nil ? nil : .rootMismatch(expected: nil, found: head)
    case .root(let root):
      head ?? KeyspacePosition.empty.root == root ? nil : .rootMismatch(expected: root, found: head)
    }
  }
}

/// The start of an atomic push. Apply checks the condition and the tag here too, so that a push fails before it sends data.
public struct DraftOpening: Hashable, Sendable {
  public var session: SessionID
  /// See `SessionOpening.resumes`. If such a session has already published a version, the outcome is that version.
  public var resumes: Bool
  public var kind: KeyspaceKind
  /// See `KeyspaceWriter.name`.
  public let writer: String
  public var identity: DraftIdentity
  public var condition: RootCondition
  public var tag: VersionTag?

  public init(
    session: SessionID, resumes: Bool = false, kind: KeyspaceKind, writer: String, identity: DraftIdentity,
    condition: RootCondition = .any, tag: VersionTag? = nil
  ) {
    self.session = session
    self.resumes = resumes
    self.kind = kind
    self.writer = WriterRequest(.default, writer: writer).writer
    self.identity = identity
    self.condition = condition
    self.tag = tag
  }
}

/// The end of an atomic push. If the root is the head's, no version is added, and the head gets the tag.
public struct Publication: Hashable, Sendable {
  /// Its session is the draft's writer.
  public var note: VersionNote
  public var fence: LogIndex
  /// The session's last operation before `position` was computed.
  public var lastOrdinal: Ordinal
  /// The position of the stored entries.
  public var position: KeyspacePosition
  public var condition: RootCondition
  public var tag: VersionTag?
  /// Whether `tag` moves here, as in `Action.move`.
  package var movesTag = false
  /// Stored with the version if the session is that of the keyspace's mirror.
  package var mirrorPosition: MirrorPosition?

  public init(
    note: VersionNote, fence: LogIndex, lastOrdinal: Ordinal, position: KeyspacePosition,
    condition: RootCondition = .any, tag: VersionTag? = nil
  ) {
    self.note = note
    self.fence = fence
    self.lastOrdinal = lastOrdinal
    self.position = position
    self.condition = condition
    self.tag = tag
  }
}
