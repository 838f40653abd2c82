extension MerkleTree {
  /// The leaves that a refresh changed, and its cost. Applied to the stored leaf records of the tree before, the
  /// changes give those of the tree after. They are computed during the visit: a refresh of a whole keyspace
  /// makes no second list of its leaves.
  public struct LeafChanges: Sendable {
    private let before: MerkleTree
    private let after: MerkleTree
    /// Digest records that the refresh read.
    public let recordsRead: Int
    /// Leaves and inner nodes whose digests it computed.
    public let nodesHashed: Int

    init(from before: MerkleTree, to after: MerkleTree, recordsRead: Int = 0, nodesHashed: Int = 0) {
      (self.before, self.after) = (before, after)
      (self.recordsRead, self.nodesHashed) = (recordsRead, nodesHashed)
    }

    public enum Change: Hashable, Sendable {
      /// The lower bound at which a leaf began, and none does now.
      case removed([UInt8])
      case written(LeafRecord)
    }

    /// Visits the changes in order of the leaves' lower bounds, each bound once.
    public func forEach(_ body: (Change) -> Void) {
      guard before.top !== after.top else { return }
      var walk = LeafWalk(from: before, to: after)
      _ = walk.run(steps: .max, body)
    }
  }
}

/// Walks two trees side by side, and skips a subtree that both hold at the same bound.
struct LeafWalk {
  private var before: MerkleCursor
  private var after: MerkleCursor

  /// - Parameter position: where an earlier walk of the same two trees stopped; `nil` to begin. Which leaves are dirty
  ///   may have changed since.
  init(from old: MerkleTree, to new: MerkleTree, after position: [UInt8]? = nil) {
    (before, after) = (MerkleCursor(old.top), MerkleCursor(new.top))
    guard let position else { return }
    before.seek(position)
    before.skip()
    after.seek(position)
  }

  /// Visits the changes from the new leaf that covers the position on.
  /// - Parameter steps: how many nodes to compare, at least 1. Costs a few more, up to the next leaf.
  /// - Returns: `nil` at the end. Otherwise the new position: all changes at and before it were visited.
  mutating func run(steps: Int, _ body: (MerkleTree.LeafChanges.Change) -> Void) -> [UInt8]? {
    var steps = steps
    while let (new, lower) = after.top {
      let order = before.top.map { KeyOrder.compare($0.lower, lower) } ?? 1
      if order < 0 {
        steps -= 1
        if let removed = retire(body), steps <= 0 { return removed }
        continue
      }
      guard steps > 0 else { return lower }
      steps -= 1
      if order == 0, let old = before.top?.node { compare(old, new, lower, body) } else { write(body) }
    }
    while before.top != nil {
      steps -= 1
      if let removed = retire(body), steps <= 0 { return removed }
    }
    return nil
  }

  private mutating func compare(
    _ old: MerkleNode, _ new: MerkleNode, _ lower: [UInt8],
    _ body: (MerkleTree.LeafChanges.Change) -> Void
  ) {
    if old !== new {
      if !old.isLeaf, new.isLeaf || old.count >= new.count { return before.descend() }
      guard new.isLeaf else { return after.descend() }
      let record = MerkleTree.LeafRecord(lower: lower, of: new)
      if record != MerkleTree.LeafRecord(lower: lower, of: old) { body(.written(record)) }
    }
    before.skip()
    after.skip()
  }

  /// Visits the next old subtree, whose first leaf begins where no new one does.
  /// - Returns: the leaf's lower bound, once it is reached.
  private mutating func retire(_ body: (MerkleTree.LeafChanges.Change) -> Void) -> [UInt8]? {
    guard let (node, lower) = before.top else { return nil }
    guard node.isLeaf else {
      before.descend()
      return nil
    }
    body(.removed(lower))
    before.skip()
    return lower
  }

  /// Visits the next new subtree, whose first leaf begins where no old one does.
  private mutating func write(_ body: (MerkleTree.LeafChanges.Change) -> Void) {
    guard let (node, lower) = after.top else { return }
    guard node.isLeaf else { return after.descend() }
    body(.written(MerkleTree.LeafRecord(lower: lower, of: node)))
    after.skip()
  }
}
