import StreamDiffCore
import Synchronization

/// The Merkle trees of the versions that were read last, shared by all views of a store.
///
/// A root determines its tree, so an entry never becomes stale. The trees of one keyspace share their unchanged nodes.
final class VersionTrees: Sendable {
  private static let capacity = 16

  /// The most recently used tree is the last.
  private let trees = Mutex<[MerkleTree]>([])

  func tree(
    withRoot root: Digest, orBuild build: () throws(StorageError) -> MerkleTree
  ) throws(StorageError) -> MerkleTree {
    let cached = trees.withLock { $0.last { $0.root == root } }
    let tree = if let cached { cached } else { try build() }
    // An evicted tree is released after the lock, since a large one takes milliseconds.
    _ = trees.withLock { trees -> MerkleTree? in
      trees.removeAll { $0.root == root }
      trees.append(tree)
      return trees.count > Self.capacity ? trees.removeFirst() : nil
    }
    return tree
  }
}
