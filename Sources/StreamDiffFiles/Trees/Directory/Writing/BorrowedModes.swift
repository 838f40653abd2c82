import Glibc
import StreamDiffCore
import Synchronization

/// Gives the user access to their own directories in a destination for the duration of a pull, and remembers the modes
/// to put back.
final class BorrowedModes: Sendable {
  private let root: TreeLocation
  private let modes = Mutex<[[UInt8]: UInt16]>([:])

  /// - Parameter access: what the pull must be able to do in the top directory, as for access(2).
  init(root: TreeLocation, access: Int32) {
    self.root = root
    var status = stat()
    let path = PathText.cString(root.path)
    guard stat(path, &status) == 0, Glibc.access(path, access) != 0, !root.isSuperseded,
      chmod(path, status.st_mode | 0o700) == 0
    else { return }
    modes.withLock { $0[[]] = UInt16(status.st_mode & 0o7777) }
  }

  deinit { restore() }

  var isEmpty: Bool { modes.withLock { $0.isEmpty } }
  var rootMode: UInt16? { modes.withLock { $0[[]] } }

  /// Does nothing if the user can list the directory already, or does not own it.
  func makeListable(_ path: [UInt8], mode: UInt16, in tree: RootedDirectory) {
    guard mode & 0o500 != 0o500, let (parent, name) = try? tree.parent(of: path),
      withCString(name, { faccessat(parent.descriptor, $0, R_OK | X_OK, 0) }) != 0,
      Self.set(mode | 0o700, of: path, in: tree)
    else { return }
    modes.withLock { $0[path] = mode }
  }

  /// Hands directories over to a caller that sets their final modes.
  func take(includingRoot: Bool) -> [[UInt8]] {
    modes.withLock { modes in
      let paths = modes.keys.filter { includingRoot || !$0.isEmpty }
      for path in paths { modes[path] = nil }
      return paths
    }
  }

  func restore() {
    let modes = modes.withLock { exchange(&$0, with: [:]) }
    guard !modes.isEmpty, let tree = try? RootedDirectory(opening: root) else { return }
    for (path, mode) in modes.sorted(by: { KeyOrder.precedes($1.key, $0.key) }) {
      _ = Self.set(mode, of: path, in: tree)
    }
  }

  private static func set(_ mode: UInt16, of path: [UInt8], in tree: RootedDirectory) -> Bool {
    guard let (parent, name) = try? tree.parent(of: path) else { return false }
    return withCString(name) { fchmodat(parent.descriptor, $0, mode_t(mode), AT_SYMLINK_NOFOLLOW) } == 0
  }
}
