import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// The keyspace `NAME.migration`, in which a leader leaves its successor what the migration's record has no room for.
///
/// Every release replicates it like any other keyspace. An entry that is missing or outdated can cause a needless
/// suspension or stray, or return a snapshot to rotation. So a write that the log refuses does not stop the migration.
struct MigrationJournal: Sendable {
  let name: KeyspaceName
  private let replica: Replica
  private let prefix: [UInt8]
  private let generation: UInt16

  init(of keyspace: KeyspaceName, _ record: MigrationRecord, in replica: Replica) {
    name = keyspace.appending(".migration")
    self.replica = replica
    prefix = Array("\(record.id)/".utf8)
    generation = record.generation
  }

  init(of keyspace: MigratingKeyspace, _ record: MigrationRecord) {
    self.init(of: keyspace.name, record, in: keyspace.replica)
  }

  // MARK: Snapshots

  private var snapshotsKey: [UInt8] { prefix + Array("snapshots".utf8) }

  /// Blocks.
  func snapshots() throws -> DeletionSnapshots { DeletionSnapshots(decoding: try read(snapshotsKey) ?? []) }

  func record(_ snapshots: DeletionSnapshots) async throws {
    try await write([Operation(key: snapshotsKey, change: .put(value: snapshots.encode()))])
  }

  /// The snapshots that running migrations keep out of rotation. Blocks.
  static func heldSnapshots(in replica: Replica) throws -> Set<LogIndex> {
    let running = replica.store.controls.migrations.filter { !$0.record.isFinished }
    return Set(
      try running.flatMap { try Self(of: $0.keyspace, $0.record, in: replica).snapshots().held.map(\.index) })
  }

  // MARK: The store's content

  /// A resumed migration knows nothing about the store.
  private var fingerprintKey: [UInt8] { prefix + Array("fingerprint/\(generation)".utf8) }

  /// Blocks.
  func fingerprint() throws -> StoreFingerprint? {
    try read(fingerprintKey).flatMap { StoreFingerprint(decoding: $0) }
  }

  func record(_ fingerprint: StoreFingerprint) async throws {
    try await write([Operation(key: fingerprintKey, change: .put(value: fingerprint.encode()))])
  }

  // MARK: Forwarded deletions

  private var deletionsPrefix: [UInt8] { prefix + Array("deleted/".utf8) }

  /// The forwarded deletions that the copy may lack. Blocks.
  func deletions() throws -> Set<WriteLedger.Write> {
    let start = deletionsPrefix
    return Set(
      try keys(under: start).compactMap {
        Digest(hex: String(decoding: $0.dropFirst(start.count), as: UTF8.self)).map { .delete(key: $0) }
      })
  }

  func record(_ deletions: [WriteLedger.Write], arePending: Bool) async throws {
    try await write(
      deletions.compactMap { deletion in
        guard case .delete(let digest) = deletion else { return nil }
        return Operation(
          key: deletionsPrefix + Array("\(digest)".utf8), change: arePending ? .put(value: []) : .delete)
      })
  }

  // MARK: The keyspace

  /// Removes this migration's entries, and the keyspace if it has no others.
  func remove(using pool: ReadPool) async throws {
    guard let keyspace = replica.store.keyspace(named: name) else { return }
    let (own, isShared) = try await pool.run {
      let others = try replica.view().digests(
        in: keyspace, ranges: [([], prefix), (prefix + [0xff], nil)], limit: 1)
      return (try keys(under: prefix), !others.isEmpty)
    }
    if isShared {
      try await write(own.map { Operation(key: $0, change: .delete) })
    } else if keyspace.kind == .plain {
      _ = try await replica.propose(.dropKeyspace(name, id: keyspace.id))
    }
  }

  private func read(_ key: [UInt8]) throws -> [UInt8]? {
    let view = try replica.view()
    return try view.keyspace(named: name).flatMap { try view.get(key, in: $0) }
  }

  private func keys(under start: [UInt8]) throws -> [[UInt8]] {
    guard replica.store.keyspace(named: name) != nil else { return [] }
    let view = try replica.view()
    guard let keyspace = view.keyspace(named: name) else { return [] }
    return try view.digests(in: keyspace, ranges: [(start, start + [0xff])]).map(\.key)
  }

  private func write(_ operations: [Operation]) async throws {
    do {
      for part in try operations.logEntries() {
        _ = try await replica.propose(
          bulk: OperationBatch(keyspace: name, kind: .plain, operations: part))
      }
    } catch let error as ReplicaError where error.code == .readOnly {
      // Leaving for the store is a remedy for a full disk, so it has to go on.
    }
  }
}

extension KeyspaceName {
  /// The name of a keyspace that accompanies this one. A long name is shortened to make room for the suffix.
  func appending(_ suffix: String) -> KeyspaceName {
    guard let name = KeyspaceName(String(description.prefix(Self.maximumBytes - suffix.count)) + suffix)
    else { preconditionFailure("\(self)\(suffix) is not a keyspace name") }
    return name
  }
}
