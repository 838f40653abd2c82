import Glibc
import StreamDiffCore

/// A SQLite database on disk, with the journal or the log beside it. All functions block.
struct DatabaseFile {
  /// The part of the header that is read. See section 1.3 of https://www.sqlite.org/fileformat2.html.
  private static let headerBytes: Int = 32

  /// Without links, because SQLite keeps its other files beside the one to which a link leads.
  private let path: String
  private let file: OpenFile
  /// Whether it is in WAL mode, in which a commit does not change the file itself.
  private let usesLog: Bool
  /// The size that its header states. A shorter file is a part of a database, such as a download.
  let statedBytes: UInt64

  /// - Returns: `nil` for any other file, and for one that cannot be read.
  fileprivate init?(at given: String) {
    guard let path = PathText.resolved(given), let file = Self.open(path),
      let header = try? file.bytes(at: 0, count: Self.headerBytes),
      header.count == Self.headerBytes, header.starts(with: SQLiteLog.databaseHeader)
    else { return nil }
    self.path = path
    self.file = file
    usesLog = header[SQLiteLog.versionOffset] == 2
    // Both numbers are big-endian, and a page size of 1 stands for 65,536.
    let pageBytes = UInt64(header[16]) << 8 | UInt64(header[17]) << 16
    statedBytes = pageBytes * header[28..<32].reduce(0) { $0 << 8 | UInt64($1) }
  }

  /// The present stamps of the files in `SQLiteUnit.members`; `nil` for one that is missing.
  var stamps: [FileStamp?] {
    SQLiteUnit.members(of: PathText.bytes(path)).map {
      PathText.status(PathText.string($0)).map(FileStamp.init)
    }
  }

  private static func open(_ path: String) -> OpenFile? {
    PathText.isFile(path) ? OpenFile.opening(path, O_RDONLY | O_NONBLOCK) : nil
  }

  private var hasHotJournal: Bool {
    let header = try? Self.open(path + "-journal")?.bytes(
      at: 0, count: SQLiteLog.hotJournalHeader.count)
    return header == SQLiteLog.hotJournalHeader
  }

  /// - Parameter name: its path in the source.
  /// - Returns: `nil` if the file is a whole copy of the database.
  func flawed(named name: [UInt8]) -> IncompleteDatabase? {
    if hasHotJournal { return IncompleteDatabase(path: name, flaw: .inTransaction) }
    guard let status = PathText.status(path + "-wal"), status.isFile, status.st_size > SQLiteLog.headerBytes
    else { return nil }
    let log = FileStamp(status)
    let lacksCommits = Self.hasCommits(inLog: path + "-wal", log, missingFrom: file)
    guard lacksCommits != false else { return nil }
    var database = IncompleteDatabase(
      path: name, flaw: lacksCommits == true ? .lacksCommits : .mayLackCommits)
    let changed = (try? file.status(path: path)).map { FileStamp($0).changed } ?? 0
    database.mayBeReplaced = !usesLog || changed > log.changed
    return database
  }
}

extension DirectorySource {
  /// Whether the log of a database may lie outside the source.
  var hasLogsElsewhere: Bool { location.file != nil || location.copiedLinks != nil }

  /// The paths that may be databases with side files, now or during the scan. It makes no system call.
  var databaseCandidates: [[UInt8]] {
    // The listing may lack a journal that appeared later. Its transaction matters only if it has changed the database.
    let since = hasLogsElsewhere ? 0 : recentTime
    var paths = Set(unread.map { SQLiteUnit.database(ofSideFile: $0.path) ?? $0.path })
    paths.formUnion(scanned.excluded.paths.lazy.compactMap { SQLiteUnit.database(ofSideFile: $0) })
    for entry in content.entries {
      if let database = SQLiteUnit.database(ofSideFile: entry.path) { paths.insert(database) }
      guard let size = entry.file?.size, size > 0, size.isMultiple(of: UInt64(SQLiteLog.smallestPage)),
        entry.wasOpenForWriting || entry.stamp?.changed ?? 0 >= since
      else { continue }
      paths.insert(entry.path)
    }
    return paths.filter { content.entry($0)?.kind != .link }.inKeyOrder()
  }

  /// Blocks.
  func database(at path: [UInt8]) -> DatabaseFile? {
    DatabaseFile(at: location.file == nil ? "\(location.path)/\(PathText.string(path))" : location.shownPath)
  }

  /// The SQLite databases whose files lack commits, or hold half a transaction. Blocks.
  package func incompleteDatabases() -> [IncompleteDatabase] {
    databaseCandidates.compactMap { path in
      guard content.entry(path) != nil, var found = database(at: path)?.flawed(named: path) else {
        return nil
      }
      found.hasLog = content.entry(WriteAheadFile.log(of: path)) != nil
      return found
    }
  }
}
