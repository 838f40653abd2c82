import Glibc
import StreamDiffCore

/// A SQLite database on disk, with the journal or the log beside it. All functions block.
struct DatabaseFile {
  /// Without links, because SQLite keeps its other files beside the one to which a link leads.
  private let path: String
  private let file: OpenFile
  /// Whether it is in WAL mode, in which a commit does not change the file itself.
  let usesLog: Bool

  static func mayHaveSize(_ bytes: UInt64) -> Bool {
    bytes > 0 && bytes.isMultiple(of: UInt64(SQLiteLog.smallestPage))
  }

  /// - Returns: `nil` for any other file, and for one that cannot be read.
  init?(at given: String) {
    guard let path = PathText.resolved(given), let file = OpenFile(regularFileAt: path),
      let header = try? file.bytes(at: 0, count: SQLiteLog.versionOffset + 1),
      header.count > SQLiteLog.versionOffset, header.starts(with: SQLiteLog.databaseHeader)
    else { return nil }
    self.path = path
    self.file = file
    usesLog = header[SQLiteLog.versionOffset] == 2
  }

  var hasHotJournal: Bool {
    let header = try? OpenFile(regularFileAt: path + "-journal")?.bytes(
      at: 0, count: SQLiteLog.hotJournalHeader.count)
    return header == SQLiteLog.hotJournalHeader
  }

  /// - Parameter name: its path in the source.
  /// - Returns: `nil` unless it has a log that may hold commits which it lacks.
  func withPendingLog(named name: [UInt8], isLogExcluded: Bool) -> SourceFacts.Database? {
    guard let log = DatabaseLog(at: path + "-wal") else { return nil }
    let lacksCommits = log.hasCommits(missingFrom: file)
    guard lacksCommits != false else { return nil }
    var database = SourceFacts.Database(
      path: name, lacksCommits: lacksCommits == true, isLogExcluded: isLogExcluded, logTime: log.modified)
    let changed = (try? file.status(path: path)).map { FileStamp($0).changed } ?? 0
    database.mayBeReplaced = !usesLog || changed > log.changed
    return database
  }
}

extension OpenFile {
  fileprivate convenience init?(regularFileAt path: String) {
    guard PathText.isFile(path) else { return nil }
    let descriptor = open(PathText.cString(path), O_RDONLY | O_NONBLOCK | O_CLOEXEC)
    guard descriptor >= 0 else { return nil }
    self.init(owning: descriptor)
  }
}
