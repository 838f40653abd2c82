import Glibc
package import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Builds the data directory of a new single server from an export file or a repository. Members, ids and sessions are
/// not restored, and the log continues at a far later index, so that no index of the former group is valid in the new one.
public enum DirectoryRestore {
  package struct Result: Sendable {
    /// What the directory holds. Without versions, that may differ from the backup's manifest.
    package let manifest: SnapshotManifest
    /// The number of restored keys whose deadlines have passed.
    package var dueKeys = 0
    /// The versions of each keyspace that is versioned again.
    package var versions: [KeyspaceName: [VersionRecord]] = [:]
  }

  /// Less than a server uses, which leaves memory for the source's buffers. A restore reads almost nothing twice.
  private static let writeBufferBytes = 32 << 20
  private static let cacheBytes = 8 << 20
  /// The log starts without entries, and the server sizes its later segments itself.
  private static let segmentBytes = 4 << 20
  /// Batches whose pieces are being written to packs.
  private static let batchesInFlight: Int = 4
  private static let packThreads: ReadPool = ReadPool(threads: batchesInFlight, queued: 0)
  /// As after a repair, the state starts at an index that the log never held.
  private static let stateNumber: UInt64 = 1

  /// A restore that fails removes what it wrote. If it is killed, no server accepts the directory, and the next restore
  /// starts it again.
  /// - Parameter withVersions: whether versioned keyspaces stay versioned, with their tagged versions, tags and
  ///   withdrawals. `false` is the way past a damaged version. It restores only the content of `stable`, or the newest if
  ///   that is missing or damaged.
  /// - Throws: `.refused` unless the directory is missing or empty; `.verification` if the file is damaged.
  @discardableResult
  public static func run(
    _ file: String, into directory: String, withVersions: Bool = true, meter: ScanMeter = ScanMeter()
  ) async throws(ClientFailure) -> ExportSummary {
    try await run(into: directory, withVersions: withVersions, meter: meter) { try ExportReader(path: file) }
  }

  /// - Parameter open: may block.
  package static func run(
    into directory: String, withVersions: Bool, meter: ScanMeter,
    from open: @escaping @Sendable () throws -> ExportReader
  ) async throws(ClientFailure) -> ExportSummary {
    let reader: ExportReader
    do { reader = try await FileThreads.run(open) } catch { throw ClientFailure(error) }
    var summary = ExportSummary(reader)
    let result = try await run(
      reader, into: directory, withVersions: withVersions, meter: meter)
    summary.manifest = result.manifest
    (summary.dueKeys, summary.restoredVersions) = (result.dueKeys, result.versions)
    summary.omissions = reader.gaps.affectingRestore(withVersions: withVersions).warnings(about: "the export")
    return summary
  }

  package static func run(
    _ source: any VersionBackup, into path: String, withVersions: Bool,
    meter: ScanMeter
  ) async throws(ClientFailure) -> Result {
    let files = PosixFileSystem()
    let existed = access(path, F_OK) == 0
    var lock: (any StreamDiffStorage.FileLock)?
    defer { withExtendedLifetime(lock) {} }
    do {
      lock = try await FileThreads.run { () throws in try DataDirectory.lockForRestore(path, files) }
      try await FileThreads.run { () throws in
        try clear(path)
        try DataDirectory.beginRestore(in: path, files)
      }
      var random = SystemRandomNumberGenerator()
      let base = EntryID(source.manifest.index.afterGap(using: &random), term: Term(1))
      var content: any RestoreSource = source
      if !withVersions { content = try await DefaultContent(of: source) }
      let result = try await writeState(
        content, at: base, to: DataDirectory.statePath(stateNumber, in: path), meter)
      try await FileThreads.run { () throws in
        let log = try WriteAheadLog(
          opening: path + "/wal", fileSystem: files, segmentBytes: segmentBytes, preparesSpares: false)
        defer { log.close() }
        try log.begin(with: StateRecord(number: stateNumber, base: base))
        try DataDirectory.finishRestore(in: path, files)
      }
      return result
    } catch {
      await FileThreads.run { [isLocked = lock != nil] in
        if isLocked, (try? clear(path)) != nil {
          for name in [DataDirectory.restoreMarker, "LOCK"] { unlink(path + "/" + name) }
        }
        if !existed { rmdir(path) }
      }
      if let error = error as? StorageError, error.code == .foreign {
        throw ClientFailure(.refused, "\(path): \(error.detail)")
      }
      throw ClientFailure(error)
    }
  }

  private static func clear(_ path: String) throws(StorageError) {
    for name in ["format", DataDirectory.restoreMarker + ".new"] { unlink(path + "/" + name) }
    for name in DataDirectory.formatCompanions {
      unlink(path + "/" + name)
      unlink(path + "/" + name + ".new")
    }
    try StateStore.remove(path + "/wal")
    try StateStore.remove(DataDirectory.statePath(stateNumber, in: path))
  }

