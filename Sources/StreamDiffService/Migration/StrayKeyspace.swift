import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores
import StreamDiffWire

/// The keyspace `NAME.strays`, which keeps direct writes to the store before the owning group overwrites them.
struct StrayKeyspace: Sendable {
  /// The first part of a saved key, before a slash and the store's key.
  enum Kind: String {
    case put, delete
    /// Found by a new leader, which cannot tell a direct write from a value that was not yet replaced.
    case uncertain
  }

  let name: KeyspaceName
  private let replica: Replica

  init(of keyspace: MigratingKeyspace) {
    let suffix = ".strays"
    guard
      let name = KeyspaceName(
        String(keyspace.name.description.prefix(KeyspaceName.maximumBytes - suffix.count)) + suffix)
    else { preconditionFailure("\(keyspace.name) has no valid keyspace for strays") }
    self.name = name
    replica = keyspace.replica
  }

  func save(_ strays: [(kind: Kind, record: StoreRecord)]) async throws {
    let operations = strays.map { kind, record in
      let key = Array("\(kind.rawValue)/".utf8) + record.key
      return Operation(key: Array(key.prefix(Limits.keyBytes)), change: .put(value: record.value ?? []))
    }
    for part in try operations.logEntries() {
      let applied = try await replica.propose(
        .operations(OperationBatch(keyspace: name, kind: .plain, operations: part)))
      if case .refused(let refusal) = applied.outcome {
        throw GRPCStatus(.failedPrecondition, "direct writes to the store cannot be saved: \(refusal)")
      }
    }
  }

  /// Blocks.
  func list() throws -> [MigrationStatus.ListedKey] {
    let view = try replica.view()
    guard let record = view.keyspace(named: name) else { return [] }
    return try view.digests(in: record, ranges: [([], nil)], limit: MigrationStatus.listLimit).map { saved in
      let kind = saved.key.prefix { $0 != UInt8(ascii: "/") }
      return MigrationStatus.ListedKey(Array(saved.key.dropFirst(kind.count + 1)), reason: printable(kind))
    }
  }
}
