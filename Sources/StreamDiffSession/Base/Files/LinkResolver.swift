import CLinux
import Glibc
import StreamDiffCore

/// The choice to read what the symbolic links of a source lead to, as `--copy-links` does.
package struct CopiedLinks: Sendable {
  /// What the command must never read as content: its credentials, and the repository that it writes.
  /// `name` is what a message calls one.
  let secrets: [(name: String, path: String)]

  package init(secrets: [(name: String, path: String)]) { self.secrets = secrets }
}

/// Follows links for a `RootedDirectory`, and refuses what they must not lead to. Not thread-safe.
///
/// It knows a secret by its inode, so no chain of links, linked directory or hard link hides one. Each instance looks the
/// secrets up anew, because they may be renewed while a push runs.
final class LinkResolver {
  /// File systems that show the state of processes and of the kernel, by their magic in statfs(2).
  private static let kernelFileSystems: [UInt32: String] = [0x9fa0: "/proc", 0x6265_6572: "/sys"]

  private var secrets: [FileStamp.Identity: (name: String, path: String)] = [:]
  /// Devices that hold none of `kernelFileSystems`.
  private var ordinaryDevices: Set<dev_t> = []

  init(_ links: CopiedLinks) {
    for secret in links.secrets {
      if let status = PathText.status(secret.path) { secrets[FileStamp(status).identity] = secret }
    }
  }

  /// Returns the status of what a name leads to.
  ///
  /// - Parameter path: for messages.
  /// - Returns: `nil` if the name does not exist.
  /// - Throws: `.io` for a dead link or a loop; what `check` throws.
  func status(of name: ArraySlice<UInt8>, in parent: OpenFile, path: @autoclosure () -> String)
    throws(FileError) -> stat?
  {
    if let file = parent.openEntry(name, RootedDirectory.pathOnly) { return try check(file, path: path()) }
    let failure = FileError.system("stat", path: path())
    guard let target = Self.target(of: name, in: parent) else {
      if failure.errorNumber == ENOENT { return nil }
      throw failure
    }
    let fault: String
    switch failure.errorNumber {
    case ENOENT, ENOTDIR: fault = "is a dead link to \(printable(target))"
    case ELOOP: fault = "is a link to \(printable(target)), which leads into a loop of links"
    default: throw failure
    }
    throw FileError(.io, path: path(), "\(fault): repair the link, or --exclude it")
  }

  /// Call this for every file that is opened: a link may have been changed since its status was taken.
  ///
  /// - Returns: the file's status.
  /// - Throws: `.refused` for a secret, and for a file of the kernel such as `/proc/self/environ`.
  @discardableResult
  func check(_ file: OpenFile, path: @autoclosure () -> String) throws(FileError) -> stat {
    func refusal(_ what: String, _ path: String) -> FileError {
      FileError(.refused, path: path, "leads to \(what), which --copy-links never reads: --exclude it")
    }
    let status = try file.status(path: path())
    if let secret = secrets[FileStamp(status).identity] {
      throw refusal("\(secret.name) \(printable(PathText.bytes(secret.path)))", path())
    }
    guard !ordinaryDevices.contains(status.st_dev) else { return status }
    if let name = Self.kernelFileSystems[streamdiff_file_system_type(file.descriptor)] {
      throw refusal("a file of \(name)", path())
    }
    ordinaryDevices.insert(status.st_dev)
    return status
  }

  /// - Returns: `nil` unless the name is a link.
  static func target(of name: ArraySlice<UInt8>, in parent: OpenFile) -> [UInt8]? {
    withUnsafeTemporaryAllocation(of: CChar.self, capacity: Int(PATH_MAX)) { buffer in
      let count = withCString(name) { readlinkat(parent.descriptor, $0, buffer.baseAddress!, buffer.count) }
      return count > 0 ? buffer[..<count].map { UInt8(bitPattern: $0) } : nil
    }
  }
}
