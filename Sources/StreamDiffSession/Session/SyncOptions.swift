package import StreamDiffCore

/// The choices that every role in a session has. `SenderOptions`, `ReceiverOptions` and `Comparison` add their own.
public struct SyncOptions: Sendable {
  /// What a sender does with keys that only the receiver has.
  public enum Deletions: Hashable, Sendable {
    /// Refuses to delete over half of what the receiver has (`DeletionGuard`).
    case guarded
    case allowed
    /// Leaves them: the receiver then ends with more than the source has.
    case none
  }

  package var keyspace: KeyspaceName
  /// `nil`: whatever the other side has.
  package var kind: KeyspaceKind?
  /// The session, and what its connections so far leave to the next.
  package var resumeState: ResumeState
  package var session: SessionID {
    get { resumeState.id }
    set { resumeState = ResumeState(newValue) }
  }
  /// How the session adapts; the same over all its connections.
  package var tuning: SessionTuning = SessionTuning()
  /// Counts what the session does: read it for progress.
  package var meter: SyncMeter = SyncMeter()
  /// Sender: each put has its key's deadline, and a receiver that does not agree is refused. Receiver: it agrees.
  /// `DeadlineTransfer` also copies the deadlines of unchanged values.
  package var carriesDeadlines: Bool = false
  package var handshake: Handshake = Handshake()
  /// Where the session keeps temporary files.
  package var spool: SpoolSpace = .temporary
  /// Paths that the server leaves out of its content, at a client's request.
  package var exclusionsThere: Exclusions = .none

  package init(keyspace: KeyspaceName, kind: KeyspaceKind?, session: SessionID) {
    (self.keyspace, self.kind) = (keyspace, kind)
    resumeState = ResumeState(session)
  }
}

/// The options of one role. The members of `common` can be used as if they were its own.
@dynamicMemberLookup
package protocol RoleOptions: Sendable {
  var common: SyncOptions { get set }

  init(_ common: SyncOptions)
}

extension RoleOptions {
  package init(keyspace: KeyspaceName, kind: KeyspaceKind?, session: SessionID = .random()) {
    self.init(SyncOptions(keyspace: keyspace, kind: kind, session: session))
  }

  package subscript<Value>(dynamicMember member: WritableKeyPath<SyncOptions, Value>) -> Value {
    get { common[keyPath: member] }
    set { common[keyPath: member] = newValue }
  }

  package subscript<Value>(dynamicMember member: KeyPath<SyncOptions, Value>) -> Value {
    common[keyPath: member]
  }
}
