import Glibc

/// Moves from one consistent state of another program's running RocksDB to the next, and reports the writes in between.
///
/// A new process cannot tell an older copy of the database from the current one, so its push should be previewed with
/// `--dry-run`.
package struct ForeignDatabase {
  package struct Advance {
    package let database: SecondaryDatabase
    /// Whether the reported batches are all writes since the previous state.
    package let isComplete: Bool
    /// Whether table files have changed. Ingestion and compaction filters change content without a trace in the WAL.
    package let hasNewFiles: Bool
  }

  /// Changes with every flush, compaction and restart of the primary.
  private struct Files: Equatable {
    var identity: [UInt8]?
    var manifest: String
    var manifestStamp: [Int]
    var logs: Set<UInt64>
  }

  private struct State {
    let database: SecondaryDatabase
    let files: Files
    let sequence: UInt64

    init(_ database: SecondaryDatabase, _ files: Files) {
      self.database = database
      self.files = files
      sequence = database.sequence
    }
  }

  /// An open fails if the primary deletes a file meanwhile.
  private static let openAttempts = 20
  /// How many opens must find the same damage.
  private static let damageConfirmations = 4

  private let path: String
  private let family: String
  private var walDirectory: String
  private var current: State?
  /// The last state that was returned. Unlike `current`, it outlasts errors.
  private var latest: (files: Files, sequence: UInt64)?
  /// Size and modification time of the WAL files before the last advance.
  private var logStamps: [UInt64: [Int]] = [:]
  private var repeatedStamps = 0
  private var tail = ForeignWALTail()

  /// Resolves the links in `path` now, so that a link that is switched later cannot mix two databases.
  package init(path: String, family: String) {
    let resolved = realpath(path, nil)
    defer { free(resolved) }
    self.path = resolved.map { String(cString: $0) } ?? path
    self.family = family
    walDirectory = self.path
  }

  /// Blocks. The previous state must no longer be in use. After an error, the next advance is not complete.
  package mutating func advance(_ visit: (ForeignBatch) -> Void) throws(StorageError) -> Advance {
    let previous = current.take()
    tail.openNewFiles(in: walDirectory)
    let isIdle = noteLogStamps()
    var state: State
    if let previous, let continued = try catchUp(previous, isIdle: isIdle) {
      state = continued
    } else {
      state = try open()
    }
    var isComplete = false
    if let previous, previous.files.identity == state.files.identity, previous.sequence <= state.sequence,
      previous.database.familyID == state.database.familyID
    {
      tail.openNewFiles(in: walDirectory)
      isComplete = tail.read(
        previous.sequence + 1..<state.sequence + 1, family: state.database.familyID, visit)
    } else {
      tail = ForeignWALTail()
      tail.openNewFiles(in: walDirectory)
    }
    // A secondary instance skips some corrupt WAL records, which look like any other gap.
    if !isComplete, state.database.follows { state = try open() }
    try requireSameHistory(state)
    current = state
    latest = (state.files, state.sequence)
    return Advance(
      database: state.database, isComplete: isComplete, hasNewFiles: state.files != previous?.files)
  }

  /// - Returns: whether no WAL file has changed since the last call.
  private mutating func noteLogStamps() -> Bool {
    let stamps = ForeignWALTail.list(walDirectory).mapValues(Self.stamp)
    defer { logStamps = stamps }
    // A write into a recycled file keeps its size, and can fall into the same clock tick as the write before it.
    repeatedStamps = stamps == logStamps ? repeatedStamps + 1 : 0
    return repeatedStamps > 1
  }

  /// - Returns: `nil` if the database has to be opened again.
  private func catchUp(_ previous: State, isIdle: Bool) throws(StorageError) -> State? {
    // A secondary that catches up across a flush keeps its old memtable, which can bring deleted keys back.
    guard try files() == previous.files else { return nil }
    var database = previous.database
    if database.follows {
      guard (try? database.catchUp()) != nil else { return nil }
    } else if !isIdle {
      // A secondary leaves out the tables that it cannot read, so it must have those of the read-only instance.
      guard database.canFollow, let secondary = try? SecondaryDatabase(path, family: family, follows: true),
        secondary.tables == database.tables, secondary.sequence >= previous.sequence
      else { return nil }
      database = secondary
    }
    return try files() == previous.files ? State(database, previous.files) : nil
  }

  /// Opens a read-only instance, and checks that it has all of the database.
  ///
  /// RocksDB reads the manifest and then the WAL files. If a flush retires one in between, its writes are missing with status OK.
  private mutating func open() throws(StorageError) -> State {
    var failure = StorageError(.io, path: path, "the database flushes faster than it can be opened")
    var damage: (error: StorageError, count: Int)?
    for _ in 0..<Self.openAttempts {
      let before = try files()
      do throws(StorageError) {
        let database = try SecondaryDatabase(path, family: family, follows: false)
        if database.walDirectory == walDirectory {
          try ForeignFileCheck(database, manifest: before.manifest).run()
          if before.logs.isSubset(of: try files().logs) { return State(database, before) }
        }
        walDirectory = database.walDirectory
      } catch {
        guard [.io, .notFound, .damaged].contains(error.code) else { throw error }
        // Files that a running owner replaces look damaged too, but only for a moment.
        if error.code == .damaged {
          damage = (error, damage?.error == error ? (damage?.count ?? 0) + 1 : 1)
          if damage?.count == Self.damageConfirmations { throw error }
        }
        failure = StorageError(.io, path: error.path, offset: error.offset, error.detail)
        usleep(error.code == .damaged ? 50_000 : 10_000)
      }
    }
    throw failure
  }

  /// Refuses a database that was restored or replaced since the last advance.
  private func requireSameHistory(_ state: State) throws(StorageError) {
    guard let latest else { return }
    let remedy = "the keyspace may have the only copy of later writes. To overwrite it, run the command again"
    if let old = latest.files.identity, let new = state.files.identity, old != new {
      throw StorageError(.foreign, path: path, "another database has replaced this one; \(remedy)")
    }
    guard state.sequence < latest.sequence else { return }
    // A flush can lower the sequence number: it drops a put together with its single delete, and retires the WAL file that has
    // the last write to another family. It may have ended during the open, after `state.files` was read.
    let hasFlushed = [state.files, try files()].contains {
      $0.manifest == latest.files.manifest
        && $0.manifestStamp.first ?? 0 > latest.files.manifestStamp.first ?? 0
    }
    guard !hasFlushed else { return }
    throw StorageError(
      .foreign, path: path,
      "the database went back from sequence number \(latest.sequence) to \(state.sequence), as after a restore; "
        + remedy)
  }

  private static func stamp(of path: String) -> [Int] {
    var status = stat()
    return stat(path, &status) == 0 ? [status.st_size, status.st_mtim.tv_sec, status.st_mtim.tv_nsec] : []
  }

  private func files() throws(StorageError) -> Files {
    let system = PosixFileSystem()
    guard let name = try system.readFile(path + "/CURRENT", limit: 4096) else {
      throw StorageError(.notFound, path: path, "not a RocksDB database: it has no file CURRENT")
    }
    let manifest = String(decoding: name.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
    return Files(
      identity: try system.readFile(path + "/IDENTITY", limit: 4096), manifest: manifest,
      manifestStamp: Self.stamp(of: "\(path)/\(manifest)"),
      logs: Set(ForeignWALTail.list(walDirectory).keys))
  }
}
