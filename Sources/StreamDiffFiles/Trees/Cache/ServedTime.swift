package import Glibc

/// Keeps a deployed file from having the modification time of the file that it replaces. HTTP compares whole seconds, so a
/// cache would take it for unchanged.
package enum ServedTime {
  /// The seconds by which quick switches may push a file's time into the future. A later time comes from a clock's step.
  private static let maximumLead: Int = 10

  /// - Parameter second: the time that the new file would otherwise have.
  /// - Returns: the argument for `utimensat`; `nil` if that time will do.
  package static func following(_ served: stat?, insteadOf second: Int) -> [timespec]? {
    guard let former = served?.st_mtim.tv_sec, (second...second + maximumLead).contains(former) else {
      return nil
    }
    return Array(repeating: timespec(tv_sec: former + 1, tv_nsec: 0), count: 2)
  }

  /// Gives a file that was just written a later time than its path has in the live tree. Blocks.
  package static func advance(of path: [UInt8], in tree: RootedDirectory, beyond liveTree: String) {
    guard let served = PathText.status("\(liveTree)/\(PathText.string(path))"),
      let (parent, name) = try? tree.parent(of: path),
      let own = try? tree.status(of: path, named: name, in: parent), own.st_nlink == 1,
      let time = following(served, insteadOf: own.st_mtim.tv_sec)
    else { return }
    _ = withCString(name) { utimensat(parent.descriptor, $0, time, AT_SYMLINK_NOFOLLOW) }
  }
}
