import Glibc
import StreamDiffCore

extension CredentialFile {
  /// The mode and the owners that a file gets, whatever the umask is.
  package struct Access {
    private let mode: UInt32
    private let user: UInt32?
    private let group: UInt32?

    /// An owner that is `nil` stays as it is.
    package init(mode: UInt32, user: UInt32? = nil, group: UInt32? = nil) {
      self.mode = mode
      self.user = user
      self.group = group
    }

    /// - Returns: `nil` if the file does not exist.
    package init?(of path: String) {
      var status = stat()
      guard stat(path, &status) == 0 else { return nil }
      self.init(
        mode: status.st_mode & 0o777, user: geteuid() == 0 ? status.st_uid : nil, group: status.st_gid)
    }

    package func apply(to path: String) throws(TLSError) {
      guard chown(path, user ?? .max, group ?? .max) == 0, chmod(path, mode) == 0 else {
        throw failure("set the permissions of", path)
      }
    }
  }

  /// Writes a file so that a reader, or a crash, finds either its old or its new content. A symbolic link stays a link.
  package static func replace(_ path: String, _ bytes: [UInt8], access: Access) throws(TLSError) {
    let resolved = realpath(path, nil)
    defer { free(resolved) }
    let target = resolved.map { String(cString: $0) } ?? path
    let temporary = "\(target).\(String(UInt32.random(in: 0 ... .max), radix: 16)).tmp"
    try create(temporary, bytes, mode: 0o600)
    defer { unlink(temporary) }
    try access.apply(to: temporary)
    guard rename(temporary, target) == 0 else { throw failure("replace", path) }
    let directory = open(BytePath(target).parentText ?? ".", O_RDONLY | O_CLOEXEC)
    guard directory >= 0 else { throw failure("sync", path) }
    defer { close(directory) }
    guard fsync(directory) == 0 else { throw failure("sync", path) }
  }
}
