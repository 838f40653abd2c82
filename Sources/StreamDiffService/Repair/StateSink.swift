import StreamDiffCore
import StreamDiffStorage

/// Makes a keyspace of a copy equal to what another member sends. Nothing is logged: the copy is not in use yet.
final class StateSink: SyncSink {
  private let store: StateStore
  private let keyspace: KeyspaceRecord
  private let pool: ReadPool
  private let meter: SyncMeter
  private let checkSpace: @Sendable () throws -> Void

  /// Bytes of all keyspaces that a copy takes before its files are compacted: what is put into use soon does without.
  private static let uncompactedBytes: UInt64 = 64 << 20

  /// - Parameter checkSpace: throws where the disk has no room for more.
  init(
    _ store: StateStore, _ keyspace: KeyspaceRecord, meter: SyncMeter, pool: ReadPool,
    checkSpace: @escaping @Sendable () throws -> Void
  ) {
    (self.store, self.keyspace, self.meter, self.pool) = (store, keyspace, meter, pool)
    self.checkSpace = checkSpace
  }

  func content() async throws -> any SyncContent {
    try await pool.run { [store, keyspace] in
      try ReplicaContent(stored: store.refreshedView(of: [keyspace.name]), keyspace: keyspace.name)
    }
  }

  func apply(
    _ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void
  ) async throws {
    let isLarge = meter.rebuiltBytes > Self.uncompactedBytes
    try await pool.run { [store, keyspace, checkSpace] in
      try checkSpace()
      if isLarge { try store.startCompaction() }
      let transaction = try store.transaction()
      let bytes = run.operations.bytes.span
      var hash = SHA256()
      var digests = PutDigests(of: run.operations)
      for operation in run.operations {
        let key = bytes.extracting(operation.key)
        switch operation.kind {
        case .put:
          let value = bytes.extracting(operation.value)
          let digest = digests.digest(of: operation, in: bytes, using: &hash)
          try transaction.put(key: key, value: value, digest: digest, in: keyspace)
        case .delete: try transaction.delete(key: key, in: keyspace)
        }
      }
      try store.commit(transaction, appliedIndex: store.appliedIndex, term: store.appliedTerm)
    }
    done(.success(AppliedRun()))
  }

  func seal() async throws -> any SyncContent { try await content() }
}
