import Glibc
import StreamDiffCore

/// Keeps a deployment's scan cache valid while the current tree's files gain or lose names, which changes their stamps.
///
/// A file gets a new stamp if it had the cached one just before the first such change, and has the same inode, size and
/// modification time after the last. Any other file keeps its old stamp, so the next scan reads it if it has changed.
/// Calls block.
struct StampRenewal: Sendable {
  private var entries: [DirectoryEntry]
  private let tree: MerkleTree
  private let cache: ScanCacheFile
  /// The stamp that each inode had before its names changed.
  private var seen: [FileStamp.Identity: FileStamp]

  init(_ content: DirectoryContent, for cache: ScanCacheFile) {
    entries = Array(content.entries)
    tree = content.tree
    self.cache = cache
    seen = Dictionary(minimumCapacity: entries.count)
    for index in entries.indices where !entries[index].isCacheable { entries[index].stamp = nil }
  }

  /// Call it before a file of any tree loses a name.
  mutating func willUnlink(_ status: stat) {
    if status.st_nlink > 1 { note(FileStamp(status)) }
  }

  /// Call it before a tree is linked. It looks only at the files that no removal has shown.
  mutating func willLink(_ directory: RootedDirectory) {
    for entry in entries {
      guard let stamp = entry.stamp, seen[stamp.identity] == nil else { continue }
      if let status = try? directory.status(of: entry.path) { note(FileStamp(status)) }
    }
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

  private mutating func note(_ stamp: FileStamp) {
    if seen[stamp.identity] == nil { seen[stamp.identity] = stamp }
  }

  private mutating func renew(_ presentStamp: ([UInt8]) -> FileStamp?) {
    for index in entries.indices {
      guard let old = entries[index].stamp, seen[old.identity] == old,
        let new = presentStamp(entries[index].path)
      else { continue }
      if old.hasSameData(as: new) { entries[index].stamp = new }
    }
    cache.save(DirectoryContent(entries, refreshing: tree))
  }
}
