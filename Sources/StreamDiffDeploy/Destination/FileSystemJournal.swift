import CLinux
import Glibc

/// How a file system makes all of its names, links and modes durable without writing other programs' data. Calls block.
///
/// A sync of each directory would not do: `fsync` cannot reach a symbolic link, or the link counts of a directory's files.
enum FileSystemJournal {
  /// ext4 and XFS log changes in order, so the sync of the latest one covers all earlier ones.
  case ordered
  /// Btrfs logs only the synced inode, but lets any user commit the running transaction.
  case transactions

  /// BTRFS_IOC_START_SYNC and BTRFS_IOC_WAIT_SYNC, which Swift does not import.
  private static let startCommit: UInt = 0x8008_9418
  private static let waitForCommit: UInt = 0x4008_9416

  /// - Returns: `nil` if only `syncfs` is known to be safe, as on ext4 without a journal, or beneath overlayfs.
  init?(of directory: OpenFile) {
    switch streamdiff_file_system_type(directory.descriptor) {
    case StampTrust.xfs: self = .ordered
    case StampTrust.ext4 where Self.hasJournalThread(directory): self = .ordered
    case StampTrust.btrfs: self = .transactions
    default: return nil
    }
  }

  /// - Parameter directory: any directory of the file system whose times do not matter.
  /// - Returns: `false` if the system does not permit this way.
  func commit(through directory: OpenFile, path: String) throws(FileError) -> Bool {
    defer { extendLifetime(directory) }
    let result: Int32
    switch self {
    case .ordered:
      guard futimens(directory.descriptor, nil) == 0 else { return false }
      result = fsync(directory.descriptor)
    case .transactions:
      var transaction: UInt64 = 0
      func send(_ request: UInt) -> Int32 {
        withUnsafeMutableBytes(of: &transaction) { ioctl(directory.descriptor, request, $0.baseAddress!) }
      }
      guard send(Self.startCommit) == 0 else { return false }
      result = send(Self.waitForCommit)
    }
    guard result == 0 else { throw .system("sync", path: path) }
    return true
  }

  private static func hasJournalThread(_ directory: OpenFile) -> Bool {
    guard let device = try? directory.status(path: "").st_dev else { return false }
    let major = (device >> 8) & 0xfff
    let minor = (device & 0xff) | ((device >> 12) & 0xfff00)
    guard let disk = PathText.resolved("/sys/dev/block/\(major):\(minor)") else { return false }
    let name = PathText.string(PathText.split(disk).name)
    let descriptor = open("/sys/fs/ext4/\(name)/journal_task", O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return false }
    defer { close(descriptor) }
    // The file holds a process id, or "<none>".
    var first: UInt8 = 0
    return read(descriptor, &first, 1) == 1 && isdigit(Int32(first)) != 0
  }
}
