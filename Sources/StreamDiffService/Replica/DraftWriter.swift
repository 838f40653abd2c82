import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// Writes the drafts of one session into a versioned keyspace, and publishes them.
final class DraftWriter: Sendable {
  private struct State {
    var isOpen = false
    var fence = LogIndex.zero
    var lastOrdinal = Ordinal.zero
  }

  let replica: Replica
  let keyspace: KeyspaceName
  private let sink: ReplicaSink
  private let state = Mutex(State())

  init(_ sink: ReplicaSink, replica: Replica, keyspace: KeyspaceName) {
    self.sink = sink
    self.replica = replica
    self.keyspace = keyspace
  }

  /// Whether a draft has begun and is not published yet.
  var isOpen: Bool { state.withLock { $0.isOpen } }
  /// The log entry at which the last draft began; zero before the first.
  var fence: LogIndex { state.withLock { $0.fence } }

  /// Makes the keyspace versioned if necessary, and resumes or replaces the draft that it has.
  func begin(_ opening: DraftOpening) async throws -> DraftStart {
    let start = try await replica.beginDraft(opening, in: keyspace, time: UnixTime.milliseconds)
    if case .opened(let record) = start {
      state.withLock { $0 = State(isOpen: true, fence: record.fence, lastOrdinal: record.lastOrdinal) }
      sink.beginDraft(fence: record.fence)
    }
    return start
  }

  func apply(_ run: OperationRun, done: @escaping ReplicaSink.Done) async throws {
    state.withLock { $0.lastOrdinal = run.lastOrdinal }
    try await sink.apply(run, done: done)
  }

  /// See `ReplicaSink.shareSync`.
  func shareSync() { sink.shareSync() }

  /// See `ReplicaSink.flush`.
  func flush() async { await sink.flush() }

  /// The state with every applied run. It needs neither a log entry nor another member: if the session has lost its
  /// draft meanwhile, `publish` fails.
  func view() async throws -> StateView {
    try await replica.appliedView(refreshing: keyspace)
  }

  /// The stored entries, for a round that compares and changes them.
  func beginRound(in view: StateView) throws -> ReplicaContent {
    sink.patches.beginRound(
      on: try ReplicaContent(stored: view, keyspace: keyspace).readInFileOrder, of: replica)
  }

  /// - Parameter position: that of the stored entries after the last run.
  func publish(
    _ position: KeyspacePosition, note: VersionNote, condition: RootCondition = .any, tag: VersionTag? = nil,
    movesTag: Bool = false, mirrorPosition: MirrorPosition? = nil
  ) async throws -> (version: VersionRecord, isNew: Bool) {
    // The client may have been interrupted long ago, and its user may have rolled back since. One that resumes publishes then.
    try Task.checkCancellation()
    let (fence, lastOrdinal) = state.withLock { ($0.fence, $0.lastOrdinal) }
    var publication = Publication(
      note: note, fence: fence, lastOrdinal: lastOrdinal, position: position, condition: condition, tag: tag)
    publication.movesTag = movesTag
    publication.mirrorPosition = mirrorPosition
    let result = try await replica.publish(publication, in: keyspace)
    state.withLock { $0.isOpen = false }
    return result
  }
}
