import Glibc
import StreamDiffCore

/// Keeps a deployment's scan cache valid while the current tree's files gain or lose names, which changes their stamps.
///
/// A file gets a new stamp only if those changes explain it: the file had the cached stamp just before the first one, and its
/// change time was never later than the end of the latest one. Any other file keeps its old stamp, so the next scan reads it.
///
/// That misses an edit which keeps the size and the modification time, if it falls between the `stat` before a change and the
/// next tick of the kernel's clock after it. Calls block.
struct StampRenewal: Sendable {
  /// The links and unlinks of one inode.
  private struct NameChanges {
    /// The stamp before the first one.
    let original: FileStamp
    /// When the latest one had ended, in the unit of `FileStamp.changed`.
    var end: UInt64
    var isEdited: Bool = false

    func explain(_ stamp: FileStamp) -> Bool {
      !isEdited && original.hasSameData(as: stamp) && stamp.changed <= end
    }
  }

  private var entries: [DirectoryEntry]
  private let tree: MerkleTree
  private let cache: ScanCacheFile
  private var seen: [FileStamp.Identity: NameChanges]

  init(_ content: DirectoryContent, for cache: ScanCacheFile) {
    entries = Array(content.entries)
    tree = content.tree
    self.cache = cache
    seen = Dictionary(minimumCapacity: entries.count)
    for index in entries.indices where !entries[index].isCacheable { entries[index].stamp = nil }
  }

  /// Call it right after a file of any tree has gained or lost a name.
  /// - Parameter status: taken right before that.
  mutating func noteNameChange(after status: stat) {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    let end = UInt64(truncatingIfNeeded: now.tv_sec &* 1_000_000_000 &+ now.tv_nsec)
    let stamp = FileStamp(status)
    guard var changes = seen[stamp.identity] else {
      seen[stamp.identity] = NameChanges(original: stamp, end: end)
      return
    }
    changes.isEdited = !changes.explain(stamp)
    changes.end = end
    seen[stamp.identity] = changes
  }

  /// Takes the new stamps from the current tree, and writes the cache.
  mutating func finish(in directory: RootedDirectory) {
    renew { path in (try? directory.status(of: path)).map(FileStamp.init) }
  }

  /// Takes the new stamps from the walk of a linked copy, and writes the cache.
  /// - Parameter found: in key order.
  mutating func finish(with found: [FoundEntry]) -> CachedScan {
    var rest = found[...]
    renew { path in
      while let next = rest.first, KeyOrder.precedes(next.path, path) { rest.removeFirst() }
      return rest.first?.stamp
    }
    return CachedScan(entries, tree: tree)
  }

  private mutating func renew(_ presentStamp: ([UInt8]) -> FileStamp?) {
    for index in entries.indices {
      guard let old = entries[index].stamp, let changes = seen[old.identity], changes.original == old,
        let new = presentStamp(entries[index].path)
      else { continue }
      if changes.explain(new) { entries[index].stamp = new }
    }
    cache.save(DirectoryContent(entries, refreshing: tree))
  }
}
