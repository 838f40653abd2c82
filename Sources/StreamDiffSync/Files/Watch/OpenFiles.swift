import Glibc
import StreamDiffCore

/// A file of a followed source whose writer has not finished it.
struct UnfinishedFile: Error, Sendable {
  /// A file that stays open counts as finished once it has not changed for this long.
  static let idleTime = Duration.seconds(60)

  private static let setLease: Int32 = 1024
  private static let setSignal: Int32 = 10

  let path: [UInt8]
  private let location: TreeLocation

  /// Finds a file that is open for writing, or that has been written to since the scan read it. Blocks.
  /// - Parameters:
  ///   - time: in Unix nanoseconds. Files that have not changed since then are left out.
  ///   - hasUnclosedWrite: what inotify has seen, for a file that cannot be asked.
  init?(
    in content: DirectoryContent, at location: TreeLocation, changedSince time: UInt64,
    hasUnclosedWrite: ([UInt8]) -> Bool
  ) {
    guard let tree = try? RootedDirectory(opening: location) else { return nil }
    let found: DirectoryEntry? = content.entries.first { entry in
      guard entry.kind == .file, let stamp = entry.stamp, stamp.changed >= time else { return false }
      // In this order, a writer that closes the file meanwhile is seen by one test or the other.
      if Self.isBeingWritten(entry.path, in: tree, hasUnclosedWrite) { return true }
      guard let status = try? tree.status(of: entry.path) else { return false }
      return FileStamp(status).identity == stamp.identity && !stamp.hasSameData(as: status)
    }
    guard let found else { return nil }
    (path, self.location) = (found.path, location.unpinned)
  }

  /// Blocks.
  func isBeingWritten(hasUnclosedWrite: ([UInt8]) -> Bool) -> Bool {
    (try? RootedDirectory(opening: location)).map { Self.isBeingWritten(path, in: $0, hasUnclosedWrite) }
      ?? false
  }

  static var now: UInt64 {
    var time = timespec()
    clock_gettime(CLOCK_REALTIME, &time)
    return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
  }

  /// The kernel refuses a read lease exactly while some process has the file open for writing (fcntl(2)). Only the file's
  /// owner may ask, and a network file system refuses it for other reasons too.
  private static func isBeingWritten(
    _ path: [UInt8], in tree: RootedDirectory, _ hasUnclosedWrite: ([UInt8]) -> Bool
  ) -> Bool {
    guard let file = try? tree.file(path), let status = try? file.status(path: ""),
      Double(now) - Double(FileStamp(status).changed) < idleTime.seconds * 1e9
    else { return false }
    // A writer that opens the file meanwhile breaks the lease. SIGURG, unlike SIGIO, does not end this process.
    if !DirectoryWatcher.isShared(file), fcntl(file.descriptor, setSignal, SIGURG) == 0 {
      if fcntl(file.descriptor, setLease, F_RDLCK) == 0 {
        _ = fcntl(file.descriptor, setLease, F_UNLCK)
        return false
      }
      if errno == EAGAIN { return true }
    }
    return hasUnclosedWrite(path)
  }
}
