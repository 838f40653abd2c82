import Glibc
import StreamDiffCore

extension RootedDirectory {
  /// Removes a directory and all that it holds, if it exists. It follows no link, enters no mount, and changes no mode of a
  /// file, whose inode other trees may share.
  /// - Parameter top: ends in "/".
  func removeTree(_ top: [UInt8]) throws(FileError) {
    defer { forget() }
    var waiting = [(path: top, isEmptied: false)]
    while let (directory, isEmptied) = waiting.popLast() {
      let (parent, name) = try parent(of: directory)
      // A mount point fails with EBUSY, also if it is not empty.
      if withCString(name, { unlinkat(parent.descriptor, $0, AT_REMOVEDIR) }) == 0 || errno == ENOENT {
        continue
      }
      guard errno == ENOTEMPTY, !isEmptied else { throw .system("remove", path: display(directory)) }
      if try status(of: directory).st_mode & 0o700 != 0o700 {
        _ = withCString(name) { fchmodat(parent.descriptor, $0, 0o700, AT_SYMLINK_NOFOLLOW) }
      }
      waiting.append((directory, true))
      waiting += try removeFiles(in: directory).map { ($0, false) }
    }
  }

  /// - Returns: the subdirectories.
  private func removeFiles(in directory: [UInt8]) throws(FileError) -> [[UInt8]] {
    var subdirectories: [[UInt8]] = []
    for path in try names(in: directory).map({ directory + $0 }) {
      let (parent, name) = try parent(of: path)
      if withCString(name, { unlinkat(parent.descriptor, $0, 0) }) == 0 || errno == ENOENT { continue }
      guard errno == EISDIR else { throw .system("remove", path: display(path)) }
      subdirectories.append(path + [UInt8(ascii: "/")])
    }
    return subdirectories
  }
}
