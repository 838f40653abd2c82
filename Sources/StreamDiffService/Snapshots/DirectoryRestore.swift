import Glibc
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Builds the data directory of a new single server from an export file or a repository. Members, ids and sessions are
/// not restored, and the log continues at a far later index, so that no index of the former group is valid in the new one.
public enum DirectoryRestore {
  /// Less than a server uses, which leaves memory for the source's buffers. A restore reads almost nothing twice.
  private static let writeBufferBytes = 32 << 20
  private static let cacheBytes = 8 << 20
  /// The log starts without entries, and the server sizes its later segments itself.
  private static let segmentBytes = 4 << 20
  /// As after a repair, the state starts at an index that the log never held.
  private static let stateNumber: UInt64 = 1

  /// A restore that fails removes what it wrote. If it is killed, no server accepts the directory, and the next restore
  /// starts it again.
  /// - Throws: `.refused` unless the directory is missing or empty; `.verification` if the file is damaged.
  @discardableResult
  public static func run(
    _ file: String, into directory: String, meter: ScanMeter = ScanMeter()
  ) async throws(ClientFailure) -> ExportSummary {
    try await run(into: directory, meter: meter) { try ExportReader(path: file) }
  }

  /// - Parameter open: may block.
  package static func run(
    into directory: String, meter: ScanMeter, from open: @escaping @Sendable () throws -> ExportReader
  ) async throws(ClientFailure) -> ExportSummary {
    let reader: ExportReader
    do { reader = try await FileThreads.run(open) } catch { throw ClientFailure(error) }
    var summary = ExportSummary(reader)
    summary.dueKeys = try await run(reader, into: directory, meter: meter)
    return summary
  }

  /// - Returns: the number of restored keys whose deadlines have passed.
  package static func run(
    _ source: some RestoreSource, into path: String, meter: ScanMeter
  ) async throws(ClientFailure) -> Int {
    let files = PosixFileSystem()
    let existed = access(path, F_OK) == 0
    var lock: (any FileLock)?
    defer { withExtendedLifetime(lock) {} }
    do {
      lock = try await FileThreads.run { () throws in try DataDirectory.lockForRestore(path, files) }
      try await FileThreads.run { () throws in
        try clear(path)
        try DataDirectory.beginRestore(in: path, withDeadlines: source.manifest.deadlineCount > 0, files)
      }
      var random = SystemRandomNumberGenerator()
      let base = EntryID(source.manifest.index.afterGap(using: &random), term: Term(1))
      let due = try await writeState(
        source, at: base, to: DataDirectory.statePath(stateNumber, in: path), meter)
      try await FileThreads.run { () throws in
        let log = try WriteAheadLog(
          opening: path + "/wal", fileSystem: files, segmentBytes: segmentBytes, preparesSpares: false)
        defer { log.close() }
        try log.begin(with: StateRecord(number: stateNumber, base: base))
        try DataDirectory.finishRestore(in: path, files)
      }
      return due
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
    for name in ["format", "mode", "mode.new", DataDirectory.restoreMarker + ".new"] {
      unlink(path + "/" + name)
    }
    try StateStore.remove(path + "/wal")
    try StateStore.remove(DataDirectory.statePath(stateNumber, in: path))
  }

  private static func writeState(
    _ source: some RestoreSource, at base: EntryID, to path: String, _ meter: ScanMeter
  ) async throws -> Int {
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
    var due = 0
    do {
      for keyspace in source.manifest.keyspaces {
        due += try await write(keyspace, of: source, to: store, at: base, meter)
      }
      try await FileThreads.run { () throws in
        let transaction = try store.transaction()
        if !source.lastVersions.isEmpty {
          transaction.featureLevel = max(transaction.featureLevel, .control)
          transaction.controls[RestoredVersions.key] = RestoredVersions(source.lastVersions).encode()
        }
        // Without keyspaces, nothing else sets the applied index.
        try store.commit(transaction, appliedIndex: base.index, term: base.term)
        let view = try store.refreshedView()
        guard try view.addingDeadlines(to: view.manifestKeyspaces()) == source.manifest.keyspaces else {
          throw StorageError(.damaged, path: path, "the restored roots differ from those of the backup")
        }
      }
    } catch {
      // Its background threads would otherwise write while the directory is removed.
      await FileThreads.run { try? store.close() }
      throw error
    }
    try await FileThreads.run { () throws in try store.close() }
    return due
  }

  /// - Returns: the number of its keys that are due.
  private static func write(
    _ keyspace: SnapshotManifest.Keyspace, of source: some RestoreSource, to store: StateStore,
    at base: EntryID,
    _ meter: ScanMeter
  ) async throws -> Int {
    let restore = try await FileThreads.run { () throws in try KeyspaceRestore(keyspace, in: store, at: base)
    }
    try await source.readBatches(of: keyspace, meter: meter) { batch in
      try await FileThreads.run { () throws in try restore.write(entries: batch) }
    }
    guard let deadlines = keyspace.deadlineKeyspace else { return 0 }
    var due = 0
    try await source.readBatches(of: deadlines, meter: meter) { batch in
      due += try await FileThreads.run { () throws in try restore.write(deadlines: batch, countingUntil: .now)
      }
    }
    return due
  }
}
