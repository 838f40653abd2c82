import Glibc

/// Keeps other pulls out of a destination. The pull of a single file shares its directory, and holds a lock file.
final class DestinationLock: Sendable {
  let root: OpenFile
  /// `nil` for a whole directory.
  private let localName: [UInt8]?
  private let lockFile: (name: [UInt8], file: OpenFile)?

  /// - Parameter claim: holds the lock in place of this object.
  /// - Throws: `.refused` while another pull holds the lock, or `claim` does not.
  init(_ location: TreeLocation, isDryRun: Bool, under claim: DestinationClaim? = nil) throws(FileError) {
    let path = location.path
    let root = try location.openDirectory(O_RDONLY)
    localName = location.file?.localName
    if let claim {
      try claim.require(location, isDryRun: isDryRun)
      (self.root, self.lockFile) = (root, nil)
      return
    }
    try Self.lock(root, location.file == nil ? LOCK_EX : LOCK_SH, path: path)
    var lockFile: (name: [UInt8], file: OpenFile)?
    if let single = location.file, !isDryRun {
      let shown = location.shownPath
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

  /// Whether this is the lock of what `location` leads to now.
  func covers(_ location: TreeLocation) -> Bool {
    guard let own = try? root.status(path: ""),
      let other = try? location.openDirectory(RootedDirectory.pathOnly).status(path: "")
    else { return false }
    return (own.st_dev, own.st_ino) == (other.st_dev, other.st_ino) && localName == location.file?.localName
  }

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
