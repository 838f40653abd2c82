import Glibc
public import StreamDiffCore

/// What the log requires of the state beside it. A state that does not match its log is refused before anything is
/// changed, so that restoring the missing files repairs everything.
public struct LogBounds: Sendable {
  /// The log's first entry. A log that begins at entry 1 has everything, and can rebuild the state.
  public var logBegins: LogIndex
  /// Whether a state with an unreadable table is moved aside, so that the log rebuilds it.
  public var replacesDamaged = false
  /// Throws if a state that ends at entry `applied` does not match the log.
  public var validate: @Sendable (_ applied: LogIndex) throws(StorageError) -> Void

  public init(
    logBegins: LogIndex, validate: @escaping @Sendable (_ applied: LogIndex) throws(StorageError) -> Void
  ) {
    (self.logBegins, self.validate) = (logBegins, validate)
  }

  /// For a state without a log.
  public static let none = Self(logBegins: LogIndex(1)) { _ in }
}

/// A damaged state that was moved aside, so that the log rebuilds it.
public struct ReplacedState: Sendable {
  /// The error of the table that could not be opened.
  public let damage: StorageError
  /// The directory of the old files. They can be removed.
  public let path: String
}

extension StateEngine {
  func writeFormat(_ batch: any EngineBatch) throws(StorageError) { try write(batch, .stateFormat) }
}

extension StateStore {
  /// Opens the state in `directory`, whose parent must exist. Creates the state if there is none and the log can
  /// rebuild it. If table files are damaged and everything else is intact, the log rebuilds the state if it can;
  /// otherwise the intact tables can be read.
  public static func open(
    _ directory: String, options: Options = Options(), for bounds: LogBounds = .none
  ) throws(StorageError) -> StateStore {
    var configuration = Database.Configuration(
      writeBufferBytes: options.writeBufferBytes, cacheBytes: options.cacheBytes,
      compresses: options.compresses)
    configuration.isBulkLoad = options.isBulkLoad
    let files = RocksDBFileFormat(directory: directory, fileSystem: PosixFileSystem(), findings: Findings())
    var opening = Database.Opening.existing
    var damagedTable: StorageError?
    var replaced: ReplacedState?
    if try files.hasNoDatabase() {
      opening = .creating
      guard bounds.logBegins <= LogIndex(1) else {
        throw StorageError(
          .damaged, path: directory + "/CURRENT",
          "this file is missing, and the log begins at \(bounds.logBegins.rawValue): put the state back")
      }
    } else {
      _ = try files.manifest()
      switch try inspect(directory, files, for: bounds) {
      case .intact: break
      case .readable(let damage): (opening, damagedTable) = (.salvaging, damage)
      case .replaceable(let damage):
        opening = .creating
        replaced = ReplacedState(damage: damage, path: try moveAside(directory, files.fileSystem))
      }
    }
    return try open(
      on: try Database(opening: directory, configuration, opening).engine(keepsFormat: options.keepsFormat),
      damagedTable: damagedTable, replaced: replaced)
  }

  private enum Condition {
    case intact
    /// A table cannot be opened; the others can be read.
    case readable(StorageError)
    /// A table cannot be opened, and the log has everything.
    case replaceable(StorageError)
  }

  /// Renames the state's directory and creates an empty one.
  /// - Returns: the new path of the old files.
  public static func moveAside(_ directory: String, _ fileSystem: any FileSystem) throws(StorageError)
    -> String
  {
    let parent = String(directory[..<(directory.lastIndex(of: "/") ?? directory.startIndex)])
    let name = directory.dropFirst(parent.count + 1) + "-damaged-"
    let others = try fileSystem.list(parent).compactMap {
      $0.hasPrefix(name) ? Int($0.dropFirst(name.count)) : nil
    }
    let path = "\(parent)/\(name)\((others.max() ?? 0) + 1)"
    // Not a call of `fileSystem`: RocksDB's files are always real ones.
    guard rename(directory, path) == 0 else {
      throw StorageError(errno: errno, path: directory, "move aside to \(path)")
    }
    try fileSystem.createDirectory(directory)
    return path
  }

