import Glibc
import StreamDiffCore

/// A SQLite database on disk, with the journal or the log beside it. All functions block.
struct DatabaseFile {
  /// Without links, because SQLite keeps its other files beside the one to which a link leads.
  private let path: String
  private let file: OpenFile
  /// Whether it is in WAL mode, in which a commit does not change the file itself.
  private let usesLog: Bool

  fileprivate static func mayHaveSize(_ bytes: UInt64) -> Bool {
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

  private var hasHotJournal: Bool {
    let header = try? OpenFile(regularFileAt: path + "-journal")?.bytes(
      at: 0, count: SQLiteLog.hotJournalHeader.count)
    return header == SQLiteLog.hotJournalHeader
  }

  /// - Parameter name: its path in the source.
  /// - Returns: `nil` if the file is a whole copy of the database.
  fileprivate func flawed(named name: [UInt8]) -> IncompleteDatabase? {
    if hasHotJournal { return IncompleteDatabase(path: name, flaw: .inTransaction) }
    guard let log = DatabaseLog(at: path + "-wal") else { return nil }
    let lacksCommits = log.hasCommits(missingFrom: file)
    guard lacksCommits != false else { return nil }
    var database = IncompleteDatabase(
      path: name, flaw: lacksCommits == true ? .lacksCommits : .mayLackCommits)
    let changed = (try? file.status(path: path)).map { FileStamp($0).changed } ?? 0
    database.mayBeReplaced = !usesLog || changed > log.changed
    return database
  }
}

extension DirectorySource {
  /// The SQLite databases whose files lack commits, or hold half a transaction. Blocks.
  package func incompleteDatabases() -> [IncompleteDatabase] {
    // The log of any other database is in the source, or is excluded from it.
    let mayLieElsewhere = location.file != nil || location.copiedLinks != nil
    var databases: [IncompleteDatabase] = []
    for entry in content.entries {
      guard let size = entry.file?.size, DatabaseFile.mayHaveSize(size) else { continue }
      let sideFiles = SQLiteLog.suffixes.lazy.map { entry.path + $0.utf8 }
      guard
        mayLieElsewhere || sideFiles.contains(where: { excluded.contains($0) || content.entry($0) != nil })
      else { continue }
      let path = location.file == nil ? "\(location.path)/\(PathText.string(entry.path))" : location.shownPath
      guard var database = DatabaseFile(at: path)?.flawed(named: entry.path) else { continue }
      database.hasLog = content.entry(WriteAheadFile.log(of: entry.path)) != nil
      databases.append(database)
    }
    return databases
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
