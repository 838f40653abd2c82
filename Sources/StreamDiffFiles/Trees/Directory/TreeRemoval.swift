import Glibc
import StreamDiffCore

extension RootedDirectory {
  /// Removes a directory and all that it holds, if it exists. It follows no link, enters no mount, and changes no mode of a
  /// file, whose inode other trees may share.
  /// - Parameters:
  ///   - top: ends in "/", unless it is a single file.
  ///   - isSpared: whether a file stays, by its path below `top`.
  ///   - didUnlink: follows the removal of the file that `isSpared` has just seen.
  ///   - isOver: stops the removal without an error.
  /// - Throws: the first failure, after it has removed everything else.
  package func removeTree(
    _ top: [UInt8], sparing isSpared: ([UInt8]) -> Bool = { _ in false }, didUnlink: () -> Void = {},
    until isOver: () -> Bool = { false }
  ) throws(FileError) {
    defer { forget() }
    var waiting = [(path: top, isEmptied: false)]
    var failure: FileError?
    while !isOver(), let (path, isEmptied) = waiting.popLast() {
      do throws(FileError) {
        let (parent, name) = try parent(of: path)
        let isDirectory = DirectoryKey.isDirectory(path)
        if !isDirectory, isSpared(Array(path.dropFirst(top.count))) { continue }
        // A mount point fails with EBUSY, also if it is not empty.
        if withCString(name, { unlinkat(parent.descriptor, $0, isDirectory ? AT_REMOVEDIR : 0) }) == 0
          || errno == ENOENT
        {
          if !isDirectory { didUnlink() }
          continue
        }
        if errno == EISDIR {
          waiting.append((path + [UInt8(ascii: "/")], false))
          continue
        }
        guard errno == ENOTEMPTY, !isEmptied else { throw .system("remove", path: display(path)) }
        if try status(of: path).st_mode & 0o700 != 0o700 {
          _ = withCString(name) { fchmodat(parent.descriptor, $0, 0o700, AT_SYMLINK_NOFOLLOW) }
        }
        waiting.append((path, true))
        waiting += try names(in: path).map { (path + $0, false) }
      } catch {
        failure = failure ?? namingOwner(in: error, of: path)
      }
    }
    if let failure { throw failure }
  }

  /// The other user whose entry, or whose directory above it, explains that a call was denied.
  package func foreignOwner(of path: [UInt8], after error: FileError) -> String? {
    guard [EPERM, EACCES].contains(error.errorNumber) else { return nil }
    let owners = [path, BytePath(path).parent].compactMap { try? status(of: $0).st_uid }
    return owners.first { $0 != geteuid() }.map(UserName.of)
  }

  /// Adds the remedy to the error of removing or moving another user's entry.
  package func namingOwner(in error: FileError, of path: [UInt8]) -> FileError {
    guard let owner = foreignOwner(of: path, after: error) else { return error }
    var error = error
    error.detail +=
      "; it belongs to \(owner): remove it as that user, and give --shared for the paths that this user writes"
    return error
  }
}
