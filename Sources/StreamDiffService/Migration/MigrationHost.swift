import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores

/// Keeps a coordinator running for each migration while its replica leads.
final class MigrationHost: Sendable {
  private struct Running: Sendable {
    let coordinator: MigrationCoordinator
    let task: Task<Void, Never>
  }

  private struct State: Sendable {
    /// An entry stays until its task has ended.
    var running: [KeyspaceName: Running] = [:]
    /// Keyspaces for which an operator's command is running.
    var busy: Set<KeyspaceName> = []
    /// Keyspaces that must have no coordinator.
    var paused: Set<KeyspaceName> = []
    var isStopped = false
  }

  /// Also how often held calls check their deadlines.
  private static let period = Duration.milliseconds(200)

  let environment: MigrationEnvironment
  private let state = AsyncCondition(State())

  init(_ environment: MigrationEnvironment) {
    self.environment = environment
    Task.detached { [weak self] in
      while self?.tick() == true { try await Task.sleep(for: Self.period) }
    }
  }

  subscript(name: KeyspaceName) -> MigratingKeyspace {
    MigratingKeyspace(name: name, environment: environment)
  }

  /// Starts the coordinator if it is due, so that the first call after an election need not wait for a tick.
  func coordinator(of name: KeyspaceName) -> MigrationCoordinator? {
    state.withLock { state in
      if let running = state.running[name] { return running.coordinator }
      guard !state.isStopped, !state.paused.contains(name), isLeading, let record = self[name].record,
        record.usesStore
      else { return nil }
      let coordinator = MigrationCoordinator(self[name], record)
      let task = Task.detached {
        await coordinator.run()
        self.state.update { $0.running[name] = nil }
        self.environment.routesChanged()
      }
      state.running[name] = Running(coordinator: coordinator, task: task)
      return coordinator
    }
  }

  func status(of name: KeyspaceName, _ record: MigrationRecord) -> MigrationStatus {
    var status =
      (record.suspension == nil ? coordinator(of: name)?.progress.status(of: record) : nil)
      ?? MigrationStatus(of: name, record)
    if status.skipped.contains(where: { $0.reason == UnsupportedReason.ttl.description }) {
      // It precedes the advice to remove or exclude skipped keys.
      status.notes.insert(
        "To move the keys that have a TTL, repeat `streamdiff migrate start` with --ttl.", at: 0)
    }
    guard record.phase == .suspended, record.suspension == .storeReplaced else { return status }
    if record.owner == .group {
      status.problem = "the store was replaced by one with entries that the group did not write"
    } else if let proof = environment.replica.store.controls.storeProof(of: name), proof.belongs(to: record),
      let breach = proof.breach
    {
      status.problem = "the store \(breach)"
    }
    return status
  }

  /// Runs operators' commands for a keyspace one at a time.
  func exclusively<Value>(_ name: KeyspaceName, _ body: () async throws -> Value) async throws -> Value {
    try await state.waitUnlessCancelled { $0.busy.insert(name).inserted ? () : nil }
    defer { state.update { _ = $0.busy.remove(name) } }
    return try await body()
  }

  /// Runs `body` while the keyspace has no coordinator. Calls for the store wait meanwhile.
  func paused(_ name: KeyspaceName, _ body: () async throws -> Void) async rethrows {
    let task = state.withLock { state in
      state.paused.insert(name)
      return state.running[name]?.task
    }
    defer { state.withLock { _ = $0.paused.remove(name) } }
    task?.cancel()
    await task?.value
    try await body()
  }

  /// Ends the coordinators and the held calls, without waiting for them.
  func cancel() {
    let running = state.withLock { state in
      state.isStopped = true
      return state.running
    }
    for each in running.values { each.task.cancel() }
    environment.routes.update { $0 = nil }
  }

  func stop() async {
    cancel()
    await state.wait { $0.running.isEmpty ? () : nil }
  }

  var isLeading: Bool {
    let replica = environment.replica
    return replica.refusalToLead == nil && replica.health.readRefusal == nil
  }

  /// - Returns: whether to go on.
  private func tick() -> Bool {
    let current = state.withLock { $0 }
    for each in current.running.values where !isLeading || each.coordinator.record == nil {
      each.task.cancel()
    }
    for migration in environment.replica.store.controls.migrations { _ = coordinator(of: migration.keyspace) }
    environment.routesChanged()
    return !current.isStopped
  }
}
