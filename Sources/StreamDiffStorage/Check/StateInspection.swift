public import StreamDiffCore

/// Reads a state without changing it, and finds all damage and contradictions.
public enum StateInspection {
  /// Content of the state, for comparison with the log and for people.
  public struct Summary: Sendable {
    public struct Keyspace: Sendable {
      public var record: KeyspaceRecord
      /// `nil` if some of its records could not be read.
      public var position: KeyspacePosition?
    }

    /// `nil` if nothing was applied before the last flush, or if the record cannot be read.
    public var applied: LogIndex?
    public var appliedTerm: Term?
    /// Whether all system records could be read.
    public var isSystemComplete = true
    public var keyspaces: [Keyspace] = []
    /// Number of tables, blob files and packs.
    public var files = 0
    /// How many of them are packs, which exist before the first flush.
    var packs: Int = 0
    /// Bytes in these files.
    public var fileBytes: UInt64 = 0

    public init() {}
  }

  /// Memory for blocks. Small, since each block is read once.
  private static let cacheBytes = 16 << 20

  /// Receives the intact entries of a keyspace in key order. The spans are valid during the call.
  public typealias EntryVisitor = (_ key: Span<UInt8>, _ value: Span<UInt8>) -> Void

  /// - Parameter visitor: returns a function that checks the meaning of a keyspace's entries, or `nil`.
  /// - Returns: `nil` if the state cannot be opened; the findings then tell why.
  /// - Throws: `.newerFormat`.
  public static func run(
    _ directory: String, findings: Findings, meter: InspectionMeter,
    visitor: (KeyspaceRecord) -> EntryVisitor? = { _ in nil }
  ) throws(StorageError) -> Summary? {
    let files = RocksDBFileFormat(directory: directory, fileSystem: PosixFileSystem(), findings: findings)
    guard try !files.hasNoDatabase() else {
      findings.add(
        Finding(.note, path: directory, "a start ended before it created a state; the next start creates one")
      )
      return Summary()
    }
    guard try files.inspect() else { return nil }
    let database: Database
    do throws(StorageError) {
      database = try Database(
        opening: directory,
        Database.Configuration(writeBufferBytes: 1 << 20, cacheBytes: cacheBytes), .readOnly)
    } catch {
      findings.addOnce(error.located)
      // It is unknown which tables belong to the state, so all are checked for the damaged one.
      let names = try files.fileSystem.list(directory)
      try files.inspect(tables: Set(names), opensEach: error.path?.hasSuffix(".sst") != true)
      return nil
    }
    var summary = Summary()
    let live = database.liveFiles
    (summary.files, summary.fileBytes) = (live.count, live.reduce(0) { $0 + $1.bytes })
    try files.inspect(tables: Set(live.map(\.name)))
    let blobs = database.blobFiles
    summary.files += blobs.count
    summary.fileBytes += blobs.reduce(0) { $0 + $1.bytes }
    files.inspect(blobs: blobs)
    let packs: [String] = try files.fileSystem.list(directory).filter { $0.hasSuffix(PackFiles.suffix) }
    summary.files += packs.count
    summary.packs = packs.count
    for name in packs {
      summary.fileBytes += (try? files.fileSystem.open(directory + "/" + name, .read).size()) ?? 0
    }
    var engine: any StateEngine = database
    // Either the packs or the record of the format may be lost.
    if !packs.isEmpty || (try? StateStore.hasPackedFormat(database)) == true {
      engine = try PackedEngine(over: database, on: files.fileSystem, isWritable: false)
    }
    try run(on: engine, &summary, findings: findings, meter: meter, visitor: visitor)
    return summary
  }

  /// Inspects the records of any engine.
  package static func run(
    on engine: any StateEngine, _ summary: inout Summary, findings: Findings, meter: InspectionMeter,
    visitor: (KeyspaceRecord) -> EntryVisitor? = { _ in nil }
  ) throws(StorageError) {
    let reads = engine.latest
    try readSystem(reads, &summary, findings)
    if summary.isSystemComplete { compareCopies(reads, findings) }
    let versioned = Set(summary.keyspaces.compactMap(\.record.name.historyOwner))
    for keyspace in summary.keyspaces.indices {
      let record = summary.keyspaces[keyspace].record
      // A draft can have incomplete files, so the visitor gets the head instead.
      let inspection = KeyspaceInspection(
        reads, record, findings: findings, meter: meter,
        visitor: versioned.contains(record.name) ? nil : visitor(record))
      summary.keyspaces[keyspace].position = inspection.run()
    }
    findForeignRecords(reads, known: Set(summary.keyspaces.map(\.record.id)), findings)
    summary.inspectDeadlines(reads, findings: findings)
    if !versioned.isEmpty { summary.inspectVersions(reads, findings: findings, visitor: visitor) }
    summary.keyspaces.removeAll(where: \.record.name.isHidden)
  }

