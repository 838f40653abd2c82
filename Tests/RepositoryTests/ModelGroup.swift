import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Synchronization
import Testing

/// Plain keyspaces by name, as text.
typealias ModelState = [String: [String: String]]

/// A plain keyspace in memory.
struct ModelKeyspace: SyncSource {
  let index = LogIndex.zero
  let tree: MerkleTree
  private let entries: [String: String]
  private let records: [DigestRecord]

  init(_ entries: [String: String]) {
    var hash = SHA256()
    self.entries = entries
    records = entries.sorted { $0.key < $1.key }.map { entry in
      let (key, value) = (Array(entry.key.utf8), Array(entry.value.utf8))
      return DigestRecord(
        key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
    }
    var builder = MerkleTreeBuilder()
    for record in records {
      builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
    }
    tree = builder.finish()
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into found: inout [DigestRecord]) {
    let start = records.partitioningIndex { !KeyOrder.precedes($0.key, lower) }
    found += records[start...].prefix(limit).filter { record in
      upper.map { KeyOrder.precedes(record.key, $0) } ?? true
    }
  }

  func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
    for (index, key) in keys.enumerated() {
      let value = Array(entries[String(decoding: key, as: UTF8.self)]!.utf8)
      try visit(index, value.span.bytes)
    }
  }
}

/// Stands for a group: it has a log index, and serves views of its keyspaces.
final class ModelGroup: BackupSource {
  private static let pool = ReadPool(threads: 2, queued: 64)

  private let current: Mutex<(index: UInt64, state: ModelState)>
  /// Sends other content than the view announces.
  private let servesWrongContent: Bool

  init(_ state: ModelState, index: UInt64 = 1, servesWrongContent: Bool = false) {
    current = Mutex((index, state))
    self.servesWrongContent = servesWrongContent
  }

  var state: ModelState { current.withLock { $0.state } }

  func change(_ body: (inout ModelState) -> Void) {
    current.withLock { current in
      current.index += 1
      body(&current.state)
    }
  }

  static func view(of keyspaces: [SnapshotManifest.Keyspace], at index: UInt64) -> LeasedView {
    LeasedView(
      lease: "",
      manifest: SnapshotManifest(index: LogIndex(index), kind: .export, created: 0, keyspaces: keyspaces),
      origin: ExportOrigin(group: GroupID(high: 1, low: 1), term: Term(1), epochs: EpochHistory([:])),
      keptVersions: [:], isComplete: true)
  }

  func withView<Value>(_ body: (LeasedView, @escaping Pull) async throws -> Value) async throws -> Value {
    let (index, state) = current.withLock { $0 }
    let contents = state.mapValues(ModelKeyspace.init)
    let keyspaces = contents.sorted { $0.key < $1.key }.map { name, content in
      let tree = content.tree
      return SnapshotManifest.Keyspace(
        name: KeyspaceName(name)!, kind: .plain,
        position: KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes))
    }
    let view = Self.view(of: keyspaces, at: index)
    return try await body(view) { [servesWrongContent] sink, options, _ in
      var options = SenderOptions(options.common)
      options.rules.deletions = .allowed
      options.rules.order = .byKey
      let content =
        servesWrongContent ? ModelKeyspace(["other": "1"]) : contents[options.keyspace.description]!
      _ = try await SyncSession.copy(content, to: sink, options: options, pool: Self.pool)
    }
  }
}

/// Collects the warnings of a transfer.
final class WarningLog: TransferObserver {
  private let messages = Mutex<[String]>([])

  var all: [String] { messages.withLock { $0 } }

  func warn(_ message: String) { messages.withLock { $0.append(message) } }
  func output(_ bytes: [UInt8]) { Issue.record("a backup wrote to standard output") }

  func show<Value>(_ phase: TransferPhase, during body: () async throws -> Value) async throws -> Value {
    try await body()
  }

  func guarding<Value>(_ cleanUp: @escaping @Sendable () async -> Void, during body: () async throws -> Value)
    async throws -> Value
  {
    try await body()
  }
}

/// Reads every entry of every listed version, through a client without caches or faults.
func restoredVersions(of store: MemoryStore, keys: RepositoryKeys = RepositoryKeys()) async throws
  -> [ModelState]
{
  let catalog = try await Repository(store.client(), keys: keys, local: .none).read()
  var states: [ModelState] = []
  for version in catalog.head.versions {
    var state = ModelState()
    for keyspace in try await catalog.manifest(of: version).keyspaces {
      var entries: [String: String] = [:]
      try await catalog.content(of: keyspace).forEachEntry { batch in
        for (key, value, _) in batch {
          entries[String(decoding: key, as: UTF8.self)] = String(decoding: value, as: UTF8.self)
        }
      }
      state[keyspace.name.description] = entries
    }
    states.append(state)
  }
  return states
}
