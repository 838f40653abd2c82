public import StreamDiffCore
import StreamDiffReplica

/// Functions that a server calls at points in its life. One that exceeds `timeout` is cancelled and counts as failed.
///
/// Snapshot hooks run one at a time, and at most 16 wait. A replica that catches up runs the hook only for the newest
/// snapshot that it replays. A single server is ready after its start hook, and a member of a group before it.
public struct ServerHooks: Sendable {
  /// Runs once the replica knows its leader and has applied what is committed. The server already answers calls.
  /// `StreamDiffServer.start` waits for it; after an error it stops the server and throws.
  public var onStart: (@Sendable (StreamDiffServer) async throws -> Void)?
  /// Runs once all accepted writes are durable and the data directory is closed. `StreamDiffServer.stop` throws its error.
  public var onStop: (@Sendable () async throws -> Void)?
  /// Runs before each export, and after each snapshot that this replica takes; the manifest's `kind` tells which.
  ///
  /// For an export, a filter makes it partial and an error aborts it. For a snapshot, the filter is ignored and an error is logged.
  ///
  /// A filter also applies to the versions that channels and tags name. It is not access control, because readers of a
  /// snapshot still see everything.
  public var onSnapshotSave: (@Sendable (SnapshotManifest) async throws -> ExportFilter?)?
  public var timeout = Duration.seconds(30)

  /// Called when a group member starts to wait for its group before `onStart`.
  package var onWaiting: (@Sendable (ServerAddress) -> Void)?
  /// Runs on the leader for each release, rollback, halt and change of a verdict, and on any member for its alarms. An error
  /// is logged.
  package var onEvent: (@Sendable (FleetEvent) async throws -> Void)?

  public init() {}

  func started(_ server: StreamDiffServer) async throws {
    guard let onStart else { return }
    if server.replica == nil || server.replica?.members != nil { onWaiting?(server.address) }
    let failure = AsyncCondition<(any Error)?>(nil)
    server.whenFailed { error in failure.withLock { $0 = error } }
    while server.replica?.isStable != true {
      if let error = failure.withLock({ $0 }) { throw error }
      try await Task.sleep(for: .milliseconds(20))
    }
    try await run("start") { try await onStart(server) }
  }

  func stopped() async throws { if let onStop { try await run("stop", onStop) } }

  func saving(_ manifest: SnapshotManifest) async throws -> ExportFilter? {
    guard let onSnapshotSave else { return nil }
    return try await run("snapshot") { try await onSnapshotSave(manifest) }
  }

  func announcing(_ event: FleetEvent) async throws {
    if let onEvent { try await run("event") { try await onEvent(event) } }
  }

  /// The tasks are unstructured, so that a hook that ignores cancellation cannot hold up the server.
  private func run<Value: Sendable>(_ name: String, _ hook: @escaping @Sendable () async throws -> Value)
    async throws -> Value
  {
    let outcome = AsyncCondition<Result<Value, ClientFailure>?>(nil)
    @Sendable func finish(_ result: Result<Value, ClientFailure>) {
      outcome.update { if $0 == nil { $0 = result } }
    }
    let work = Task {
      do { finish(.success(try await hook())) } catch {
        finish(.failure(ClientFailure(.failed, "the \(name) hook failed: \(error)")))
      }
    }
    defer { work.cancel() }
    let timer = Task {
      try await Task.sleep(for: timeout)
      finish(.failure(ClientFailure(.failed, "the \(name) hook timed out after \(TimeSpan(timeout))")))
    }
    defer { timer.cancel() }
    let result: Result<Value, ClientFailure> = try await outcome.waitUnlessCancelled { $0 }
    return try result.get()
  }
}

extension Replica {
  fileprivate var isStable: Bool {
    let raft = raft
    guard raft.leader != .none, withdrawal == nil else { return false }
    return raft.leader == raft.id ? refusalToLead == nil : raft.commit > .zero && applied >= raft.commit
  }
}
