import Glibc

/// Extends the lock of a deployment to other hosts. All functions block.
///
/// NFS locks a directory only within one host, so a deployment also locks a file. That needs a mount without `nolock`,
/// `local_lock` and `nocto`. The tests only imitate NFS. `deploy --once` waits up to 10 minutes for the lock, because
/// containers that share a volume start together.
extension Deployment {
  private static let lockName: String = "\(state)/lock"

  /// Creates the state directory and its lock file if necessary. It is a `DestinationLock.Opener`.
  /// - Returns: `nil` if the file cannot be written. A full disk must not prevent a rollback, and `checkOwner` explains a denial.
  /// - Throws: `.refused` if the directory holds other content under the names of a deployment.
  static func openLockFile(in directory: OpenFile, at path: String) throws(FileError) -> OpenFile? {
    let root = RootedDirectory(root: directory, at: TreeLocation(directory: path))
    // In this order, because a pull on another host may be creating all of them.
    let taken = [DeploymentLayout.currentLink, trees].first { (try? root.status(of: Array($0.utf8))) != nil }
    if !exists(at: path) {
      if let taken { throw foreign(taken, in: path) }
      guard mkdirat(directory.descriptor, state, 0o700) == 0 || errno == EEXIST else {
        throw .system("mkdir", path: statePath(in: path))
      }
    }
    let descriptor = openat(directory.descriptor, lockName, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else {
      let failure = FileError.system("open", path: "\(path)/\(lockName)")
      guard failure.code == .noSpace || [EACCES, EROFS].contains(failure.errorNumber) else { throw failure }
      return nil
    }
    let file = OpenFile(owning: descriptor)
    // A file that root has made in another user's deployment must not lock that user out.
    let status = try file.status(path: "\(path)/\(lockName)")
    let parent = try root.status(of: Array(state.utf8))
    guard status.st_uid != parent.st_uid, status.st_nlink == 1 else { return file }
    // That user could have made a link lead to another directory.
    if root.stamp(of: Array(lockName.utf8))?.identity == FileStamp(status).identity {
      _ = fchown(descriptor, parent.st_uid, parent.st_gid)
    }
    return file
  }

  /// Shows what the lock's previous holder has done on another host. An NFS client trusts the names that it has cached for up to a
  /// minute, unless their directory is opened.
  func refreshNames() {
    let directory = root.root
    defer { extendLifetime(directory) }
    for name in [".", Self.state, Self.trees] {
      let descriptor = openat(directory.descriptor, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
      if descriptor >= 0 { close(descriptor) }
    }
  }

  static func foreign(_ name: String, in path: String) -> FileError {
    FileError(
      .refused, path: "\(path)/\(name)",
      "was not made by `deploy`, which needs this name: move it away, or deploy to another directory")
  }
}