  private static func writeState(
    _ source: some RestoreSource, at base: EntryID, to path: String,
    _ meter: ScanMeter
  ) async throws -> Result {
    // A versioned keyspace would refuse the writes of `invite`.
    let histories = source.histories.filter { $0.key != .reserved }
    meter.expect(UInt64(clamping: source.manifest.storedBytes))
    let store = try await FileThreads.run { () throws in
      try PosixFileSystem().createDirectory(path)
      var options = StateStore.Options()
      (options.writeBufferBytes, options.cacheBytes) = (writeBufferBytes, cacheBytes)
      options.isBulkLoad = true
      let store = try StateStore.open(path, options: options)
      try store.startCompaction()
      return store
    }
    var result = Result(manifest: source.manifest)
    do {
      try await FileThreads.run { () throws in
        let transaction = try store.transaction()
        transaction.featureLevel = .baseline
        try store.commit(transaction, appliedIndex: base.index, term: base.term)
      }
      for keyspace in source.manifest.keyspaces {
        let history: TaggedHistory? = histories[keyspace.name]
        result.dueKeys += try await write(
          keyspace, isVersioned: history != nil, of: source, to: store, at: base, meter)
        guard let history else { continue }
        do {
          result.versions[keyspace.name] = try await HistoryRestore.run(
            history, of: keyspace.name, from: source, into: store, at: base)
        } catch {
          throw failure(ofVersions: error)
        }
      }
      let record = RestoreRecord(at: base.index, ancestors: source.ancestors, versions: result.versions)
      try await FileThreads.run { () throws in
        let transaction = try store.transaction()
        let unversioned = source.lastVersions.filter { histories[$0.key] == nil }
        if !unversioned.isEmpty {
          transaction.controls[RestoredVersions.key] = RestoredVersions(unversioned).encode()
        }
        transaction.controls[RestoreRecord.key] = record.encode()
        try store.commit(transaction, appliedIndex: base.index, term: base.term)
        let view = try store.refreshedView()
        guard try view.addingDeadlines(to: view.manifestKeyspaces()) == source.manifest.keyspaces else {
          throw StorageError(.damaged, path: path, "the restored roots differ from those of the backup")
        }
        do { for name in histories.keys { try view.checkVersions(of: name) } } catch {
          throw failure(ofVersions: error)
        }
        try write(source.topModes, to: store, at: base)
      }
    } catch {
      // Its background threads would otherwise write while the directory is removed.
      await FileThreads.run { try? store.close() }
      throw error
    }
    try await FileThreads.run { () throws in try store.close() }
    return result
  }

  /// Records the private directories of a backup that lacks the reserved keyspace. Blocks.
  private static func write(_ modes: [KeyspaceName: TopMode], to store: StateStore, at base: EntryID) throws {
    guard !modes.isEmpty else { return }
    let transaction = try store.transaction()
    let reserved = try transaction.createKeyspace(.reserved, kind: .plain)
    var hasher = SHA256()
    for (name, mode) in modes {
      var history = TopModeHistory()
      history.set(mode, from: 0)
      let (key, value) = (TopModeHistory.key(of: name), history.encoded)
      let digest = EntryDigest.of(key: key, value: value, using: &hasher)
      try transaction.put(key: key.span, value: value.span, digest: digest, in: reserved)
    }
    try store.commit(transaction, appliedIndex: base.index, term: base.term)
    _ = try store.refreshedView()
  }

  /// Names the way past a version that is damaged.
  private static func failure(ofVersions error: any Error) -> any Error {
    let failure = ClientFailure(error)
    guard failure.kind == .verification || (error as? StorageError)?.code == .damaged else { return error }
    return ClientFailure(
      .verification,
      "\(failure.detail); --no-versions restores one version of each keyspace, without its channels"
    )
  }

  /// - Returns: the number of its keys that are due.
  private static func write(
    _ keyspace: SnapshotManifest.Keyspace, isVersioned: Bool, of source: some RestoreSource,
    to store: StateStore,
    at base: EntryID,
    _ meter: ScanMeter
  ) async throws -> Int {
    let restore = try await FileThreads.run { () throws in
      try KeyspaceRestore(keyspace, isVersioned: isVersioned, in: store, at: base)
    }
    let hasPieces: Bool = keyspace.kind == .directory
    if hasPieces, !source.isInKeyOrder {
      try await packConcurrently(keyspace, of: source, with: restore, meter)
    } else {
      try await source.readBatches(of: keyspace, meter: meter) { batch in
        try await FileThreads.run { () throws in
          guard hasPieces else { return try restore.write(entries: batch) }
          try restore.write { try FileOrderedEntries.visit(batch, spillingInto: store.path, $0) }
        }
      }
    }
    guard let deadlines = keyspace.deadlineKeyspace else { return 0 }
    var due = 0
    try await source.readBatches(of: deadlines, meter: meter) { batch in
      due += try await FileThreads.run { () throws in try restore.write(deadlines: batch, countingUntil: .now)
      }
    }
    return due
  }

  /// Compresses and syncs the pieces of several batches at once. Their commits run one at a time, in any order.
  private static func packConcurrently(
    _ keyspace: SnapshotManifest.Keyspace, of source: some RestoreSource, with restore: KeyspaceRestore,
    _ meter: ScanMeter
  ) async throws {
    try await withThrowingTaskGroup(of: PackedEntries.self) { group in
      var running: Int = 0
      try await source.readBatches(of: keyspace, meter: meter) { batch in
        group.addTask { try await packThreads.run { try restore.pack(batch) } }
        running += 1
        guard running == batchesInFlight, let entries = try await group.next() else { return }
        running -= 1
        try await FileThreads.run { () throws in try restore.commit(entries) }
      }
      for try await entries in group {
        try await FileThreads.run { () throws in try restore.commit(entries) }
      }
    }
  }
}
