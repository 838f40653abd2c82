import Glibc
import StreamDiffFiles

extension RepositoryAddress {
  /// Takes all rights to a repository's directory from its group and from others. Other storage has its own rules of access.
  func makePrivate(warn: (String) -> Void) {
    guard case .directory(let text) = location else { return }
    let path = PathText.cString(text)
    var status = stat()
    guard stat(path, &status) == 0, status.st_mode & 0o077 != 0 else { return }
    guard chmod(path, status.st_mode & 0o7700) != 0 else { return }
    let reason = String(cString: strerror(errno))
    warn(
      "other users may read the backups in \(self), because chmod failed (\(reason)): use a directory that you own"
    )
  }
}
