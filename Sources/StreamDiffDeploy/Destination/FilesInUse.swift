import Glibc
import StreamDiffCore

/// Finds the excluded files of a tree that are unsafe under a second name.
///
/// SQLite finds a database's journal by its path. With two paths, two processes keep separate journals for one file.
///
/// The search looks for locks and journals, but cannot see the locks of other hosts or PID namespaces.
struct FilesInUse: Sendable {
  static let journals: [String] = SQLiteLog.suffixes
  private static let extensions: [String] = [".db", ".sqlite", ".sqlite3"]
  private static let header: [UInt8] = SQLiteLog.databaseHeader

  /// The SQLite databases that are locked or have a journal.
  private(set) var activeDatabases: [[UInt8]] = []
  /// Those that a process has locked. A crash may have left the journals of the others.
  private(set) var lockedDatabases: [[UInt8]] = []
  /// The active and the idle ones, in key order.
  private(set) var databases: [[UInt8]] = []
  /// Any other file that a process has locked.
  private(set) var lockedFile: [UInt8]?

  /// Blocks.
  init(in path: String, _ local: LocalPaths) throws(FileError) {
    guard local.hasKept else { return }
    let tree = try RootedDirectory(opening: TreeLocation(directory: path))
    let locks: [ino_t: FileLock] = FileLock.all()
    let logs = WriteAheadFiles(in: tree, local)
    tree.forEachFile(skipping: local.isDisposable, where: local.isKept) { path, status in
      guard status.st_mode & S_IFMT == S_IFREG, local.isKept(path), !logs.staysBehind(path) else { return }
      for suffix in Self.journals where path.reversed().starts(with: suffix.utf8.reversed()) {
        let database = Array(path.dropLast(suffix.utf8.count))
        if local.isKept(database), Self.isDatabase(database, in: tree, locks) {
          activeDatabases.append(database)
        }
      }
      let lock: FileLock? = locks[status.st_ino].flatMap { $0.mayBe(on: status.st_dev) ? $0 : nil }
      guard lock != nil || Self.mayBeDatabase(path, size: status.st_size) else { return }
      if !Self.isDatabase(path, in: tree, locks) {
        if lock != nil { lockedFile = path }
      } else if lock != nil
        || Self.journals.contains(where: { (try? tree.status(of: path + $0.utf8)) != nil })
      {
        activeDatabases.append(path)
        if lock != nil { lockedDatabases.append(path) }
      } else {
        databases.append(path)
      }
    }
    databases = Set(databases + activeDatabases).sorted { KeyOrder.precedes($0, $1) }
    let listed = Set(lockedDatabases)
    let active = Set(activeDatabases)
    lockedDatabases = databases.filter {
      listed.contains($0) || active.contains($0) && Self.isLocked($0, in: tree)
    }
  }

  /// The database itself, and each file that SQLite may keep beside it.
  static func files(ofDatabase path: [UInt8]) -> [[UInt8]] {
    (["", "-shm"] + journals).map { path + $0.utf8 }
  }

  /// Leaves each active database and its journals with only the name that `current` gives them. Otherwise a process that opens
  /// one in the old tree would replay a stale journal.
  func removeSecondNames(from old: String, beside current: String) throws(FileError) {
    guard !activeDatabases.isEmpty else { return }
    let former = try RootedDirectory(opening: TreeLocation(directory: old))
    let live = try RootedDirectory(opening: TreeLocation(directory: current))
    for database in activeDatabases {
      for file in Self.files(ofDatabase: database) {
        guard let own = try? former.status(of: file), own.st_ino == (try? live.status(of: file))?.st_ino
        else { continue }
        try former.removeTree(file)
      }
    }
  }

  /// Also sees the locks of other PID namespaces and machines. In doubt, the file is locked.
  static func isLocked(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    guard let file = try? tree.file(path) else { return true }
    defer { extendLifetime(file) }
    var probe = flock()
    probe.l_type = Int16(F_WRLCK)
    return fcntl(file.descriptor, F_GETLK, &probe) != 0 || probe.l_type != Int16(F_UNLCK)
  }

  /// Saves opening most files. A database of any name consists of whole pages, of at least 512 bytes.
  private static func mayBeDatabase(_ path: [UInt8], size: off_t) -> Bool {
    if size > 0, size.isMultiple(of: 512) { return true }
    return extensions.contains { path.reversed().starts(with: $0.utf8.reversed()) }
  }

  /// Reads the header of a file that this process does not use. In doubt, it is a database.
  static func isDatabase(_ path: [UInt8], in tree: RootedDirectory, locks: [ino_t: FileLock] = [:]) -> Bool {
    seemsDatabase(path, in: tree) || isDatabase(path, in: tree, locks)
  }

  /// Whether a directory holds a LevelDB or a RocksDB.
  static func isLevelDB(_ directory: [UInt8], in tree: RootedDirectory) -> Bool {
    (directory.isEmpty || DirectoryKey.isDirectory(directory))
      && ["CURRENT", "LOCK"].allSatisfy { tree.stamp(of: directory + $0.utf8) != nil }
  }

  /// Whether a file is a database with any data. A file that cannot be read counts only by its name or its journal.
  static func holdsDatabase(_ path: [UInt8], in tree: RootedDirectory, _ locks: [ino_t: FileLock]) -> Bool {
    guard let status = try? tree.status(of: path) else {
      return tree.hidesStatus(of: path) && (mayBeDatabase(path, size: 0) || seemsDatabase(path, in: tree))
    }
    guard status.st_mode & S_IFMT == S_IFREG else { return false }
    guard status.st_size > 0 else {
      return ((try? tree.status(of: WriteAheadFile.log(of: path)))?.st_size ?? 0) > 0
    }
    guard mayBeDatabase(path, size: status.st_size), let (parent, name) = try? tree.parent(of: path) else {
      return false
    }
    if seemsDatabase(path, in: tree) { return true }
    guard withCString(name, { faccessat(parent.descriptor, $0, R_OK, AT_EACCESS) }) == 0 else {
      return mayBeDatabase(path, size: 0)
    }
    return isDatabase(path, in: tree, locks)
  }

  /// An encrypted database has no header.
  private static func seemsDatabase(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    let isNamedSo = [".sqlite", ".sqlite3"].contains { path.reversed().starts(with: $0.utf8.reversed()) }
    return isNamedSo || journals.contains { (try? tree.status(of: path + $0.utf8)) != nil }
  }

  private static func isDatabase(_ path: [UInt8], in tree: RootedDirectory, _ locks: [ino_t: FileLock])
    -> Bool
  {
    guard let status = try? tree.status(of: path) else { return tree.hidesStatus(of: path) }
    guard status.st_mode & S_IFMT == S_IFREG else { return false }
    // Closing the file would drop the locks that this process has on it. A new database is empty until its first commit.
    if locks[status.st_ino]?.process == getpid() { return true }
    if status.st_size == 0 { return journals.contains { (try? tree.status(of: path + $0.utf8)) != nil } }
    guard let file = try? tree.file(path) else { return true }
    var start = [UInt8](repeating: 0, count: header.count)
    _ = try? start.withUnsafeMutableBytes { try file.read(into: $0, at: 0, path: "") }
    return start == header
  }
}

extension RootedDirectory {
  /// Tells why `status(of:)` has just failed.
  /// - Returns: `false` if nothing is at the path.
  func hidesStatus(of path: [UInt8]) -> Bool {
    do { _ = try status(of: path) } catch { return error.code == .io }
    return true
  }
}
