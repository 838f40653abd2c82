import CLinux
package import Glibc
import StreamDiffCore

/// Finds the regular files that have `FileCapabilities`. It opens no file if /proc is mounted, so the scan cache still spares
/// a scan that cost. A file that cannot be examined counts as having none.
package struct CapabilityProbe: Sendable {
  /// Devices whose file system has no such attribute. Some of them show every file as executable.
  private var unsupported: Set<dev_t> = []

  package init() {}

  package mutating func hasCapabilities(_ path: [UInt8], _ status: stat, in tree: RootedDirectory) -> Bool {
    guard FileCapabilities.haveEffect(mode: status.st_mode), !unsupported.contains(status.st_dev),
      let (parent, name) = try? tree.parent(of: path)
    else { return false }
    defer { withExtendedLifetime(parent) {} }
    var link: [UInt8] = Array("/proc/self/fd/\(parent.descriptor)/".utf8)
    link += name
    let failure: Int32 = withCString(link) { link in
      let count: Int =
        tree.followsLinks
        ? getxattr(link, FileCapabilities.attributeName, nil, 0)
        : lgetxattr(link, FileCapabilities.attributeName, nil, 0)
      return count < 0 ? errno : 0
    }
    if failure == ENOTSUP { unsupported.insert(status.st_dev) }
    if failure == ENOENT { return (try? tree.file(path))?.hasCapabilities == true }
    return failure == 0
  }
}

extension OpenFile {
  /// Whether the file has `FileCapabilities`. It may be opened with O_PATH.
  var hasCapabilities: Bool {
    if fgetxattr(descriptor, FileCapabilities.attributeName, nil, 0) >= 0 { return true }
    guard errno == EBADF else { return false }
    return getxattr("/proc/self/fd/\(descriptor)", FileCapabilities.attributeName, nil, 0) >= 0
  }
}
