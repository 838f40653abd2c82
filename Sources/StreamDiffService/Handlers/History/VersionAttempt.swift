import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport

/// Keeps a repeated change of versions from undoing what others did after its first attempt.
///
/// Version commands have no ordinals. So the leader opens the call's session before it proposes one, and opens it again after a
/// refusal. A retry then looks for its command in the log, behind the entry that last opened the session.
struct VersionAttempt: Sendable {
  /// An earlier attempt that may have taken effect.
  struct Earlier: Sendable {
    /// The log entry that precedes its command.
    let start: LogIndex
    /// `nil` if the log no longer has it.
    let action: VersionCommand.Action?
  }

  let replica: Replica
  let pool: ReadPool
  let keyspace: KeyspaceName
  /// `nil` if the client cannot be recognized.
  let session: SessionID?

  /// Call it after a ReadIndex.
  /// - Parameter isOwn: whether this call could have proposed an action.
  /// - Returns: `nil` if no earlier attempt has taken effect.
  func earlier(_ isOwn: @escaping @Sendable (VersionCommand.Action) -> Bool) async throws -> Earlier? {
    guard let session, let start = try await pool.run({ try replica.store.session(session) })?.fence else {
      return nil
    }
    let search: LogSearch<VersionCommand.Action> = try await replica.searchLog(
      after: start, through: replica.store.appliedIndex, on: pool
    ) { [keyspace] command in
      guard case .version(let change) = command, change.keyspace == keyspace else { return nil }
      return isOwn(change.action) ? change.action : nil
    }
    switch search {
    case .found(let action): return Earlier(start: start, action: action)
    case .trimmed: return Earlier(start: start, action: nil)
    case .absent: return nil
    }
  }

  /// Runs `propose` so that a retry can find it.
  func run<Value>(_ propose: () async throws -> Value) async throws -> Value {
    try await openSession()
    do { return try await propose() } catch let failure as VersionFailure {
      try await openSession()
      throw failure
    }
  }

  private func openSession() async throws {
    if let session { _ = try await replica.propose(.openSession(SessionOpening(session))) }
  }

  /// The error for a retry that finds the keyspace changed since its first attempt.
  func overtaken(_ change: String) -> RPCError {
    .unknownOutcome(
      "the reply to this \(change) was lost, and others have changed \(keyspace) since, so it was not repeated: "
        + "see `streamdiff version log`")
  }
}
