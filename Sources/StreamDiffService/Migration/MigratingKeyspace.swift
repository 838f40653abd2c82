import Glibc
import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores
import StreamDiffFiles
import StreamDiffWire

/// What all migrations of one replica use.
struct MigrationEnvironment: Sendable {
  let replica: Replica
  let pool: ReadPool
  let metrics: MigrationMetrics
  let logger: Logger
  /// Reads the file of `serve --store-credentials`.
  let credentials: @Sendable () throws -> StoreCredentials
  /// The number of running pushes to a keyspace.
  let pushes: @Sendable (KeyspaceName) -> Int
  /// Rises whenever a held call may have a new route; `nil` once the replica closes.
  let routes = AsyncCondition<UInt64?>(0)

  /// Where the indexes of stores are kept.
  static func scratchDirectory(of replica: ReplicaConfiguration) -> String {
    replica.directory + "/migration"
  }
  var scratchDirectory: String { Self.scratchDirectory(of: replica.configuration) }

  var home: MigrationHome {
    let members = replica.members
    var directory = stat()
    if members == nil { stat(replica.configuration.directory, &directory) }
    return MigrationHome(members, inode: UInt64(directory.st_ino))
  }

  func routesChanged() { routes.update { $0 = $0.map { $0 + 1 } } }

  /// Reads the credentials each time, so that a new password needs no restart.
  func openStore(_ plan: MigrationPlan) async throws -> any ExternalStore {
    try await pool.run {
      try StoreAddress(plan.store).open(
        scope: StoreScope(
          prefix: plan.prefix, skipped: plan.skipped, excluded: plan.patterns,
          carriesDeadlines: plan.movesDeadlines), credentials: credentials(),
        cluster: clusterMemory(of: plan.store))
    }
  }

  func withStore<Value>(_ plan: MigrationPlan, _ body: (any ExternalStore) async throws -> Value) async throws
    -> Value
  {
    let store = try await openStore(plan)
    let result: Result<Value, any Error>
    do { result = .success(try await body(store)) } catch { result = .failure(error) }
    await store.close()
    return try result.get()
  }
}

/// The log refused a step, because the migration has moved on.
struct MigrationSuperseded: Error, CustomStringConvertible {
  let description = "the migration has begun a new epoch"
}

/// The group's side of a migration.
struct MigratingKeyspace: Sendable {
  let name: KeyspaceName
  let environment: MigrationEnvironment

  var replica: Replica { environment.replica }
  var record: MigrationRecord? { replica.store.controls.migration(of: name) }

  func existingRecord() throws(GRPCStatus) -> MigrationRecord {
    guard let record else {
      throw GRPCStatus(.notFound, "keyspace \(name) has no migration: check --keyspace")
    }
    return record
  }

  /// - Returns: the index of the applied entry.
  @discardableResult
  func commit(_ action: MigrationAction, epoch: LogIndex) async throws -> LogIndex {
    let applied = try await propose(action, epoch: epoch)
    switch (action, applied.outcome) {
    case (_, .refused(.controlChanged)): throw MigrationSuperseded()
    // A session that has expired meanwhile refuses every retry, so its outcome needs no record.
    case (.settle, _), (.copy, .applied): break
    case (_, .refused(let refusal)): throw GRPCStatus(.failedPrecondition, "\(refusal)")
    default: environment.routesChanged()
    }
    // A proof that stays is replaced by the keyspace's next migration, or removed with the keyspace.
    if action == .finish, let proof = replica.store.controls.storeProof(of: name) {
      try? await replaceProof(proof.encode(), with: nil)
    }
    return applied.index
  }

  private func propose(_ action: MigrationAction, epoch: LogIndex) async throws -> Applied {
    func copy(
      _ operations: EncodedOperations, as part: @escaping @Sendable (EncodedOperations) -> MigrationAction
    ) async throws -> Applied {
      try await replica.propose(bulk: OperationBatch(keyspace: name, kind: .plain, operations: operations)) {
        .migration(MigrationCommand(part($0.operations), in: $0.keyspace, epoch: epoch))
      }
    }
    return switch action {
    case .copy(let operations): try await copy(operations) { .copy($0) }
    case .copyDeadlines(let operations): try await copy(operations) { .copyDeadlines($0) }
    default: try await replica.propose(.migration(MigrationCommand(action, in: name, epoch: epoch)))
    }
  }

  /// The applied state, with the keyspace's tree up to date.
  func content() async throws -> ReplicaContent {
    let view: StateView = try await replica.appliedView(refreshing: name)
    return try ReplicaContent(view, keyspace: name)
  }

  func get(_ key: [UInt8]) async throws -> [UInt8]? {
    var result = try replica.get(key, in: name, blocking: false)
    if result == .wouldBlock {
      result = try await environment.pool.run { try replica.get(key, in: name, blocking: true) }
    }
    return if case .found(let value, _) = result { value } else { nil }
  }

  /// The key's value and deadline, as of one index.
  func record(of key: [UInt8]) async throws -> StoreRecord {
    try await environment.pool.run {
      let view = try replica.view()
      let value = try view.keyspace(named: name).flatMap { try view.get(key, in: $0) }
      return StoreRecord(
        key: key, content: value.map { .value($0) } ?? .absent, deadline: try view.deadline(of: key, in: name)
      )
    }
  }

  func log(_ level: Logger.Level, _ message: String) {
    environment.logger.log(level: level, "migration of keyspace \(name): \(message)")
  }
}

extension ReadPool {
  /// Runs `body` on a new thread, on which it may block.
  static func onOwnThread(_ body: () async throws -> Void) async rethrows {
    let thread = ReadPool(threads: 1, queued: 0)
    defer { Task { await FileThreads.run { thread.stop() } } }
    try await withTaskExecutorPreference(thread) { try await body() }
  }
}

extension [Operation] {
  /// Splits the operations so that each part fits a log entry.
  func logEntries() throws -> [EncodedOperations] {
    var parts: [EncodedOperations] = []
    var bytes: [UInt8] = []
    for (position, operation) in enumerated() {
      bytes += try operation.encode()
      guard bytes.count >= 256 << 10 || position == count - 1 else { continue }
      parts.append(try EncodedOperations(bytes))
      bytes = []
    }
    return parts
  }
}
