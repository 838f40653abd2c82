package import CLinux
package import Glibc
import StreamDiffCore

/// Reads and sets the attributes of an open file of any type.
///
/// Links and devices are opened with O_PATH, which `fchmod` and `fsetxattr` reject. Their entries in /proc/self/fd work
/// with every call, and lead to the same inode even if another process replaces its name.
package struct Inode {
  /// The kernel gives every file this label, and does not allow its removal.
  private static let selinuxLabel = Array("security.selinux".utf8)
  /// UTIME_OMIT, which Swift does not import.
  private static let omittedTime = (1 << 30) - 2

  package let file: OpenFile
  /// For messages.
  package let name: String

  package init(file: OpenFile, name: String) {
    self.file = file
    self.name = name
  }

  private var link: String { "/proc/self/fd/\(file.descriptor)" }

  package static func checkAvailable() throws(FileError) {
    guard access("/proc/self/fd", F_OK) != 0 else { return }
    throw FileError(.io, "an archive needs /proc to read and set attributes: mount it")
  }

  /// A file system without extended attributes has none.
  package func extendedAttributes() throws(FileError) -> [FileAttributes.Extended] {
    defer { withExtendedLifetime(file) {} }
    let names = try read { listxattr(link, $0?.assumingMemoryBound(to: CChar.self), $1) } ?? []
    var attributes: [FileAttributes.Extended] = []
    var bytes = names.count
    for key in names.split(separator: 0).sorted(by: { $0.lexicographicallyPrecedes($1) }) {
      guard let value = try read({ buffer, size in withCString(key) { getxattr(link, $0, buffer, size) } })
      else { continue }
      bytes += value.count + 4
      guard bytes <= FileAttributes.maximumExtendedBytes else {
        throw FileError(
          .tooLarge, path: name, "its extended attributes exceed \(FileAttributes.maximumExtendedBytes) bytes"
        )
      }
      attributes.append(FileAttributes.Extended(name: Array(key), value: value))
    }
    return attributes
  }

  /// Asks `call` for the size first, and then for the bytes.
  private func read(_ call: (UnsafeMutableRawPointer?, Int) -> Int) throws(FileError) -> [UInt8]? {
    var count = call(nil, 0)
    var bytes = [UInt8](repeating: 0, count: max(0, count))
    if count > 0 { count = bytes.withUnsafeMutableBytes { call($0.baseAddress, $0.count) } }
    if count >= 0 { return Array(bytes[..<count]) }
    if errno == ENOTSUP || errno == ENODATA { return nil }
    if errno == ERANGE {
      throw FileError(.changed, path: name, "its attributes changed while they were read")
    }
    throw .system("read extended attributes", path: name)
  }

  /// Sets what differs from `record`. The owner comes first, because changing it clears set-id bits and capabilities.
  /// - Returns: what the system refused, each with its reason.
  package func restore(_ record: DirectoryRecord, withPrivileges: Bool) throws(FileError) -> [String] {
    guard let wanted = record.attributes else { return [] }
    defer { withExtendedLifetime(file) {} }
    var failures: [String] = []
    var status = try file.status(path: name)
    var hasOwner = withPrivileges
    if withPrivileges, status.st_uid != wanted.owner || status.st_gid != wanted.group,
      chown(link, wanted.owner, wanted.group) != 0
    {
      failures.append(Self.failure("owner \(wanted.owner):\(wanted.group)"))
      hasOwner = false
      _ = chown(link, .max, wanted.group)
    }
    failures += restore(wanted.extended, mode: status.st_mode, withPrivileges: withPrivileges)
    status = try file.status(path: name)
    // Under another owner, set-id bits would lend out that owner's rights.
    let exact = try safeMode(for: record)
    let mode = hasOwner || record.content == .directory ? exact : exact & ~DirectoryRecord.setIDBits
    if status.st_mode & S_IFMT != S_IFLNK, status.st_mode & 0o7777 != exact {
      if status.st_mode & 0o7777 != mode, chmod(link, mode_t(mode)) != 0 {
        failures.append(Self.failure("mode \(String(mode, radix: 8))"))
      } else if withPrivileges, try file.status(path: name).st_mode & 0o7777 != record.mode {
        failures.append("mode \(String(record.mode, radix: 8))")
      }
    }
    if status.st_mtim.tv_sec != wanted.seconds || status.st_mtim.tv_nsec != wanted.nanoseconds {
      let times = [
        timespec(tv_sec: 0, tv_nsec: Self.omittedTime),
        timespec(tv_sec: Int(wanted.seconds), tv_nsec: Int(wanted.nanoseconds)),
      ]
      if utimensat(AT_FDCWD, link, times, 0) != 0 { failures.append(Self.failure("modification time")) }
    }
    return failures
  }

  /// The record's mode, narrowed if the inode lacks the record's ACL.
  private func safeMode(for record: DirectoryRecord) throws(FileError) -> UInt16 {
    guard let wanted = record.accessList else { return record.mode }
    let isRestored = try file.accessList(path: name)?.encoded(mode: record.mode) == wanted
    return isRestored ? record.mode : record.modeWithoutAccessList
  }

  private func restore(_ all: [FileAttributes.Extended], mode: mode_t, withPrivileges: Bool) -> [String] {
    func current() -> [FileAttributes.Extended]? {
      try? extendedAttributes().filter { withPrivileges || !$0.isPrivileged }
    }
    let wanted = all.filter { withPrivileges || !$0.isPrivileged }
    guard current() != wanted else { return [] }
    // Even the owner needs permission to read and write `user` attributes.
    if mode & 0o600 != 0o600 { chmod(link, mode & 0o777 | 0o600) }
    let present = Set(current() ?? [])
    var failures: [String] = []
    for key in Set(present.map(\.name)).subtracting(wanted.map(\.name) + [Self.selinuxLabel])
    where withCString(key, { removexattr(link, $0) }) != 0 {
      failures.append(Self.failure("absence of \(printable(key))"))
    }
    // In reverse, `user` attributes precede an ACL that may take the write permission away.
    for attribute in wanted.reversed() where !present.contains(attribute) {
      if withCString(attribute.name, { setxattr(link, $0, attribute.value, attribute.value.count, 0) }) != 0 {
        failures.append(Self.failure(printable(attribute.name)))
      }
    }
    return failures
  }

  private static func failure(_ what: @autoclosure () -> String) -> String {
    let reason = String(cString: strerror(errno))
    return "\(what()) (\(reason))"
  }
}

extension FileAttributes {
  /// Takes everything except extended attributes and hard links from a file's status.
  package init(_ status: stat) {
    self.init(
      seconds: Int64(status.st_mtim.tv_sec), nanoseconds: UInt32(status.st_mtim.tv_nsec),
      owner: status.st_uid,
      group: status.st_gid)
    special = Special.Kind(rawValue: UInt8((status.st_mode & S_IFMT) >> 12)).map {
      Special(kind: $0, device: UInt64(status.st_rdev))
    }
  }
}

extension FileAttributes.Special {
  /// The type bits of `st_mode`.
  package var fileType: mode_t { mode_t(kind.rawValue) << 12 }
}
