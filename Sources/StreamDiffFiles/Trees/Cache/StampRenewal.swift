import StreamDiffCore

/// Keeps a deployment's scan cache valid while the current tree's files gain or lose names, which changes their stamps. Calls block.
package struct StampRenewal: Sendable {
  /// The caller notes those of all trees.
  package var changes: NameChanges
  private var entries: [DirectoryEntry]
  private let tree: MerkleTree
  private let cache: ScanCacheFile

  package init(_ content: DirectoryContent, for cache: ScanCacheFile) {
    entries = Array(content.entries)
    tree = content.tree
    self.cache = cache
    changes = NameChanges(capacity: entries.count)
    for index in entries.indices where !entries[index].isCacheable { entries[index].stamp = nil }
  }

  /// Takes the new stamps from the current tree, and writes the cache.
  package mutating func finish(in directory: RootedDirectory) { renew(directory.stamp) }

  /// Takes the new stamps from the walk of a linked copy, and writes the cache.
  /// - Parameter found: in key order.
  package mutating func finish(with found: [FoundEntry]) -> CachedScan {
    var rest = found[...]
    renew { path in
      while let next = rest.first, KeyOrder.precedes(next.path, path) { rest.removeFirst() }
      return rest.first?.stamp
    }
    return CachedScan(entries, tree: tree)
  }

  private mutating func renew(_ presentStamp: ([UInt8]) -> FileStamp?) {
    changes.renew(&entries, presentStamp)
    cache.save(DirectoryContent(entries, refreshing: tree))
  }
}
