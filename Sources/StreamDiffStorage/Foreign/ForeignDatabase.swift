import Glibc

/// Moves from one consistent state of another program's running RocksDB to the next, and reports the writes in between.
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

  /// An open fails if the primary deletes a file meanwhile.
  private static let openAttempts = 20

  private let path: String
  private let family: String
  private var walDirectory: String
  private var current: (database: SecondaryDatabase, files: Files, sequence: UInt64)?
  /// Size and modification time of the WAL files before the last advance.
  private var logStamps: [UInt64: [Int]] = [:]
  private var tail = ForeignWALTail()

  package init(path: String, family: String) {
    self.path = path
    self.family = family
    walDirectory = path
  }

  /// Blocks. The previous state must no longer be in use. After an error, the next advance is not complete.
  package mutating func advance(_ visit: (ForeignBatch) -> Void) throws(StorageError) -> Advance {
    let previous = current.take()
    tail.openNewFiles(in: walDirectory)
    let stamps = ForeignWALTail.list(walDirectory).mapValues(Self.stamp)
    let isIdle = stamps == logStamps
    logStamps = stamps
    let state: (database: SecondaryDatabase, files: Files)
    // A secondary that catches up across a flush keeps its old memtable, which can bring deleted keys back.
    // An instance that cannot catch up is kept while nothing is written.
    if let previous, try files() == previous.files, (try? previous.database.catchUp()) != nil || isIdle,
      try files() == previous.files
    {
      state = (previous.database, previous.files)
    } else {
      state = try open()
    }
    let database = state.database
    current = (database, state.files, database.sequence)
    guard let previous, previous.files.identity == state.files.identity,
      previous.sequence <= database.sequence,
      previous.database.familyID == database.familyID
    else {
      tail = ForeignWALTail()
      tail.openNewFiles(in: walDirectory)
      return Advance(database: database, isComplete: false, hasNewFiles: true)
    }
    tail.openNewFiles(in: walDirectory)
    let isComplete = tail.read(
      previous.sequence + 1..<database.sequence + 1, family: database.familyID, visit)
    return Advance(database: database, isComplete: isComplete, hasNewFiles: state.files != previous.files)
  }

  /// RocksDB reads the manifest and then the WAL files. If a flush retires one in between, its writes are missing with status OK.
  private mutating func open() throws(StorageError) -> (database: SecondaryDatabase, files: Files) {
    var failure = StorageError(.io, path: path, "the database flushes faster than it can be opened")
    for _ in 0..<Self.openAttempts {
      let before = try files()
      do throws(StorageError) {
        let database = try SecondaryDatabase(path, family: family)
        if database.walDirectory == walDirectory, before.logs.isSubset(of: try files().logs) {
          return (database, before)
        }
        walDirectory = database.walDirectory
      } catch {
        guard error.code == .io else { throw error }
        failure = error
        usleep(10_000)
      }
    }
    throw failure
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
