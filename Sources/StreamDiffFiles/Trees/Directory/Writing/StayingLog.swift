import Glibc
import StreamDiffCore

/// A SQLite log with data in the destination of a pull, which the pull will not delete.
///
/// SQLite finds a log by its name alone. It would apply this one to the pulled database, and so undo or corrupt it.
struct StayingLog: Sendable {
  static let remedy: String = "stop the application, move that log away, and pull again"
  /// The size of a database is a multiple of this.
  private static let smallestPageBytes: UInt64 = 512

  /// The path of its database in the keyspace.
  let database: [UInt8]
  /// The log's own path in the keyspace, if the pull would take a file of that name.
  let replaceablePath: [UInt8]?
  /// Its path for messages.
  let name: String

  /// Finds the logs of the databases that a pull may write. Blocks.
  static func find(in tree: RootedDirectory, _ scan: DirectoryScan, _ kept: KeptFiles, _ rules: PullRules)
    -> [StayingLog]
  {
    // A deployment builds each tree without the logs of the former one.
    if rules.cache.isOfDeployment { return [] }
    if let file = tree.singleFile {
      let logs = SQLiteLog.suffixes.map { file.localName + $0.utf8 }.filter { holdsData($0, in: tree) }
      return logs.map { StayingLog(database: file.name, replaceablePath: nil, name: tree.display($0)) }
    }
    func log(at path: [UInt8], isReplaceable: Bool) -> StayingLog? {
      guard let database = FileNaming.database(ofJournal: path), !rules.exclusions.contains(database),
        holdsData(path, in: tree)
      else { return nil }
      return StayingLog(
        database: database, replaceablePath: isReplaceable ? path : nil, name: tree.display(path))
    }
    return scan.excluded.paths.compactMap { log(at: $0, isReplaceable: false) }
      + kept.candidates.compactMap { log(at: $0, isReplaceable: true) }
  }

  /// The logs with data that lie beside the path of a new file now. Few files have a size that needs a look. Blocks.
  static func paths(beside entry: DirectoryEntry, in tree: RootedDirectory) -> [[UInt8]] {
    guard let size = entry.file?.size, size > 0, size.isMultiple(of: smallestPageBytes) else { return [] }
    let database = tree.singleFile?.localName ?? entry.path
    return SQLiteLog.suffixes.map { database + $0.utf8 }.filter { holdsData($0, in: tree) }
  }

  /// A file that cannot be read counts as a log, unless it is too short for one.
  private static func holdsData(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    guard let status = try? tree.status(of: path), status.st_mode & S_IFMT == S_IFREG,
      status.st_size > SQLiteLog.headerBytes
    else { return false }
    guard let header = try? tree.file(path).bytes(at: 0, count: SQLiteLog.headerBytes) else { return true }
    return header.starts(with: SQLiteLog.hotJournalHeader) || SQLiteLog(header: header) != nil
  }
}