  /// Checks the state before it is opened for writing: RocksDB then removes every file that its MANIFEST does not name.
  private static func inspect(
    _ directory: String, _ files: RocksDBFileFormat, for bounds: LogBounds
  ) throws(StorageError) -> Condition {
    let configuration = Database.Configuration(writeBufferBytes: 1 << 20, cacheBytes: 4 << 20)
    let database: Database
    var damagedTable: StorageError?
    do throws(StorageError) {
      database = try Database(opening: directory, configuration, .readOnly)
    } catch  where error.isCorruption {
      // RocksDB reports a damaged table like a damaged MANIFEST: find out which it is.
      guard try files.inspect(), files.findings.damageCount == 0 else { throw error }
      database = try Database(opening: directory, configuration, .readOnlySalvaging)
      damagedTable = try findDamage(error, on: database.liveFiles, files)
    }
    for blob in database.blobFiles { try files.require(blob.name, bytes: blob.bytes) }
    var applied = LogIndex.zero
    do throws(StorageError) {
      _ = try readFormat(of: database)
      applied = try readApplied(database.latest).0
    } catch  where error.code == .damaged && damagedTable != nil && bounds.replacesDamaged {
      // The damaged table is the newest, which holds these records. The log has everything.
    }
    try bounds.validate(applied)
    guard let damagedTable else { return .intact }
    return bounds.replacesDamaged ? .replaceable(damagedTable) : .readable(damagedTable)
  }

  /// Finds the table that keeps RocksDB from opening the database.
  /// - Throws: `.damaged` for a table that is missing or has the wrong size: a salvaging RocksDB checks neither, and a
  ///   wrong file would give wrong values.
  private static func findDamage(
    _ error: StorageError, on tables: [(name: String, bytes: UInt64)], _ files: RocksDBFileFormat
  ) throws(StorageError) -> StorageError {
    for table in tables { try files.require(table.name, bytes: table.bytes) }
    guard error.path?.hasSuffix(".sst") != true else { return error }
    try files.inspect(tables: Set(tables.map(\.name)), opensEach: true)
    guard let found = files.findings.damages.first else { throw error }
    return StorageError(.damaged, path: found.path, offset: found.offset, found.detail)
  }

  /// Opens the state in an engine that has no other user.
  public static func open(
    on engine: any StateEngine, damagedTable: StorageError? = nil, replaced: ReplacedState? = nil
  ) throws(StorageError) -> StateStore {
    let batch = engine.makeBatch()
    let format: UInt32 = try readFormat(of: engine) ?? 0
    guard format < StoreKey.packedFormat || engine.packs != nil else {
      throw StorageError(
        .newerFormat, path: engine.path, "this state has packs, and its engine cannot read them")
    }
    if format < StoreKey.currentFormat {
      batch.put(StoreKey.format, [UInt8](littleEndian: StoreKey.currentFormat))
    }
    let reads = engine.latest
    let (applied, term) = try readApplied(reads)
    let keyspaces = try readKeyspaces(reads)
    var trees: [UInt32: MerkleTree] = [:]
    var voidLeaves: Set<UInt32> = []
    var damagedLeaves: [StorageError] = []
    for record in keyspaces.values {
      guard trees[record.id] == nil else {
        throw StorageError(.damaged, path: engine.path, "two keyspaces have the number \(record.id)")
      }
      do throws(StorageError) {
        trees[record.id] = try readTree(of: record, reads)
      } catch {
        // It is unknown which leaves are stored, so they cannot be kept up to date. The state records this, since a
        // later start may be able to read them.
        trees[record.id] = .unread
        voidLeaves.insert(record.id)
        damagedLeaves.append(error)
        batch.put(StoreKey.prefix(.leaves, record.id), StoreKey.voidLeaves)
      }
    }
    let sessions = try reads.sessionTable()
    let writers = try readWriters(reads)
    let isWritable = engine.database?.configuration.isSnapshot != true
    if isWritable, batch.byteCount > engine.makeBatch().byteCount { try engine.writeFormat(batch) }
    return StateStore(
      engine,
      Published(
        engine: engine, applied: applied, term: term, keyspaces: keyspaces, sessions: sessions,
        writers: writers, epochs: EpochHistory(writers), members: try readMembers(reads),
        featureLevel: try readFeatureLevel(reads), drops: try readDrops(reads),
        controls: try readControls(reads)),
      KeyspaceTrees(trees, voidLeaves: voidLeaves), damagedTable: damagedTable, damagedLeaves: damagedLeaves,
      replaced: replaced)
  }

  /// - Returns: a format that this release knows; `nil` in a new state.
  static func readFormat(of engine: any StateEngine) throws(StorageError) -> UInt32? {
    let format: UInt32? = try engine.latest.systemRecord(StoreKey.format).map { record in
      UInt32(littleEndian: record.span.bytes, at: 0) ?? 0
    }
    switch format {
    case nil: return nil
    case let format? where 1...StoreKey.newestFormat ~= format: return format
    case let format? where format > StoreKey.newestFormat:
      throw newerFormat(format, engine.path)
    default: throw StorageError(.damaged, path: engine.path, "the record of the state's format")
    }
  }

  static func hasPackedFormat(_ engine: any StateEngine) throws(StorageError) -> Bool {
    try readFormat(of: engine) ?? 0 >= StoreKey.packedFormat
  }

  static func newerFormat(_ format: UInt32, _ path: String) -> StorageError {
    StorageError(
      .newerFormat, path: path,
      "state format \(format) is newer than \(StoreKey.newestFormat), which this release knows: use the one "
        + "that wrote it")
  }

