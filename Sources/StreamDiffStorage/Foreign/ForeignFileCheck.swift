import StreamDiffCore

/// Finds the losses that RocksDB does not report when it opens another program's database.
struct ForeignFileCheck {
  private static let maximumManifestBytes = 1280 << 20
  private static let remedy =
    "restore it, or let the owner open the database to accept the loss of these writes"

  let database: SecondaryDatabase
  private let manifestPath: String
  private let system = PosixFileSystem()

  /// - Parameter manifest: the name of the current MANIFEST.
  init(_ database: SecondaryDatabase, manifest: String) {
    self.database = database
    manifestPath = "\(database.path)/\(manifest)"
  }

  /// - Throws: `.damaged`. A running owner can cause that too, but not again in the same way.
  func run() throws(StorageError) {
    let names = try system.list(database.path)
    let logs = ForeignWALTail.list(database.walDirectory)
    let counters = ForeignManifest(
      parsing: try system.readFile(manifestPath, limit: Self.maximumManifestBytes) ?? [])
    try checkOldestLog(of: logs, names: names, counters)
    try checkLogsOfFlushes(Set(logs.keys), wasOpened: names.contains("LOCK"), counters)
    var hasLaterWrites = false
    for path in database.replayedLogs.reversed() {
      let (verdict, size) = try inspect(log: path)
      switch verdict {
      case .damaged(let offset):
        throw StorageError(
          .damaged, path: path, offset: UInt64(offset), "a WAL record is corrupt; \(Self.remedy)")
      case .torn(let offset) where hasLaterWrites:
        throw StorageError(
          .damaged, path: path, offset: UInt64(offset),
          "this WAL file is cut short, and a later one has writes; \(Self.remedy)")
      case .torn, .complete: hasLaterWrites = hasLaterWrites || size > 0
      }
    }
  }

  /// The owner deletes a WAL file only after the MANIFEST names the table that replaces it. So the WAL file that was in use at the
  /// MANIFEST's last record still exists, except in a checkpoint or a restored backup. Those have no later files and no `LOCK`.
  private func checkOldestLog(of logs: [UInt64: String], names: [String], _ counters: ForeignManifest)
    throws(StorageError)
  {
    let oldest = logs.min { $0.key < $1.key }
    let next = counters.nextFileNumber
    if let oldest, oldest.key < next { return }
    let laterTable = names.filter { $0.hasSuffix(".sst") && Self.number(of: $0) >= next }.min()
    var hasGap = false
    if let oldest, let first = try firstSequence(in: oldest.value) {
      hasGap = first > 0 && first - 1 > counters.lastSequence
    }
    // Older versions create their first WAL file just after that record, and then an OPTIONS file. A flush creates a WAL file and
    // then a table.
    let mayBeFirstLog = oldest?.key == next
    if let laterTable, !mayBeFirstLog || hasGap || Self.number(of: laterTable) - next == 1 {
      throw StorageError(
        .damaged, path: manifestPath,
        "this file is cut short or older than the table \(laterTable); restore the database from a checkpoint"
      )
    }
    if let oldest, hasGap, !mayBeFirstLog {
      throw StorageError(
        .damaged, path: oldest.value,
        "the WAL file before this one is missing, with the writes after sequence number \(counters.lastSequence); "
          + Self.remedy)
    }
    if oldest == nil, names.contains("LOCK") {
      throw StorageError(
        .damaged, path: database.walDirectory,
        "the WAL file (NUMBER.log) with the latest writes is missing; \(Self.remedy)")
    }
  }

  /// With several column families, the WAL files of earlier flushes stay until all families have been flushed.
  /// - Parameter wasOpened: `false` for a checkpoint, which leaves out the last WAL file if that is empty.
  private func checkLogsOfFlushes(_ logs: Set<UInt64>, wasOpened: Bool, _ counters: ForeignManifest)
    throws(StorageError)
  {
    guard let first = counters.oldestLogToKeep ?? database.replayedLogs.first.map(Self.number) else { return }
    func missing(_ file: String) -> StorageError {
      StorageError(.damaged, path: database.walDirectory, "\(file) is missing; \(Self.remedy)")
    }
    for number in counters.logsOfFlushes.filter({ $0 >= first }).sorted() {
      if !logs.contains(number), wasOpened || logs.contains(where: { $0 > number }) {
        throw missing("WAL file number \(number)")
      }
      // A flush starts a new WAL file only if the one before it has writes.
      if number > first, logs.contains(number), !logs.contains(where: (first..<number).contains) {
        throw missing("the WAL file before number \(number)")
      }
    }
  }

  /// - Returns: `nil` for an empty or compressed file.
  private func firstSequence(in log: String) throws(StorageError) -> UInt64? {
    let start = try read(try system.open(log, .read), at: 0)
    guard start.count > 11, (1...8).contains(start[6]) else { return nil }
    var batch = LittleEndianReader(start[(start[6] > 4 ? 11 : 7)...])
    return batch.u64()
  }

  private func inspect(log path: String) throws(StorageError) -> (ForeignWALCheck.Verdict, size: Int) {
    let file = try system.open(path, .read)
    var check = ForeignWALCheck(fileNumber: Self.number(of: path))
    var size = 0
    while true {
      let block = try read(file, at: size)
      check.add(block: block)
      size += block.count
      if block.count < ForeignWALCheck.blockBytes { return (check.verdict, size) }
    }
  }

  private func read(_ file: any File, at offset: Int) throws(StorageError) -> [UInt8] {
    var block = [UInt8](repeating: 0, count: ForeignWALCheck.blockBytes)
    let count = try block.withMutableBytes { buffer throws(StorageError) in
      try file.read(into: buffer, at: UInt64(offset))
    }
    block.removeLast(block.count - count)
    return block
  }

  private static func number(of path: String) -> UInt64 {
    UInt64(path.split(separator: "/").last?.prefix { $0 != "." } ?? "") ?? 0
  }
}
