import CLinux
import Glibc

/// Decides whether every later change of a file will also change its stamp.
package struct StampTrust {
  /// The later changes that a file's stamp will show.
  enum Level {
    case none
    /// All but writes through a shared memory mapping.
    case systemCalls
    case allWrites
  }

  /// A second write within one tick of the file system's clock leaves the times as they are.
  private static let settlingSeconds = 2

  /// Also ext2 and ext3.
  package static let ext4: UInt32 = 0xef53
  package static let xfs: UInt32 = 0x5846_5342
  package static let btrfs: UInt32 = 0x9123_683e
  static let nfs: UInt32 = 0x6969
  private static let tmpfs: UInt32 = 0x0102_1994
  private static let overlayfs: UInt32 = 0x794c_7630
  /// File systems with a real ctime and stable inode numbers, by their magic in statfs(2). FAT, many FUSE file systems and
  /// read-only images have neither.
  private static let reliable: Set<UInt32> = [
    ext4, xfs, btrfs,
    0x2fc1_2fc1,  // ZFS
    0xf2f5_2010,  // F2FS
    tmpfs, overlayfs, nfs,
  ]

  /// FS_IOC_FIEMAP and FIEMAP_FLAG_SYNC, which Swift does not import.
  private static let mapExtents: UInt = 0xc020_660b
  private static let syncFirst: UInt64 = 1

  /// The magic of each device's file system.
  private var devices: [dev_t: UInt32] = [:]

  /// Call this before reading the file.
  ///
  /// A write through a mapping changes a file's times only if its page is clean, so this writes the dirty pages back.
  mutating func level(of file: OpenFile, _ status: stat) -> Level {
    guard Self.hasSettled(status) else { return .none }
    let type = devices[status.st_dev] ?? streamdiff_file_system_type(file.descriptor)
    devices[status.st_dev] = type
    switch type {
    // tmpfs has no disk, and so no clean pages. Its writer may come and go between two scans without a trace.
    case Self.tmpfs: return .systemCalls
    case Self.overlayfs:
      return file.writers != .somebody && Self.cleanLayer(of: file) ? .allWrites : .systemCalls
    default:
      return Self.reliable.contains(type) && streamdiff_start_writeback(file.descriptor) == 0
        ? .allWrites : .none
    }
  }

  /// Whether the file's last change is so old that the next one gets another time.
  static func hasSettled(_ status: stat) -> Bool {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    let limit = (now.tv_sec - settlingSeconds, now.tv_nsec)
    return (status.st_ctim.tv_sec, status.st_ctim.tv_nsec) < limit
  }

  /// Writes back the file that lies beneath one of overlayfs. A mapping holds only that file, so a lease misses a writer that
  /// has closed its descriptor.
  ///
  /// overlayfs does not pass sync_file_range(2) on. It passes on fdatasync(2), which also flushes the disk's cache for each
  /// file, and succeeds on tmpfs.
  /// - Returns: `false` if the layer maps no extents, as tmpfs does not.
  private static func cleanLayer(of file: OpenFile) -> Bool {
    // `struct fiemap` without room for extents: start u64 | length u64 | flags u32 | three more u32.
    var request: [UInt64] = [0, 1, syncFirst, 0]
    return request.withUnsafeMutableBytes { ioctl(file.descriptor, mapExtents, $0.baseAddress!) } == 0
  }

  package static func isReliable(_ file: OpenFile) -> Bool {
    reliable.contains(streamdiff_file_system_type(file.descriptor))
  }
}
