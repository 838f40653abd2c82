import Glibc
import StreamDiffService

/// Compares paths by the files they lead to (device and inode), not by their text.
enum PathIdentity {
  /// Whether `path`, which may not exist yet, is `other` or lies somewhere beneath it.
  static func isWithin(_ path: String, _ other: String) -> Bool {
    guard let target = identity(other) else { return false }
    if identity(path) == target { return true }
    let parent = path.lastIndex(of: "/").map { String(path[...$0]) } ?? "."
    return isBeneath(parent, target)
  }

  /// Prefixes a relative path with the working directory. Links stay unresolved.
  static func absolute(_ path: String) -> String {
    path.hasPrefix("/") ? path : "\(PathText.resolved(".") ?? ".")/\(path)"
  }

  /// The absolute path without links, `.` and `..`. Its last names need not exist.
  static func canonical(_ path: String) -> String {
    var names: [Substring] = []
    for name in absolute(path).split(separator: "/") where name != "." {
      if name == ".." { _ = names.popLast() } else { names.append(name) }
      names = PathText.resolved("/" + names.joined(separator: "/"))?.split(separator: "/") ?? names
    }
    return "/" + names.joined(separator: "/")
  }

  private struct Identity: Equatable {
    var device: dev_t
    var inode: ino_t
  }

  private static func identity(_ path: String) -> Identity? {
    var status = stat()
    return stat(PathText.cString(path), &status) == 0
      ? Identity(device: status.st_dev, inode: status.st_ino) : nil
  }

  /// Walks up to the root, which is its own parent.
  private static func isBeneath(_ directory: String, _ target: Identity) -> Bool {
    var (path, last) = (directory, Identity?.none)
    while let here = identity(path), here != last {
      if here == target { return true }
      (path, last) = (path + "/..", here)
    }
    return false
  }
}
