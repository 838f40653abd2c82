import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import StreamDiffWire
import Synchronization

/// Stands for a server with one versioned keyspace, some of whose values it cannot read.
final class RottingGroup: BackupSource {
  struct State {
    /// The entries of v1, v2 and so on.
    var versions: [[String: String]] = []
    var tags: [String: Int] = [:]
    var rotten: Set<String> = []
    var index: UInt64 = 0
    var failedPulls = 0

    var history: TaggedHistory {
      let records = versions.indices.map { offset in
        let own = tags.filter { $0.value == offset + 1 }.keys.sorted().map { VersionTag($0)! }
        let note = VersionNote(
          session: SessionID(high: 0, low: 0), time: UInt64(offset), writer: "", message: "")
        return VersionRecord(
          number: VersionNumber(UInt64(offset + 1)), position: ModelKeyspace(versions[offset]).tree.position,
          index: .zero, note: note, tags: own)
      }
      return TaggedHistory(of: records, keep: 10)!
    }

    subscript(number: VersionNumber) -> [String: String] { versions[Int(number.rawValue) - 1] }

    func isWhole(_ version: VersionRecord) -> Bool { rotten.isDisjoint(with: self[version.number].values) }
  }

  static let name = KeyspaceName("site")!

  private let current = Mutex(State())

  var state: State { current.withLock { $0 } }

  func change(_ body: (inout State) -> Void) {
    current.withLock { state in
      state.index += 1
      body(&state)
    }
  }

  func withView<Value>(_ body: (LeasedView, @escaping Pull) async throws -> Value) async throws -> Value {
    let state = state
    let history = state.history
    let keyspace = SnapshotManifest.Keyspace(name: Self.name, kind: .plain, position: history.head.position)
    var view = ModelGroup.view(of: [keyspace], at: state.index)
    view.histories[Self.name] = history
    view.keptVersions[Self.name] = history.keep
    view.lastVersions[Self.name] = LastVersion(number: history.head.number.rawValue, time: state.index)
    return try await body(view) { sink, _, version in
      try await self.send(state[version ?? history.head.number], to: sink, failingAt: state.rotten)
    }
  }

  /// Sends the differences in key order, and fails at the first rotten value among them.
  private func send(_ entries: [String: String], to sink: any SyncSink, failingAt rotten: Set<String>)
    async throws
  {
    let (present, wanted) = (try digests(of: await sink.content()), try digests(of: ModelKeyspace(entries)))
    for key in Set(present.keys).union(wanted.keys).sorted() where present[key] != wanted[key] {
      if let value = entries[key], rotten.contains(value) {
        current.withLock { $0.failedPulls += 1 }
        throw ClientFailure(GRPCStatus(.dataLoss, "damaged: \(key)", reason: .storedDamage))
      }
      let change: Operation.Change = entries[key].map { .put(value: Array($0.utf8)) } ?? .delete
      let operations = try EncodedOperations([Operation(key: Array(key.utf8), change: change)])
      try await sink.apply(OperationRun(firstOrdinal: Ordinal(1), operations: operations)) { _ in }
    }
    _ = try await sink.seal()
  }

  private func digests(of content: any SyncContent) throws -> [String: Digest] {
    var records: [DigestRecord] = []
    try content.readRecords(from: [], to: nil, limit: .max, into: &records)
    return Dictionary(
      uniqueKeysWithValues: records.map { (String(decoding: $0.key, as: UTF8.self), $0.digest) })
  }
}
