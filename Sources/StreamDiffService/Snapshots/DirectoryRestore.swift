import Glibc
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Builds the data directory of a new single server from an export file. Members, ids and sessions are not restored,
/// and the log continues at a far later index, so that no index of the former group is valid in the new one.
public enum DirectoryRestore {
  private static let batchBytes = 4 << 20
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
    do {
      return try await FileThreads.run { () throws in
        let reader = try open()
        try restore(reader, into: directory, meter)
        return ExportSummary(reader)
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  private static func restore(_ reader: ExportReader, into path: String, _ meter: ScanMeter) throws {
    let files = PosixFileSystem()
    let existed = access(path, F_OK) == 0
    var lock: (any FileLock)?
    defer { withExtendedLifetime(lock) {} }
    do {
      lock = try DataDirectory.lockForRestore(path, files)
      try clear(path)
      try DataDirectory.beginRestore(in: path, files)
      var random = SystemRandomNumberGenerator()
      let base = EntryID(reader.manifest.index.afterGap(using: &random), term: Term(1))
      try writeState(reader, at: base, to: DataDirectory.statePath(stateNumber, in: path), meter)
      let log = try WriteAheadLog(
        opening: path + "/wal", fileSystem: files, segmentBytes: segmentBytes, preparesSpares: false)
      defer { log.close() }
      try log.begin(with: StateRecord(number: stateNumber, base: base))
      try DataDirectory.finishRestore(in: path, files)
    } catch {
      if lock != nil, (try? clear(path)) != nil {
        for name in [DataDirectory.restoreMarker, "LOCK"] { unlink(path + "/" + name) }
      }
      if !existed { rmdir(path) }
      throw error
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
    _ reader: ExportReader, at base: EntryID, to path: String, _ meter: ScanMeter
  ) throws {
    meter.expect(UInt64(clamping: reader.manifest.bytes))
    try PosixFileSystem().createDirectory(path)
    let store = try StateStore.open(path)
    try store.startCompaction()
    var transaction = try store.transaction()
    for keyspace in reader.manifest.keyspaces {
      let record = try transaction.createKeyspace(keyspace.name, kind: keyspace.kind)
      if keyspace.hasUnfinishedPush {
        let mark = PushMark(on: keyspace.name, session: .random(), at: base.index)
        try transaction.setWriter(mark.record, of: PushMark.recordName(of: keyspace.name))
      }
      try reader.read(keyspace, meter: meter) { key, value, digest in
        try transaction.put(key: key, value: value, digest: digest, in: record)
        guard transaction.byteCount >= batchBytes else { return }
        try store.commit(transaction, appliedIndex: base.index, term: base.term)
        transaction = try store.transaction()
      }
    }
    try store.commit(transaction, appliedIndex: base.index, term: base.term)
    guard try store.refreshedView().manifestKeyspaces() == reader.manifest.keyspaces else {
      throw StorageError(.damaged, path: path, "the restored roots differ from those of the export")
    }
    try store.close()
  }
}
