import Glibc
import StreamDiffCore

/// Judges the `WriteAheadFile`s of a tree. Calls block, but make no system call for a path with another name.
///
/// Those of an excluded database are left to `FilesInUse`, and those of a shared one lie in `DEST/shared`.
struct WriteAheadFiles {
  private let tree: RootedDirectory
  private let local: LocalPaths

  init(in tree: RootedDirectory, _ local: LocalPaths) {
    self.tree = tree
    self.local = local
  }

  /// Whether a path names an empty log, or the index of one. The file itself may be missing.
  func holdsNoData(_ path: [UInt8]) -> Bool {
    guard let file = file(at: path) else { return false }
    return hasEmptyLog(file.database)
  }

  /// Also holds for the index of a log with data, which a reader rebuilds. The caller must judge that log.
  func mayBeOfReader(_ path: [UInt8]) -> Bool {
    guard let file = file(at: path) else { return false }
    return file.isIndex || hasEmptyLog(file.database)
  }

  /// Whether no other tree may get a file, because SQLite would apply it to that tree's version of the database.
  ///
  /// A log with data that is not excluded gets as far as the pull, whose deletion guard must count it.
  func staysBehind(_ path: [UInt8]) -> Bool {
    guard let file = file(at: path) else { return false }
    return local.isKept(path) || hasEmptyLog(file.database)
  }

  /// Whether a reader of the database may have rewritten or removed a file that the version has shipped.
  func explainsChange(of entry: SealedEntry) -> Bool {
    guard let file = file(at: entry.path) else { return false }
    if file.isIndex { return true }
    return entry.isEmptyFile && hasEmptyLog(file.database)
  }

  /// A missing log counts as empty.
  func hasEmptyLog(_ database: [UInt8]) -> Bool {
    guard let status = try? tree.status(of: WriteAheadFile.log(of: database)) else { return true }
    return status.st_size == 0
  }

  private func file(at path: [UInt8]) -> WriteAheadFile? {
    guard let file = WriteAheadFile(path), !local.isKept(file.database) else { return nil }
    if let status = try? tree.status(of: path), status.st_mode & S_IFMT != S_IFREG { return nil }
    guard let database = try? tree.status(of: file.database), database.st_mode & S_IFMT == S_IFREG,
      FilesInUse.isDatabase(file.database, in: tree)
    else { return nil }
    return file
  }
}
