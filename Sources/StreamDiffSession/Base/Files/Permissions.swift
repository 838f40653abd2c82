package import CLinux
import Glibc
import StreamDiffCore

/// The owner, group, mode, ACL and other extended attributes of a file, which a new file takes over when it replaces that
/// file.
package struct Permissions: Equatable, Sendable {
  /// The ACL is set together with the mode. The others vouch for the old content, or grant it privileges.
  private static let omittedAttributes = Set(
    [AccessList.attributeName, "security.capability", "security.ima", "security.evm"].map { Array($0.utf8) })

  package let owner: uid_t
  package let group: gid_t
  package var mode: UInt16
  package let accessList: AccessList?
  /// Whether the file is a program with capabilities, which no new file takes over.
  package let hasCapabilities: Bool
  /// `nil` if this user may not read them.
  private let extended: [FileAttributes.Extended]?

  /// - Parameter file: may be opened with O_PATH.
  package init(of file: OpenFile, path: String) throws(FileError) {
    let status = try file.status(path: path)
    owner = status.st_uid
    group = status.st_gid
    mode = UInt16(status.st_mode & 0o7777)
    accessList = try file.accessList(path: path)
    hasCapabilities = FileCapabilities.haveEffect(mode: status.st_mode) && file.hasCapabilities
    extended = Self.extendedAttributes(of: file, path: path)
  }

  private static func extendedAttributes(of file: OpenFile, path: String) -> [FileAttributes.Extended]? {
    // Most files have none, and `Inode` needs /proc.
    let bytes = flistxattr(file.descriptor, nil, 0)
    if bytes == 0 || bytes < 0 && errno != EBADF { return [] }
    return try? Inode(file: file, name: path).extendedAttributes().filter {
      !omittedAttributes.contains($0.name)
    }
  }

  /// Gives `file` these permissions, but with `mode`. Removes an ACL that the file has inherited from its directory.
  ///
  /// - Returns: what the system refused, each with its reason. The file then gets no set-id bits, and without its ACL
  ///   a narrower mode.
  package func apply(to file: OpenFile, mode: UInt16, path: String) throws(FileError) -> [String] {
    var lost: [String] = []
    func attempt(_ result: Int32, _ what: @autoclosure () -> String) {
      guard result != 0 else { return }
      let reason = String(cString: strerror(errno))
      lost.append("\(what()) (\(reason))")
    }
    if extended == nil { lost.append("extended attributes (not readable)") }
    if let extended, !extended.isEmpty {
      let present = Self.extendedAttributes(of: file, path: path) ?? []
      for attribute in extended where !present.contains(attribute) {
        let result = withCString(attribute.name) {
          fsetxattr(file.descriptor, $0, attribute.value, attribute.value.count, 0)
        }
        attempt(result, printable(attribute.name))
      }
    }
    let status = try file.status(path: path)
    if status.st_gid != group { attempt(fchown(file.descriptor, .max, group), "group \(group)") }
    if status.st_uid != owner { attempt(fchown(file.descriptor, owner, .max), "owner \(owner)") }
    var mode = mode
    if let accessList {
      let bytes = accessList.encoded(mode: mode)
      let result = fsetxattr(file.descriptor, AccessList.attributeName, bytes, bytes.count, 0)
      attempt(result, "ACL")
      if result != 0 { mode = accessList.narrowing(mode) }
    } else if try file.accessList(path: path) != nil {
      attempt(fremovexattr(file.descriptor, AccessList.attributeName), "absence of an ACL")
    }
    if !lost.isEmpty { mode &= ~DirectoryRecord.setIDBits }
    _ = try file.setMode(mode, path: path)
    return lost
  }
}

extension OpenFile {
  /// - Returns: `nil` if the file has no ACL, or its file system supports none.
  package func accessList(path: @autoclosure () -> String) throws(FileError) -> AccessList? {
    func read(_ buffer: UnsafeMutableRawPointer?, _ size: Int) -> Int {
      let count = fgetxattr(descriptor, AccessList.attributeName, buffer, size)
      guard count < 0, errno == EBADF else { return count }
      // The descriptor was opened with O_PATH.
      return getxattr("/proc/self/fd/\(descriptor)", AccessList.attributeName, buffer, size)
    }
    var count = read(nil, 0)
    var bytes = [UInt8](repeating: 0, count: max(0, count))
    if count > 0 { count = bytes.withUnsafeMutableBytes { read($0.baseAddress, $0.count) } }
    if count >= 0 { return AccessList(decoding: Array(bytes[..<count])) }
    guard errno == ENODATA || errno == ENOTSUP || errno == ENOSYS || errno == EINVAL else {
      throw .system("read its ACL", path: path())
    }
    return nil
  }

  /// The bits of `mode` that the file's ACL denies to some users. If that cannot be read, they are all but the owner's.
  /// - Returns: `nil` if the file has no ACL.
  package func accessListBits(of mode: UInt16) -> UInt16? {
    do { return try accessList(path: "").map { mode & ~$0.narrowing(mode) } } catch { return mode & 0o77 }
  }
}