  // MARK: System records

  private static func readSystem(
    _ reads: any EngineReads, _ summary: inout Summary, _ findings: Findings
  ) throws(StorageError) {
    func damage(_ detail: String) {
      findings.add(Finding(.damage, path: reads.path, detail))
      summary.isSystemComplete = false
    }
    let iterator = reads.iterator()
    var hasFormat = false
    var (sessions, uses, table) = (Set<SessionID>(), Set<SessionID>(), SessionTable())
    [StoreKey.systemArea].withBytes { iterator.seek($0) }
    while iterator.isValid, iterator.key.first == StoreKey.systemArea {
      let (key, value) = (Array(iterator.key), Array(iterator.value))
      let read = value.withBytes { SystemRecord(key: key, $0) }
      switch read {
      case .format(let format):
        hasFormat = true
        guard format <= StoreKey.newestFormat else { throw StateStore.newerFormat(format, reads.path) }
        if format == 0 { damage("the record of the state's format says 0") }
      case .applied(let index, let term): (summary.applied, summary.appliedTerm) = (index, term)
      case .keyspace(let record):
        if summary.keyspaces.contains(where: { $0.record.id == record.id }) {
          damage("keyspace \(record.name) has the number \(record.id), which another keyspace has")
        }
        summary.keyspaces.append(Summary.Keyspace(record: record, position: nil))
      case .sessionTable(let read): table = read
      case .session(let record): sessions.insert(record.id)
      case .sessionUse(let session, _): uses.insert(session)
      case .writer, .members, .featureLevel, .drops, .controls: break
      case nil: damage("system record \(hex(key)) holds \(hex(value)), which is not a valid record")
      }
      iterator.next()
    }
    do throws(StorageError) {
      try iterator.check()
      if sessions.count != table.records || uses != sessions {
        damage(
          "\(table.records) sessions are counted; there are \(sessions.count) records and \(uses.count) uses, "
            + "\(uses.intersection(sessions).count) of the same sessions")
      }
      // A state that was never flushed is empty.
      let isEmpty = summary.files == summary.packs && summary.applied == nil && summary.keyspaces.isEmpty
      if !hasFormat, !isEmpty { damage("there is no record of the state's format") }
      if summary.applied == nil, !summary.keyspaces.isEmpty {
        damage("there is no record of the applied index")
      }
    } catch {
      summary.isSystemComplete = false
      findings.addOnce(error.located)
    }
  }

  /// Checks the copies that a start reads if the records themselves are damaged.
  private static func compareCopies(_ reads: any EngineReads, _ findings: Findings) {
    do throws(StorageError) {
      for key in SystemCopies.originals {
        // A state of an older format has no copies until its next batch.
        guard let copy = try reads.value(of: SystemCopies.key(of: key)) else { continue }
        let original =
          key == StoreKey.keyspaces || key == StoreKey.writers
          ? SystemCopies.encode(try reads.systemRecords(key)) : try reads.value(of: key)
        guard copy != original else { continue }
        findings.add(
          Finding(.damage, path: reads.path, "the copy of system record \(hex(key)) differs from it"))
      }
    } catch {
      findings.addOnce(error.located)
    }
  }

  /// Reports records that belong to no known keyspace.
  private static func findForeignRecords(_ reads: any EngineReads, known: Set<UInt32>, _ findings: Findings) {
    let iterator = reads.iterator()
    var next: [UInt8] = [0]
    while true {
      next.withBytes { iterator.seek($0) }
      guard iterator.isValid else { break }
      let key = Array(iterator.key.prefix(256))
      if key[0] == StoreKey.systemArea {
        next = [StoreKey.systemArea + 1]
        continue
      }
      if SystemCopies.originals.contains(where: { SystemCopies.key(of: $0) == key }) {
        next = key + [0]
        continue
      }
      let id: UInt32? =
        key.dropFirst().prefix(4).count == 4 ? key[1..<5].reduce(0) { $0 << 8 | UInt32($1) } : nil
      if let area = StoreKey.Area(rawValue: key[0]), let id, known.contains(id), id < .max {
        // The inspection of the keyspace has read this area.
        next = StoreKey.prefix(area, id + 1)
        continue
      }
      findings.add(
        Finding(.damage, path: reads.path, "record \(hex(key)) belongs to no known keyspace"))
      next = Array(iterator.key) + [0]
    }
    do throws(StorageError) { try iterator.check() } catch { findings.addOnce(error.located) }
  }

  private static func hex(_ bytes: [UInt8]) -> String {
    "\(hexadecimal(Array(bytes.prefix(64))))\(bytes.count > 64 ? "…" : "") (hex)"
  }
}
