import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// Keeps the `PushMark` of a directory keyspace without versions, for one push or mirror. It leaves others alone.
///
/// The mark enters the log directly before the first batch, and its removal directly before the last seal, so a push waits
/// for neither. Each session renews a mark that it finds, so that a late removal by its predecessor has no effect.
final class PushMarker: Sendable {
  /// With fewer free session records than this, the state could refuse the mark, so the first batch waits for it.
  private static let sessionReserve = 1 << 16

  private struct State {
    var sender: Hello?
    /// Whether this session has proposed a mark, and no removal since.
    var hasMarked = false
    /// Whether a batch was proposed since the last seal.
    var hasChanged = false
    /// The session of the last mark, which the next round of a mirror uses again.
    var markSession: SessionID?
  }

  private let replica: Replica
  private let keyspace: KeyspaceName
  private let kind: KeyspaceKind
  private let session: SessionID?
  private let state = Mutex(State())

  init(replica: Replica, keyspace: KeyspaceName, kind: KeyspaceKind, session: SessionID?) {
    self.replica = replica
    self.keyspace = keyspace
    self.kind = kind
    self.session = session
  }

  // MARK: A push

  /// Marks what an earlier writer has changed under a leader that sets no marks.
  /// - Returns: whether the push has to become the writer even if it finds equal roots.
  func prepare(for sender: Hello) async throws -> Bool {
    guard isActive else { return false }
    for command in replica.store.markingInheritedPush(to: keyspace, session: .random()) {
      _ = try await replica.propose(command)
    }
    return sender.pushState.isUnfinished != (mark != nil)
  }

  /// - Parameter isEqual: whether the keyspace has the sender's root already, which completes the push.
  func opened(for sender: Hello, fence: LogIndex, isEqual: Bool) async throws {
    state.withLock { $0.sender = sender }
    guard isEqual else { return }
    try await complete(as: sender.pushState, fence: fence)
  }

  /// Proposes a batch of operations, behind the mark.
  func submit(
    _ batch: Command, at places: PlacedPieces? = nil, fence: LogIndex,
    completion: @escaping ProposalCompletion
  ) async throws {
    let isFirst = state.withLock { state in
      state.hasChanged = true
      return !state.hasMarked
    }
    let wasUnmarked = isFirst && isActive && mark == nil
    if isFirst {
      let isNearLimit = replica.store.sessions.records > Limits.sessionRecords - Self.sessionReserve
      try await set(fence: fence, waits: isNearLimit)
    }
    do { try await replica.submitWaiting(batch, at: places, completion: completion) } catch {
      // The batch was refused, for example by a full disk, so the content is unchanged. The seal waits for the mark.
      if wasUnmarked, (try? await replica.propose(.seal(keyspace))) != nil {
        try? await complete(as: .finished, fence: fence)
      }
      throw error
    }
  }

  /// Call it when all batches of a patch are applied, and propose the seal next.
  ///
  /// The push is complete if the roots are equal, or if the patch was empty: a push that leaves some entries alone compares
  /// until it finds nothing else.
  func willSeal(fence: LogIndex) async throws {
    let (sender, hasChanged) = state.withLock { ($0.sender, exchange(&$0.hasChanged, with: false)) }
    guard isActive, let sender else { return }
    if hasChanged, let root = sender.root, try await currentRoot() != root { return }
    try await complete(as: sender.pushState, fence: fence, waits: false)
  }

  // MARK: The mark

  /// Gives the keyspace the state of the source, whose content it now has.
  /// - Parameter waits: whether a removal is applied before this returns.
  func complete(as source: PushState, fence: LogIndex, waits: Bool = true) async throws {
    guard isActive else { return }
    // Read before the check of the writer: a successor's mark has another fence.
    guard let mark else {
      if source.isUnfinished { try await set(fence: fence, waits: true) }
      return
    }
    guard !source.isUnfinished, holdsKeyspace(fence: fence) else { return }
    state.withLock { state in
      state.hasMarked = false
      state.markSession = mark.record.session
    }
    if waits {
      _ = try await replica.propose(mark.removal)
    } else {
      try await replica.submitWaiting(mark.removal) { _ in }
    }
  }

  private func set(fence: LogIndex, waits: Bool) async throws {
    // The state refuses the operations of a session that has lost the keyspace.
    guard isActive, holdsKeyspace(fence: fence) else { return }
    let known = mark?.record.session ?? state.withLock { $0.markSession }
    let commands = PushMark.setting(on: keyspace, known: known, fresh: .random())
    for command in commands.dropLast(waits ? 1 : 0) { try await replica.submitWaiting(command) { _ in } }
    if waits, let last = commands.last, case .refused(let refusal) = try await replica.propose(last).outcome,
      mark == nil
    {
      throw SyncProtocolError(refusal)
    }
    state.withLock { $0.hasMarked = true }
  }

  private var isActive: Bool { kind == .directory && session != nil && !replica.store.isVersioned(keyspace) }
  private var mark: PushMark? { replica.store.writers.mark(of: keyspace) }

  private func holdsKeyspace(fence: LogIndex) -> Bool {
    replica.store.writers.writer(of: keyspace)?.fence == fence
      || replica.store.controls.mirror(of: keyspace)?.session == session
  }

  /// The root after this session's batches. It needs no other member, and leaves the tree refreshed for the seal.
  private func currentRoot() async throws -> Digest {
    let view = try await replica.appliedView(refreshing: keyspace)
    return try ReplicaContent(view, keyspace: keyspace).tree.root
  }
}
