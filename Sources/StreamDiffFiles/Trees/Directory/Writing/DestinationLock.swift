import Glibc

/// Keeps other pulls out of a destination.
///
/// Every pull locks the directory. NFS keeps that lock on one host, and passes only those of writable files to its server. A
/// deployment therefore also locks a file of its state. The pull of a single file shares its directory, and holds a temporary file.
package final class DestinationLock: Sendable {
  /// Takes the locked directory and its path, and opens a lock file that stays there.
  package typealias Opener = @Sendable (OpenFile, String) throws(FileError) -> OpenFile?

  package let root: OpenFile
  /// `nil` for a whole directory.
  private let localName: [UInt8]?
  private let lockFile: OpenFile?
  /// Set if `release` removes the lock file.
  private let temporaryName: [UInt8]?

  /// - Parameter claim: holds the lock in place of this object.
  /// - Throws: `.refused` while another pull holds the lock, or `claim` does not.
  package init(
    _ location: TreeLocation, isDryRun: Bool, under claim: DestinationClaim? = nil, opener: Opener? = nil
  ) throws(FileError) {
    let path = location.path
    let root = try location.openDirectory(O_RDONLY)
    var lockFile: OpenFile?
    var temporaryName: [UInt8]?
    if let claim {
      try claim.require(location, isDryRun: isDryRun, opener: opener)
    } else if let single = location.file {
      try Self.lock(root, LOCK_SH, path: path)
      if !isDryRun {
        lockFile = try Self.lockTemporary(single.lockName, in: root, path: location.shownPath)
        temporaryName = single.lockName
      }
    } else {
      try Self.lock(root, LOCK_EX, path: path)
      lockFile = try opener?(root, path)
      if let lockFile { try Self.lock(lockFile, LOCK_EX, path: path) }
    }
    self.root = root
    localName = location.file?.localName
    self.lockFile = lockFile
    self.temporaryName = temporaryName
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
  package func release() {
    if let lockFile {
      if let temporaryName, Self.has(lockFile, name: temporaryName, in: root) {
        root.removeEntry(temporaryName)
      }
      flock(lockFile.descriptor, LOCK_UN)
    }
    flock(root.descriptor, LOCK_UN)
  }

  private static func lockTemporary(_ name: [UInt8], in root: OpenFile, path: String) throws(FileError)
    -> OpenFile
  {
    while true {
      guard let file = root.openEntry(name[...], O_RDWR | O_CREAT | O_NOFOLLOW) else {
        throw .system("create", path: path)
      }
      try lock(file, LOCK_EX, path: path)
      // The previous holder may have removed the file after we opened it.
      if has(file, name: name, in: root) { return file }
    }
  }

  /// The number of links does not tell, because NFS renames an open file instead of removing it.
  private static func has(_ file: OpenFile, name: [UInt8], in root: OpenFile) -> Bool {
    guard let named = root.status(ofEntry: name[...]) else { return false }
    return (try? file.status(path: ""))?.st_ino == named.st_ino
  }

  private static func lock(_ file: OpenFile, _ kind: Int32, path: String) throws(FileError) {
    guard flock(file.descriptor, kind | LOCK_NB) != 0 else { return }
    var failure = FileError.system("lock", path: path)
    if failure.errorNumber == EWOULDBLOCK { throw .locked(path) }
    if [ENOLCK, ENOSYS].contains(failure.errorNumber) {
      failure.detail +=
        "; enable the file system's locks, or mount NFS with `nolock` if only this host pulls there"
    }
    throw failure
  }
}
