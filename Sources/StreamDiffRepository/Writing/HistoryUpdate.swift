import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// Stores the tagged versions of one keyspace. It keeps the segments that the latest backup has for a version, and pulls only
/// what they and the next version lack.
struct HistoryUpdate {
  let history: TaggedHistory
  /// The keyspace in the new backup.
  let keyspace: RepositoryManifest.Keyspace
  let catalog: Catalog
  let cache: ContentCache
  let uploader: ObjectUploader
  let reader: BackupReader

  /// - Parameter previous: the keyspace in the latest backup.
  /// - Returns: what the manifest records, and the versions in it. Those that could not be read are missing.
  func run(after previous: RepositoryManifest.Keyspace?, _ pull: BackupSource.Pull) async throws -> (
    stored: StoredHistory, saved: TaggedHistory
  ) {
    if let stored = previous?.history, stored.digest == SHA256.digest(history.encode()) {
      return (stored, history)
    }
    var table: HistoryTable
    do {
      var earlier: HistoryTable?
      if let previous, !history.older.isEmpty { earlier = try await catalog.historyTable(of: previous) }
      table = try await write(reusing: earlier, pull)
      // A table does not store the ledger.
      let isSame = table.encode(of: keyspace.kind) == earlier?.encode(of: keyspace.kind)
      if isSame, let stored = previous?.history { return (stored, table.history) }
    } catch {
      guard previous?.history != nil, let symptom = RepositoryError.symptom(ofUnreadableObjectIn: error)
      else {
        throw error
      }
      reader.observer.warn(
        "this backup uploads the tagged versions of keyspace \(keyspace.name) again, because \(symptom)")
      table = try await write(reusing: nil, pull)
    }
    let object: ObjectReference = try await catalog.store(part: table.encode(of: keyspace.kind), uploader)
    let digest: Digest = SHA256.digest(table.history.encode())
    return (StoredHistory(digest: digest, table: object, parts: table.parts), table.history)
  }

  /// Each version is stored as its difference from the next one that is saved, so the newest comes first.
  private func write(reusing earlier: HistoryTable?, _ pull: BackupSource.Pull) async throws -> HistoryTable {
    let older = history.older
    let reusable = older.map { earlier?.difference(of: $0) }
    var segments = reusable.map { $0?.segments ?? [] }
    guard let oldest = older.indices.first(where: { reusable[$0]?.base != history.versions[$0 + 1].root })
    else { return HistoryTable(history, segments: segments) }
    var content = ChangedContent(
      try await cache.content(of: keyspace, layers: keyspace.layers.count, in: catalog))
    var lost: [VersionNumber] = []
    for (offset, version) in older.enumerated().reversed() {
      let isComplete = reusable[offset]?.base == content.position.root
      if isComplete, offset < oldest { break }
      if !isComplete {
        let kept: Int = MergePolicy.keptLayers(
          of: segments[offset].map(\.plainBytes), liveBytes: version.position.bytes + content.position.bytes)
        segments[offset].removeSubrange((content.position == version.position ? 0 : kept)...)
      }
      let result = try await reader.attempt(at: version.number) {
        try await complete(&segments[offset], of: version, over: content, pull)
      }
      switch result {
      case .success(let completed): content = completed
      case .failure:
        lost.append(version.number)
        segments.remove(at: offset)
      }
    }
    return HistoryTable(history.without(lost), segments: segments)
  }

  /// Adds a segment unless the present ones turn `next` into the version.
  /// - Returns: the version's content.
  private func complete(
    _ segments: inout [HistoryTable.Segment], of version: VersionRecord, over next: ChangedContent,
    _ pull: BackupSource.Pull
  ) async throws -> ChangedContent {
    var changes: [DigestChange] = []
    for segment in segments { changes += try await catalog.digests(of: segment) }
    let content = try await FileThreads.run { [changes] () throws in try next.applying(changes) }
    guard content.position != version.position else { return content }
    let sink = SegmentSink(over: content, in: catalog, uploader: uploader)
    let wanted = SnapshotManifest.Keyspace(
      name: keyspace.name, kind: keyspace.kind, position: version.position)
    do { try await reader.read(wanted, at: version.number, into: sink, pull) } catch {
      throw sink.failure ?? error
    }
    segments.append(try await sink.finish())
    guard sink.sealed.position == version.position else {
      throw ClientFailure(
        .verification,
        "\(version.number) of keyspace \(keyspace.name) arrived with root \(sink.sealed.position.root) instead of "
          + "\(version.root), so no version was written: check the server with `streamdiff verify --deep`")
    }
    return sink.sealed
  }
}

