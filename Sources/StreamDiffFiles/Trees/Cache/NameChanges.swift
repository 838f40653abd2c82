import CLinux
package import Glibc

/// Records the links and unlinks that a pull makes, because each of them changes a file's stamp.
///
/// They explain a new stamp if the file had the known stamp just before the first one, and its change time was never later than
/// the end of the latest one. That misses an edit which keeps the size and the modification time, if it falls between the `stat`
/// before a change and the next tick of the kernel's clock after it.
///
/// Such an edit lives on in later versions, until `verify` finds it or `pull --checksum` repairs it. On NFS, the gap
/// grows by as much as the server's clock is behind, and a clock that is ahead makes the next build read the files
/// again. An edit after the scan of the next tree reaches the version that is being built, which shares the file.
package struct NameChanges: Sendable {
  /// The changes of one inode.
  private struct Series {
    /// The stamp before the first one.
    let original: FileStamp
    /// When the latest one had ended, in the unit of `FileStamp.changed`.
    var end: UInt64
    var isEdited: Bool = false

    func explains(_ stamp: FileStamp) -> Bool {
      !isEdited && original.hasSameData(as: stamp) && stamp.changed <= end
    }
  }

  private var seen: [FileStamp.Identity: Series]

  init(capacity: Int = 0) { seen = Dictionary(minimumCapacity: capacity) }

  package var isEmpty: Bool { seen.isEmpty }

  /// Call it right after a file has gained or lost a name.
  /// - Parameter status: taken right before that.
  package mutating func note(after status: stat) {
    let end = UInt64(truncatingIfNeeded: streamdiff_wall_nanoseconds())
    let stamp = FileStamp(status)
    guard var series = seen[stamp.identity] else {
      seen[stamp.identity] = Series(original: stamp, end: end)
      return
    }
    series.isEdited = !series.explains(stamp)
    series.end = end
    seen[stamp.identity] = series
  }

  /// Gives the entries the new stamps that these changes explain. Any other entry keeps its stamp, so the next scan reads its file.
  /// - Parameter presentStamp: is asked in the order of the entries.
  /// - Returns: whether any stamp is new.
  @discardableResult
  package func renew(_ entries: inout [DirectoryEntry], _ presentStamp: ([UInt8]) -> FileStamp?) -> Bool {
    var isRenewed = false
    for index in entries.indices {
      guard let old = entries[index].stamp, let series = seen[old.identity], series.original == old,
        let new = presentStamp(entries[index].path), series.explains(new)
      else { continue }
      entries[index].stamp = new
      isRenewed = true
    }
    return isRenewed
  }
}

extension RootedDirectory {
  /// Blocks.
  package func stamp(of path: [UInt8]) -> FileStamp? { (try? status(of: path)).map(FileStamp.init) }
}