  static func readApplied(_ reads: any EngineReads) throws(StorageError) -> (LogIndex, Term) {
    guard let value = try reads.systemRecord(StoreKey.applied) else { return (.zero, .zero) }
    guard case .applied(let index, let term)? = value.withBytes({ SystemRecord(key: StoreKey.applied, $0) })
    else {
      throw StorageError(.damaged, path: reads.path, "the record of the applied index")
    }
    return (index, term)
  }

  static func readKeyspaces(
    _ reads: any EngineReads
  ) throws(StorageError) -> [KeyspaceName: KeyspaceRecord] {
    var keyspaces: [KeyspaceName: KeyspaceRecord] = [:]
    for (key, value) in try reads.systemRecords(StoreKey.keyspaces) {
      guard case .keyspace(let record)? = value.withBytes({ SystemRecord(key: key, $0) }) else {
        let name = String(decoding: key.dropFirst(StoreKey.keyspaces.count), as: UTF8.self)
        throw StorageError(.damaged, path: reads.path, "the record of keyspace \(name)")
      }
      keyspaces[record.name] = record
    }
    return keyspaces
  }

  private static func readWriters(
    _ reads: any EngineReads
  ) throws(StorageError) -> [KeyspaceName: KeyspaceWriter] {
    var writers: [KeyspaceName: KeyspaceWriter] = [:]
    for (key, value) in try reads.systemRecords(StoreKey.writers) {
      guard case .writer(let name, let writer)? = value.withBytes({ SystemRecord(key: key, $0) }) else {
        throw StorageError(.damaged, path: reads.path, "the record of a keyspace's writer")
      }
      writers[name] = writer
    }
    return writers
  }

  /// A system record that a state may lack, or its copy if the record cannot be read. Each flush writes the copy of a record that
  /// exists. For the members, the data directory also knows whether there must be any.
  private static func optionalRecord(_ key: [UInt8], _ reads: any EngineReads) throws(StorageError)
    -> [UInt8]?
  {
    do throws(StorageError) {
      return try reads.value(of: key)
    } catch  where error.code == .damaged {
      let copy = try? reads.value(of: SystemCopies.key(of: key))
      // A read reaches a blob file only if the record exists.
      guard copy != nil || !error.isBlobDamage else { throw error }
      return copy
    }
  }

  private static func readFeatureLevel(_ reads: any EngineReads) throws(StorageError) -> FeatureLevel {
    guard let value = try optionalRecord(StoreKey.featureLevel, reads) else { return .base }
    guard case .featureLevel(let level)? = value.withBytes({ SystemRecord(key: StoreKey.featureLevel, $0) })
    else {
      throw StorageError(.damaged, path: reads.path, "the record of the feature level")
    }
    return level
  }

  private static func readDrops(_ reads: any EngineReads) throws(StorageError) -> DropHistory {
    guard let value = try optionalRecord(StoreKey.drops, reads) else { return DropHistory() }
    guard let drops = DropHistory(decoding: value) else {
      throw StorageError(.damaged, path: reads.path, "the record of dropped keyspaces")
    }
    return drops
  }

  private static func readControls(_ reads: any EngineReads) throws(StorageError) -> ControlTable {
    guard let table = ControlTable(decoding: try optionalRecord(StoreKey.controls, reads) ?? []) else {
      throw StorageError(.damaged, path: reads.path, "the control records")
    }
    return table
  }

  private static func readMembers(_ reads: any EngineReads) throws(StorageError) -> GroupMembers? {
    guard let value = try optionalRecord(StoreKey.members, reads) else { return nil }
    guard let members = GroupMembers(decoding: value) else {
      throw StorageError(.damaged, path: reads.path, "the record of the group's members")
    }
    return members
  }

  private static func readTree(
    of keyspace: KeyspaceRecord, _ reads: any EngineReads
  ) throws(StorageError) -> MerkleTree {
    var leaves: [MerkleTree.LeafRecord] = []
    let iterator = reads.iterator(in: .leaves, keyspace.id)
    StoreKey.prefix(.leaves, keyspace.id).withBytes { iterator.seek($0) }
    while iterator.isValid, let lower = iterator.key.withinArea(.leaves, keyspace.id) {
      let lower = Array(lower)
      let leaf = iterator.value.withSpan { MerkleTree.LeafRecord(lower: lower, encoded: $0) }
      guard let leaf, !leaves.isEmpty || lower.isEmpty else {
        throw StorageError(.damaged, path: reads.path, "a Merkle leaf of keyspace \(keyspace.name)")
      }
      leaves.append(leaf)
      iterator.next()
    }
    try iterator.check()
    return MerkleTree(leaves: leaves)
  }
}
