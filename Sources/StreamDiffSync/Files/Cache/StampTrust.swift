import CLinux
import Glibc

/// Decides whether every later change of a file will also change its stamp.
struct StampTrust {
  /// A second write within one tick of the file system's clock leaves the times as they are.
  private static let settlingSeconds = 2

  /// File systems with a real ctime and stable inode numbers, by their magic in statfs(2). FAT, many FUSE file systems and
  /// read-only images have neither.
  private static let reliable: Set<UInt32> = [
    0xef53,  // ext2 to ext4
    0x5846_5342,  // XFS
    0x9123_683e,  // Btrfs
    0x2fc1_2fc1,  // ZFS
    0xf2f5_2010,  // F2FS
    0x0102_1994,  // tmpfs
    0x794c_7630,  // overlayfs
    0x6969,  // NFS
  ]

  private var devices: [dev_t: Bool] = [:]

  /// Call this before reading the file.
  mutating func trusts(_ file: OpenFile, _ status: stat) -> Bool {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    let limit = (now.tv_sec - Self.settlingSeconds, now.tv_nsec)
    guard (status.st_ctim.tv_sec, status.st_ctim.tv_nsec) < limit else { return false }
    if let known = devices[status.st_dev] { return known }
    let isReliable = Self.isReliable(file)
    devices[status.st_dev] = isReliable
    return isReliable
  }

  static func isReliable(_ file: OpenFile) -> Bool {
    reliable.contains(streamdiff_file_system_type(file.descriptor))
  }
}
