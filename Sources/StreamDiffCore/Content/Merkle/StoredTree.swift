/// A Merkle tree whose leaves storage has too, so that a restart reads again only what was dirty.
///
/// A refreshed tree may differ from the former one in many thousand leaves. `store` visits them in parts, between which
/// entries may change, so that no batch is long. Until the last part, storage has
///
/// 1. the leaves of the new tree before `border`,
/// 2. one dirty leaf there,
/// 3. the leaves of the former tree that begin after `position`.
///
/// That is a valid tree as well. A subtree without dirty leaves lies on one side of the dirty one, so it is a part of one
/// of the two trees and has the shape that its entries prescribe; a refresh reads the rest again.
public struct StoredTree: Sendable {
  /// The latest tree, dirty where entries changed since its refresh.
  public private(set) var tree: MerkleTree
  /// The tree of which storage still has leaves.
  private var former: MerkleTree?
  /// `nil` before the first part.
  private var progress: Progress?

  private struct Progress: Sendable {
    let position: [UInt8]
    /// The lower bound of the new leaf that covers `position`.
    let border: [UInt8]
  }

  /// A tree whose leaves storage has.
  public init(_ tree: MerkleTree) { self.tree = tree }

  /// Whether storage has all leaves of `tree`.
  public var isStored: Bool { former == nil }

  /// Marks the leaf of an entry that was added, deleted or changed.
  /// - Returns: the leaf to write to storage, in one batch with the entry; `nil` if it is dirty there already.
  public mutating func touch(_ key: Span<UInt8>) -> MerkleTree.LeafRecord? {
    let wasClean = tree.touch(key) != nil
    guard !isStored, progress.map({ !Self.precedes(key, $0.border) }) ?? true else {
      return wasClean ? tree.leaf(covering: key) : nil
    }
    guard let lower = former?.touch(key) else { return nil }
    if let progress, !KeyOrder.precedes(progress.position, lower) { return nil }
    return former?.leaf(covering: key)
  }

  /// Puts a refreshed tree of the same entries in place, dirty where they changed since. `store` then visits its leaves.
  /// All leaves of the tree before must be stored.
  public mutating func replace(by refreshed: MerkleTree) {
    precondition(isStored, "leaves of an earlier refresh are not stored yet")
    (former, tree) = (tree, refreshed)
  }

  /// Visits the next leaves that storage must change, in one batch and in this order. The last change of a leaf counts.
  /// - Parameter steps: how many nodes to compare, at least 1: about twice the number of leaves.
  /// - Returns: the former tree after the last part. Do not release it under a lock: a large one takes milliseconds.
  public mutating func store(steps: Int, _ body: (MerkleTree.LeafChanges.Change) -> Void) -> MerkleTree? {
    guard let former else { return nil }
    var walk = LeafWalk(from: former, to: tree, after: progress?.position)
    progress = walk.run(steps: steps, body).map { position in
      Progress(position: position, border: tree.leaf(covering: position.span).lower)
    }
    if let progress {
      body(.written(MerkleTree.LeafRecord(lower: progress.border, of: MerkleTree.unread.top)))
      return nil
    }
    self.former = nil
    return former
  }

  private static func precedes(_ key: Span<UInt8>, _ bound: [UInt8]) -> Bool {
    unsafe key.withUnsafeBytes { key in unsafe bound.withUnsafeBytes { unsafe KeyOrder.precedes(key, $0) } }
  }
}
