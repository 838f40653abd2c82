import CLinux
import Glibc
import StreamDiffCore

/// A file that appears at its path complete, or not at all. Only its owner can read it at first.
///
/// Without `O_TMPFILE`, as on NFS, a killed process leaves a file `.streamdiff-*.part`, which is safe to delete.
package final class PendingFile: Sendable {
  /// O_TMPFILE, which Swift does not import.
  package static let unnamed = 0o20_000_000 | O_DIRECTORY

  package let file: OpenFile
  /// The destination.
  package let path: String
  private let pathBytes: [UInt8]
  private let directory: [UInt8]
  private let temporary: [UInt8]
  private let isNamed: Bool

  /// For a file of the user. A link is kept and its target replaced.
  ///
  /// Where the file system supports O_TMPFILE it has no name while it is written, so even a killed process leaves nothing.
  package convenience init(replacing destination: String) throws(FileError) {
    let resolved = realpath(destination, nil)
    defer { free(resolved) }
    let path = resolved.map { String(cString: $0) } ?? destination
    var status = stat()
    if path.isEmpty || stat(path, &status) == 0 && !status.isFile {
      throw FileError(
        .refused, path: destination, "is not a regular file: name the file to write, or - for standard output"
      )
    }
    // `publish` needs /proc to give the file a name.
    try self.init(
      Array(path.utf8), temporaryName: TemporaryName.make(.random(in: 0 ... .max)), shownAs: destination,
      mayBeUnnamed: access("/proc/self/fd", F_OK) == 0)
  }

  /// Creates the file under `temporaryName`, beside its destination.
  init(_ destination: [UInt8], temporaryName: [UInt8], shownAs shown: String, mayBeUnnamed: Bool = false)
    throws(FileError)
  {
    let directory =
      destination.lastIndex(of: UInt8(ascii: "/")).map { Array(destination[...$0]) } ?? Array("./".utf8)
    let temporary = directory + temporaryName
    var descriptor =
      mayBeUnnamed ? withCString(directory) { open($0, Self.unnamed | O_RDWR | O_CLOEXEC, 0o600) } : -1
    isNamed = descriptor < 0
    if isNamed {
      descriptor = withCString(temporary) { open($0, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC, 0o600) }
    }
    guard descriptor >= 0 else { throw .system("create", path: shown) }
    file = OpenFile(owning: descriptor)
    path = String(decoding: destination, as: UTF8.self)
    (pathBytes, self.directory, self.temporary) = (destination, directory, temporary)
  }

  deinit { abandon() }

  package func abandon() { _ = withCString(temporary) { unlink($0) } }

  /// Takes over the owner and the permissions of the destination, unless that is missing or empty.
  /// - Returns: what the system refused.
  package func inheritPermissions() throws(FileError) -> [String] {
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
  package var wouldReplace: Bool {
    var status = stat()
    return stat(path, &status) == 0 && status.st_size > 0
  }

  /// - Parameters:
  ///   - suffix: added to the name of the destination.
  ///   - isDurable: whether the new file must survive a power cut.
  ///   - keepFormer: called when the content is durable, just before it replaces the destination.
  package func publish(
    suffix: String = "", isDurable: Bool = true, after keepFormer: () throws(FileError) -> Void = {}
  ) throws(FileError) {
    let path = path + suffix
    guard !isDurable || fsync(file.descriptor) == 0 else { throw .system("sync", path: path) }
    try keepFormer()
    let isRenamed = withCString(temporary) { temporary in
      guard
        isNamed
          || linkat(AT_FDCWD, "/proc/self/fd/\(file.descriptor)", AT_FDCWD, temporary, AT_SYMLINK_FOLLOW) == 0
      else { return false }
      return withCString(pathBytes + suffix.utf8) { rename(temporary, $0) } == 0
    }
    guard isRenamed else { throw .system("rename", path: path) }
    guard isDurable else { return }
    let parent = withCString(directory) { open($0, O_RDONLY | O_DIRECTORY | O_CLOEXEC) }
    guard parent >= 0 else { throw .system("open", path: printable(directory)) }
    defer { close(parent) }
    guard fsync(parent) == 0 else { throw .system("sync", path: printable(directory)) }
  }
}
