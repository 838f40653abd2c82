import Glibc
import StreamDiffCore

/// A SQLite database in the destination of a pull, and the files beside it, as they are on disk now. Calls block.
///
/// SQLite finds a log by its name alone, and applies it to whichever database has that name. A pull therefore changes all of
/// these files or none.
struct DatabaseUnit {
  /// F_OFD_GETLK and F_OFD_SETLK, which Swift does not import. Such locks also conflict with those of our own process.
  private static let testLock: Int32 = 36
  private static let setLock: Int32 = 37
  /// SQLite locks only bytes of the page at this offset. See section 1.4 of https://www.sqlite.org/fileformat2.html.
  private static let lockOffset: off_t = 1 << 30

  /// The database's path in the keyspace.
  let path: [UInt8]
  /// The paths of the write-ahead log, the rollback journal and the log's index, whether or not they exist.
  let sideFiles: [[UInt8]]
  /// The side files that have data.
  let logs: [[UInt8]]
  let exists: Bool
  /// Whether another process has locked the database, or has it open for writing.
  let isInUse: Bool
  /// Holds the lock.
  private let file: OpenFile?

  /// Whether a file can belong to a unit, as far as its name and size tell.
  static func mayInclude(_ path: [UInt8], size: UInt64?) -> Bool {
    if let size, size > 0, size.isMultiple(of: UInt64(SQLiteLog.smallestPage)) { return true }
    return SQLiteUnit.database(ofSideFile: path) != nil
  }

  /// - Parameters:
  ///   - isLocking: keeps SQLite out of a database that is not in use, for as long as this value lives.
  ///   - willExist: whether the pull is about to write a database to this path.
  /// - Returns: `nil` if the file has nothing to do with SQLite.
  init?(
    including member: [UInt8], in tree: RootedDirectory, isLocking: Bool = false,
    willExist: ([UInt8]) -> Bool = { _ in false }
  ) {
    let isDatabase = willExist(member) || Self.isDatabase(member, in: tree)
    path = isDatabase || tree.singleFile != nil ? member : SQLiteUnit.database(ofSideFile: member) ?? member
    let name = tree.singleFile?.localName ?? path
    sideFiles = SQLiteUnit.members(of: name).dropFirst() + [SQLiteUnit.index(of: name)]
    let status = try? tree.status(of: path)
    exists = status.map { $0.isFile } ?? false
    // An encrypted database has no header, so only its side files reveal it.
    guard
      isDatabase || path != member && (willExist(path) || Self.isDatabase(path, in: tree))
        || sideFiles.contains(where: { Self.holdsData($0, in: tree) })
        || exists && (try? tree.status(of: sideFiles[2])) != nil
    else { return nil }
    (file, isInUse) = exists ? Self.open(path, in: tree, isLocking: isLocking) : (nil, false)
    logs = sideFiles.dropLast().filter { Self.holdsData($0, in: tree) }
  }

  var members: [[UInt8]] { [path] + sideFiles }
  var journal: [UInt8] { sideFiles[1] }
  /// The members that have data.
  var files: [[UInt8]] { (exists ? [path] : []) + logs }

  static func isDatabase(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    (try? tree.file(path).bytes(at: 0, count: SQLiteLog.databaseHeader.count)) == SQLiteLog.databaseHeader
  }

  /// Whether SQLite would apply this log. A file that cannot be read counts, unless it is too short for a log.
  static func holdsData(_ log: [UInt8], in tree: RootedDirectory) -> Bool {
    guard let status = try? tree.status(of: log), status.isFile,
      status.st_size > SQLiteLog.headerBytes
    else { return false }
    guard let header = try? tree.file(log).bytes(at: 0, count: SQLiteLog.headerBytes) else { return true }
    return header.starts(with: SQLiteLog.hotJournalHeader) || SQLiteLog(header: header) != nil
  }

  private static func open(_ path: [UInt8], in tree: RootedDirectory, isLocking: Bool) -> (
    OpenFile?, isInUse: Bool
  ) {
    guard let file = try? tree.file(path) else { return (nil, false) }
    // A connection holds no lock before its first statement, or between transactions in rollback mode.
    if file.isOpenForWriting { return (nil, true) }
    var lock = flock(
      l_type: Int16(F_WRLCK), l_whence: Int16(SEEK_SET), l_start: lockOffset,
      l_len: off_t(SQLiteLog.smallestPage), l_pid: 0)
    guard isLocking, let writable = try? tree.openEntry(path, O_RDWR | O_NONBLOCK) else {
      return (nil, fcntl(file.descriptor, testLock, &lock) == 0 && lock.l_type != F_UNLCK)
    }
    return (writable, fcntl(writable.descriptor, setLock, &lock) != 0 && [EAGAIN, EACCES].contains(errno))
  }
}