extension HistoryTable {
  /// The segments of an older version, and the root of the content that they turn into it.
  fileprivate func difference(of version: VersionRecord) -> (segments: [Segment], base: Digest)? {
    let offset = history.older.firstIndex { $0.number == version.number && $0.root == version.root }
    return offset.map { (segments[$0], history.versions[$0 + 1].root) }
  }
}

/// Takes a session's operations, and writes them as one segment.
private final class SegmentSink: SyncSink {
  private struct State {
    var sealed: ChangedContent
    var unsealed: [DigestChange] = []
    var segment = HistoryTable.Segment()
    /// The changes that are in no part yet.
    var index: [UInt8] = []
    var values: [UInt8] = []
    /// Set once an upload has failed, after which the segment lacks changes.
    var failure: (any Error)?
  }

  private let catalog: Catalog
  private let uploader: ObjectUploader
  private let state: Mutex<State>

  init(over base: ChangedContent, in catalog: Catalog, uploader: ObjectUploader) {
    (self.catalog, self.uploader) = (catalog, uploader)
    state = Mutex(State(sealed: base))
  }

  var sealed: ChangedContent { state.withLock { $0.sealed } }
  var failure: (any Error)? { state.withLock { $0.failure } }

  /// A session that starts again keeps what has arrived.
  func content() async throws -> any SyncContent { try await seal() }

  func apply(_ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void)
    async throws
  {
    try await writing {
      let bytes: [UInt8] = run.operations.bytes
      var hasher = SHA256()
      for operation in run.operations {
        let change = VersionChange(
          key: Array(bytes[operation.key]),
          value: operation.kind == .put ? Array(bytes[operation.value]) : nil)
        let digest: DigestChange = change.digested(using: &hasher)
        let isFull: Bool = state.withLock { state in
          state.unsealed.append(digest)
          state.segment.plainBytes += change.key.count + (change.value?.count ?? 0)
          digest.encoded.append(to: &state.index)
          change.append(to: &state.values)
          return max(state.index.count, state.values.count) >= HistoryTable.partBytes
        }
        if isFull { try await upload(partsOf: HistoryTable.partBytes) }
      }
    }
    done(.success(AppliedRun()))
  }

  func seal() async throws -> any SyncContent {
    try await writing {
      let (base, changes) = state.withLock { ($0.sealed, exchange(&$0.unsealed, with: [])) }
      let content: ChangedContent = try await FileThreads.run { () throws in try base.applying(changes) }
      state.withLock { $0.sealed = content }
    }
    return sealed
  }

  func finish() async throws -> HistoryTable.Segment {
    _ = try await seal()
    try await upload(partsOf: 1)
    return state.withLock { $0.segment }
  }

  /// Uploads the buffers that have at least this size.
  private func upload(partsOf size: Int) async throws {
    if let plain = state.withLock({ $0.index.count >= size ? exchange(&$0.index, with: []) : nil }) {
      let part: ObjectReference = try await store(plain)
      state.withLock { $0.segment.index.append(part) }
    }
    if let plain = state.withLock({ $0.values.count >= size ? exchange(&$0.values, with: []) : nil }) {
      let part: ObjectReference = try await store(plain)
      state.withLock { $0.segment.values.append(part) }
    }
  }

  private func store(_ plain: [UInt8]) async throws -> ObjectReference {
    let part: [UInt8] = try await FileThreads.run { () throws in try HistoryTable.part(of: plain) }
    return try await catalog.store(part: part, uploader)
  }

  private func writing(_ body: () async throws -> Void) async throws {
    if let failure { throw failure }
    do { try await FileThreads.countingAsBusy(body) } catch {
      state.withLock { $0.failure = error }
      throw error
    }
  }
}

extension Catalog {
  /// Stores bytes as the part of a patch, because a manifest lists a `StoredHistory` as patches.
  fileprivate func store(part bytes: [UInt8], _ uploader: ObjectUploader) async throws -> ObjectReference {
    let root: Digest = KeyspacePosition.empty.root
    let parts: [ObjectReference] = try await writePatch(bytes, from: root, to: root, uploader: uploader).parts
    guard parts.count == 1 else {
      throw RepositoryError(.refused, "the tagged versions exceed a limit of the format: remove some tags")
    }
    return parts[0]
  }
}
