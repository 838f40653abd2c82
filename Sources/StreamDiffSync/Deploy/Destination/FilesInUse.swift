import Glibc
import StreamDiffCore

/// Finds the excluded files of a tree that are unsafe under a second name.
///
/// SQLite finds a database's journal by its path. With two paths, two processes keep separate journals for one file.
struct FilesInUse {
  static let journals: [String] = ["-wal", "-journal"]
  private static let extensions: [String] = [".db", ".sqlite", ".sqlite3"]
  private static let header: [UInt8] = Array("SQLite format 3\0".utf8)

  /// The SQLite databases that are locked or have a journal.
  private(set) var activeDatabases: [[UInt8]] = []
  /// One of those that a process has locked. A crash may have left the journals of the others.
  private(set) var lockedDatabase: [UInt8]?
  private(set) var idleDatabase: [UInt8]?
  /// Any other file that a process has locked.
  private(set) var lockedFile: [UInt8]?

  /// Blocks.
  init(in path: String, _ local: LocalPaths) throws(FileError) {
    guard local.hasKept else { return }
    let tree = try RootedDirectory(opening: TreeLocation(directory: path))
    let locks: [ino_t: Lock] = Self.locks()
    let logs = WriteAheadFiles(in: tree, local)
    tree.forEachFile(skipping: local.isDisposable, where: local.isKept) { path, status in
      guard status.st_mode & S_IFMT == S_IFREG, local.isKept(path), !logs.staysBehind(path) else { return }
      for suffix in Self.journals where path.reversed().starts(with: suffix.utf8.reversed()) {
        let database = Array(path.dropLast(suffix.utf8.count))
        if local.isKept(database), Self.isDatabase(database, in: tree, locks) {
          activeDatabases.append(database)
        }
      }
      let lock: Lock? = locks[status.st_ino].flatMap { $0.mayBe(on: status.st_dev) ? $0 : nil }
      guard lock != nil || Self.mayBeDatabase(path, size: status.st_size) else { return }
      if !Self.isDatabase(path, in: tree, locks) {
        if lock != nil { lockedFile = path }
      } else if lock != nil
        || Self.journals.contains(where: { (try? tree.status(of: path + $0.utf8)) != nil })
      {
        activeDatabases.append(path)
        if lock != nil { lockedDatabase = path }
      } else {
        idleDatabase = path
      }
    }
    lockedDatabase = lockedDatabase ?? activeDatabases.first { Self.isLocked($0, in: tree) }
  }

  /// Leaves each active database and its journals with only the name that `current` gives them. Otherwise a process that opens
  /// one in the old tree would replay a stale journal.
  func removeSecondNames(from old: String, beside current: String) throws(FileError) {
    guard !activeDatabases.isEmpty else { return }
    let former = try RootedDirectory(opening: TreeLocation(directory: old))
    let live = try RootedDirectory(opening: TreeLocation(directory: current))
    for database in activeDatabases {
      for file in (["", "-shm"] + Self.journals).map({ database + $0.utf8 }) {
        guard let own = try? former.status(of: file), own.st_ino == (try? live.status(of: file))?.st_ino
        else { continue }
        try former.removeTree(file)
      }
    }
  }

  /// Also sees the locks of other PID namespaces and machines. In doubt, the file is locked.
  private static func isLocked(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    guard let file = try? tree.file(path) else { return true }
    defer { extendLifetime(file) }
    var probe = flock()
    probe.l_type = Int16(F_WRLCK)
    return fcntl(file.descriptor, F_GETLK, &probe) != 0 || probe.l_type != Int16(F_UNLCK)
  }

  /// A process that has locked a file or directory; `nil` if there is none, or it is in another PID namespace. Blocks.
  static func lockHolder(of path: String) -> pid_t? {
    var status = stat()
    guard stat(PathText.cString(path), &status) == 0, let lock = locks()[status.st_ino],
      lock.mayBe(on: status.st_dev), let process = lock.process, process > 0
    else { return nil }
    return process
  }

  private struct Lock {
    let major: UInt64
    let minor: UInt64
    let process: pid_t?

    /// On btrfs and overlayfs, which have the major number 0, a file reports another device than its locks.
    func mayBe(on device: dev_t) -> Bool {
      let own: (major: UInt64, minor: UInt64) = (
        UInt64(device >> 8 & 0xfff), UInt64(device & 0xff | device >> 12 & 0xfff00)
      )
      return own.major == 0 || own == (major, minor)
    }
  }

  /// By inode. A line reads `1: POSIX ADVISORY READ 4711 fe:01:1234 0 EOF`.
  private static func locks() -> [ino_t: Lock] {
    guard let file = fopen("/proc/locks", "re") else { return [:] }
    defer { fclose(file) }
    var (locks, line): ([ino_t: Lock], [CChar]) = ([:], Array(repeating: 0, count: 256))
    while fgets(&line, Int32(line.count), file) != nil {
      let words = PathText.string(cString: line).split(separator: " ")
      guard let position = words.firstIndex(where: { $0.count { $0 == ":" } == 2 }), position > 0 else {
        continue
      }
      let parts = words[position].split(separator: ":")
      guard parts.count == 3, let major = UInt64(parts[0], radix: 16),
        let minor = UInt64(parts[1], radix: 16),
        let inode = ino_t(parts[2]), locks[inode]?.process != getpid()
      else { continue }
      locks[inode] = Lock(major: major, minor: minor, process: pid_t(words[position - 1]))
    }
    return locks
  }

  /// Saves opening most files. A database of any name consists of whole pages, of at least 512 bytes.
  private static func mayBeDatabase(_ path: [UInt8], size: off_t) -> Bool {
    if size > 0, size.isMultiple(of: 512) { return true }
    return extensions.contains { path.reversed().starts(with: $0.utf8.reversed()) }
  }

  /// Reads the header of a file that this process does not use. In doubt, it is a database.
  static func isDatabase(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    // An encrypted database has no header.
    let isNamedSo = [".sqlite", ".sqlite3"].contains { path.reversed().starts(with: $0.utf8.reversed()) }
    let hasJournal = journals.contains { (try? tree.status(of: path + $0.utf8)) != nil }
    return isNamedSo || hasJournal || isDatabase(path, in: tree, [:])
  }

  private static func isDatabase(_ path: [UInt8], in tree: RootedDirectory, _ locks: [ino_t: Lock]) -> Bool {
    guard let status = try? tree.status(of: path), status.st_mode & S_IFMT == S_IFREG else { return false }
    // Closing the file would drop the locks that this process has on it. A new database is empty until its first commit.
    if locks[status.st_ino]?.process == getpid() { return true }
    if status.st_size == 0 { return journals.contains { (try? tree.status(of: path + $0.utf8)) != nil } }
    guard let file = try? tree.file(path) else { return true }
    var start = [UInt8](repeating: 0, count: header.count)
    _ = try? start.withUnsafeMutableBytes { try file.read(into: $0, at: 0, path: "") }
    return start == header
  }
}
