import Glibc
package import StreamDiffCore
import Synchronization

extension StateStore {
  /// The size of a digest record and of the framing of both records of an entry.
  private static let entryOverhead: Int = 100

  /// Measures the data directory that holds this state. Blocks.
  /// - Parameter view: its trees give the sizes of the keyspaces.
  /// - Returns: `nil` if the state is closed, or has no files.
  package func space(of directory: String, log: String, in view: StateView) -> DirectorySpace? {
    guard let files = StateFiles(of: self), let engine = try? current().0 else { return nil }
    var disk = DiskWalk()
    var reading = DirectorySpace.Reading()
    // The database preallocates its MANIFEST, which counts among the other files.
    let names = ((try? PosixFileSystem().names(in: path)) ?? []).filter { name in
      [".sst", ".blob", ".pack"].contains { name.hasSuffix($0) }
    }
    reading.state = names.reduce(0) { $0 + disk.newBytes(in: path + "/" + $1) }
    reading.blobGarbage = files.blobGarbage
    var held: UInt64 = 0
    if let packs = engine.packs {
      let (sizes, live) = (packs.files.sizes, packs.liveSize.withLock { $0 })
      reading.packs = sizes.values.reduce(0, +)
      (reading.livePacked, reading.livePackedPlain) = (
        UInt64(clamping: live.content.stored), UInt64(clamping: live.content.plain)
      )
      reading.historyPacked = UInt64(clamping: live.history.stored - max(0, live.shared))
      reading.historyPackedPlain = UInt64(clamping: live.history.plain)
      held = packs.leases.retired.reduce(0) { $0 + (sizes[$1] ?? 0) }
    }
    for keyspace in view.stored.keyspaces {
      let tree = view.stored.presentTree(of: keyspace)
      let bytes = UInt64(tree.bytes + Self.entryOverhead * tree.count)
      if keyspace.name.historyOwner == nil {
        reading.plainContent += bytes
      } else {
        reading.plainHistory += bytes
      }
    }
    var space = DirectorySpace(reading)
    space.heldByReaders = min(held, space.garbage)
    space.log = disk.newBytes(in: log)
    space.snapshots = disk.newBytes(in: SnapshotDirectory(in: directory).root)
    space.other = disk.newBytes(in: directory)
    return space
  }
}

/// Adds up the disk space of files as `du` does, each inode once.
private struct DiskWalk {
  private struct Inode: Hashable {
    let device: UInt64
    let number: UInt64
  }

  private var seen: Set<Inode> = []

  /// - Parameter followsLink: only a part of the directory itself may be a link to another disk.
  mutating func newBytes(in path: String, followsLink: Bool = true) -> UInt64 {
    var status = stat()
    guard (followsLink ? stat(path, &status) : lstat(path, &status)) == 0,
      seen.insert(Inode(device: UInt64(status.st_dev), number: UInt64(status.st_ino))).inserted
    else { return 0 }
    let names = status.st_mode & S_IFMT == S_IFDIR ? (try? PosixFileSystem().names(in: path)) ?? [] : []
    return names.reduce(512 * UInt64(status.st_blocks)) {
      $0 + newBytes(in: path + "/" + $1, followsLink: false)
    }
  }
}
