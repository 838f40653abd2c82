import Glibc

extension Output {
  /// Makes the file to which standard output is redirected private. Call it before a token, a key or a backup is printed.
  static func protectSecret() {
    var status = stat()
    guard fstat(STDOUT_FILENO, &status) == 0, status.st_mode & S_IFMT == S_IFREG else { return }
    guard status.st_mode & 0o077 != 0, fchmod(STDOUT_FILENO, status.st_mode & 0o700) != 0 else { return }
    let reason = String(cString: strerror(errno))
    complain("warning: other users can read the file that gets this secret, because chmod failed: \(reason)")
  }
}
