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
    /// A change of the deadline alone. The saved value is the new deadline in RFC 3339 form, or `never`.
    case expire
    /// Found by a new leader, which cannot tell a direct write from a value that was not yet replaced.
    case uncertain
  }

  let name: KeyspaceName
  private let replica: Replica

  init(of keyspace: MigratingKeyspace) {
    name = keyspace.name.appending(".strays")
    replica = keyspace.replica
  }

  func save(_ strays: [(kind: Kind, record: StoreRecord)]) async throws {
    let operations = strays.map { kind, record in
      Operation(key: Self.key(of: record, kind), change: .put(value: record.value ?? []))
    }
    for part in try operations.logEntries() {
      let applied = try await replica.propose(
        bulk: OperationBatch(keyspace: name, kind: .plain, operations: part))
      if case .refused(let refusal) = applied.outcome {
        throw GRPCStatus(.failedPrecondition, "direct writes to the store cannot be saved: \(refusal)")
      }
    }
  }

  /// Whether this value is saved already. Blocks.
  func holds(_ stray: StoreRecord, as kind: Kind) throws -> Bool {
    let view = try replica.view()
    return try view.keyspace(named: name).flatMap { try view.get(Self.key(of: stray, kind), in: $0) }
      == stray.value
  }

  private static func key(of stray: StoreRecord, _ kind: Kind) -> [UInt8] {
    Array((Array("\(kind.rawValue)/".utf8) + stray.key).prefix(Limits.keyBytes))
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
