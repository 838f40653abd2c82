import CLinux
import Glibc

/// A file that appears at its path complete and durable, or not at all. Only its owner can read it at first.
///
/// Where the file system supports O_TMPFILE it has no name while it is written, so even a killed process leaves nothing.
final class PendingFile: Sendable {
  /// O_TMPFILE, which Swift does not import.
  private static let unnamed = 0o20_000_000 | O_DIRECTORY

  let file: OpenFile
  /// The destination, with links resolved.
  let path: String
  private let directory: String
  private let temporary: String
  private let isNamed: Bool

  /// A link is kept and its target replaced.
  init(replacing destination: String) throws(FileError) {
    let resolved = realpath(destination, nil)
    defer { free(resolved) }
    let path = resolved.map { String(cString: $0) } ?? destination
    var status = stat()
    if path.isEmpty || stat(path, &status) == 0 && status.st_mode & S_IFMT != S_IFREG {
      throw FileError(
        .refused, path: destination, "is not a regular file: name the file to write, or - for standard output"
      )
    }
    let directory = path.lastIndex(of: "/").map { String(path[...$0]) } ?? "./"
    let temporary = directory + String(decoding: TemporaryName.make(.random(in: 0 ... .max)), as: UTF8.self)
    // `publish` needs /proc to give the file a name.
    var descriptor =
      access("/proc/self/fd", F_OK) == 0 ? open(directory, Self.unnamed | O_RDWR | O_CLOEXEC, 0o600) : -1
    isNamed = descriptor < 0
    if isNamed { descriptor = open(temporary, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC, 0o600) }
    guard descriptor >= 0 else { throw .system("create", path: destination) }
    file = OpenFile(owning: descriptor)
    self.path = path
    self.directory = directory
    self.temporary = temporary
  }

  deinit { abandon() }

  func abandon() { unlink(temporary) }

  /// Takes over the owner and the permissions of the destination, unless that is missing or empty.
  /// - Returns: what the system refused.
  func inheritPermissions() throws(FileError) -> [String] {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return [] }
    let former = OpenFile(owning: descriptor)
    guard try former.status(path: path).st_size > 0 else { return [] }
    let permissions = try Permissions(of: former, path: path)
    let lost = try permissions.apply(to: file, mode: permissions.mode & 0o777, path: path)
    // With another group, the same mode would admit other users.
    if !lost.isEmpty { _ = try file.setMode(0o600, path: path) }
    return lost
  }

  /// Whether the destination is a file with content.
  var wouldReplace: Bool {
    var status = stat()
    return stat(path, &status) == 0 && status.st_size > 0
  }

  /// - Parameters:
  ///   - suffix: added to the name of the destination.
  ///   - keepFormer: called when the content is durable, just before it replaces the destination.
  func publish(suffix: String = "", after keepFormer: () throws(FileError) -> Void = {}) throws(FileError) {
    let path = path + suffix
    guard fsync(file.descriptor) == 0 else { throw .system("sync", path: path) }
    try keepFormer()
    guard
      isNamed
        || linkat(AT_FDCWD, "/proc/self/fd/\(file.descriptor)", AT_FDCWD, temporary, AT_SYMLINK_FOLLOW) == 0,
      rename(temporary, path) == 0
    else { throw .system("rename", path: path) }
    let parent = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard parent >= 0 else { throw .system("open", path: directory) }
    defer { close(parent) }
    guard fsync(parent) == 0 else { throw .system("sync", path: directory) }
  }
}
