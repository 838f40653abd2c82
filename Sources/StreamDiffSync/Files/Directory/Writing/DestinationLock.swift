import Glibc

/// Keeps other pulls out of a destination. The pull of a single file shares its directory, and holds a lock file.
final class DestinationLock: Sendable {
  let root: OpenFile
  private let lockFile: (name: [UInt8], file: OpenFile)?

  /// - Throws: `.refused` while another pull holds the lock.
  init(_ location: TreeLocation, isDryRun: Bool) throws(FileError) {
    let path = location.path
    let root = try location.openDirectory(O_RDONLY)
    try Self.lock(root, location.file == nil ? LOCK_EX : LOCK_SH, path: path)
    var lockFile: (name: [UInt8], file: OpenFile)?
    if let single = location.file, !isDryRun {
      let shown = "\(path)/\(PathText.string(single.localName))"
      while lockFile == nil {
        let descriptor = withCString(single.lockName) {
          openat(root.descriptor, $0, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)
        }
        guard descriptor >= 0 else { throw .system("create", path: shown) }
        let file = OpenFile(owning: descriptor)
        try Self.lock(file, LOCK_EX, path: shown)
        // The previous holder may have removed the file after we opened it.
        if try file.status(path: shown).st_nlink > 0 { lockFile = (single.lockName, file) }
      }
    }
    self.root = root
    self.lockFile = lockFile
  }

  deinit { release() }

  /// Closing the descriptors is not enough: another thread may still own them for a moment.
  func release() {
    if let lockFile, (try? lockFile.file.status(path: ""))?.st_nlink != 0 {
      _ = withCString(lockFile.name) { unlinkat(root.descriptor, $0, 0) }
    }
    flock(root.descriptor, LOCK_UN)
  }

  private static func lock(_ file: OpenFile, _ kind: Int32, path: String) throws(FileError) {
    guard flock(file.descriptor, kind | LOCK_NB) != 0 else { return }
    guard errno == EWOULDBLOCK else { throw .system("lock", path: path) }
    throw .locked(path)
  }
}
