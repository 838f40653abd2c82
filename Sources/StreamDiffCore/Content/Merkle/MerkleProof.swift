/// Proves that a keyspace with a given root holds an entry. `MerkleTree` defines the hashes.
public struct MerkleProof: Hashable, Sendable {
  public struct Step: Hashable, Sendable {
    public let sibling: Digest
    /// Whether the sibling is the left child.
    public let isLeft: Bool

    public init(sibling: Digest, isLeft: Bool) {
      self.sibling = sibling
      self.isLeft = isLeft
    }
  }

  /// The digests of all entries in the key's leaf, in key order.
  public let leaf: [Digest]
  /// From the leaf up to the root.
  public let path: [Step]

  public init(leaf: [Digest], path: [Step]) {
    self.leaf = leaf
    self.path = path
  }

  /// - Parameter digests: reads the entry digests of a range, in key order.
  package init(of key: [UInt8], in tree: MerkleTree, digests: (KeyRange) throws -> [Digest]) rethrows {
    var steps: [Step] = []
    var subtree = tree.rootSubtree
    while !subtree.isLeaf {
      let children = subtree.expanded(levels: 1)
      let side = children[0].range.contains(key) ? 0 : 1
      steps.append(Step(sibling: children[1 - side].digest, isLeft: side == 1))
      subtree = children[side]
    }
    self.init(leaf: try digests(subtree.range), path: steps.reversed())
  }

  public func proves(key: [UInt8], value: [UInt8], root: Digest) -> Bool {
    var hash = SHA256()
    guard leaf.contains(EntryDigest.of(key: key, value: value, using: &hash)) else { return false }
    hash.update([MerkleHash.leafTag] + leaf.flatMap(\.bytes))
    var digest = hash.finish()
    for step in path {
      digest = MerkleHash.inner(
        step.isLeft ? step.sibling : digest, step.isLeft ? digest : step.sibling, using: &hash)
    }
    return digest == root
  }
}
