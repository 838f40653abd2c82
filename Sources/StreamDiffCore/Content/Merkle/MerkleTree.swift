/// The digest tree over one keyspace.
///
/// # Definition
/// Let S be the entries of a keyspace in bytewise order of their keys, an entry digest be what
/// `EntryDigest` says, and the priority of a key be the first 8 bytes of SHA-256(key) as a big-endian
/// integer: the smaller the stronger, and of equals the smaller key is the stronger. Then
///
/// ```text
/// root(S) = SHA-256(0x00 | entry digests in key order)           if S has at most 64 entries
/// root(S) = SHA-256(0x01 | root(S below m) | root(S from m on))  otherwise,
///           where m is the strongest key of S, its first key excepted
/// ```
///
/// # What follows
/// - The tree is a treap of cut keys over leaves of 1 to 64 entries (33 on average). It depends on
///   the content alone: not on the order of changes, not on who made them. `Tests/CoreTests/Content/Merkle/
///   golden.txt` has vectors for other implementations.
/// - A changed value never moves a boundary. A key that comes or goes changes a few leaves and the
///   paths above them; the expected depth is O(log n).
/// - A leaf cannot be grown beyond 64 entries. Whoever chooses keys can make a deep path: d levels
///   cost about d² hashes, and make each change on that path cost d steps. Nothing here recurses
///   by depth.
/// - Equal roots mean equal content as surely as SHA-256 has no collision.
///
/// # Upkeep
/// A change marks its leaf dirty and reads nothing. `refresh` reads the digest records of the dirty
/// leaves again and restores the shape above. Copying a tree is O(1); a copy is a frozen view.
///
/// Roots are needed far less often than puts arrive, and this way a put need not read the old digest. It also lets a
/// leaf be a hash instead of an incremental sum, for which a writer could craft collisions. Cutting leaves at a fixed
/// hash pattern would not bound their size, because a writer can avoid the pattern.
public struct MerkleTree: @unchecked Sendable {  // nodes that two threads can see do not change
  /// The largest number of entries in a leaf.
  public static let leafCapacity = 64

  /// The most digest records that a refresh reads for one key that was added, deleted or changed, whoever chose the
  /// keys and however many there are: those of its leaf and of a neighbour with which this is joined or from which it
  /// is split, and the rest of both while it grows past neighbours of one entry each, on either side.
  public static let recordsPerChange = leafCapacity * (leafCapacity + 1) + 4 * leafCapacity

  static let empty: MerkleTree = {
    var hash = SHA256()
    hash.update([MerkleHash.leafTag])
    return MerkleTree(root: .leaf(digest: hash.finish(), best: .max, count: 0, bytes: 0))
  }()

  /// A tree whose entries are unknown: its first refresh reads all of them.
  public static let unread = MerkleTree(
    root: .leaf(digest: empty.top.digest, best: .max, count: 0, bytes: 0, isDirty: true))

  var top: MerkleNode

  /// The tree of the empty keyspace.
  public init() { top = Self.empty.top }

  init(root: MerkleNode) { top = root }

  /// Builds the tree from its stored leaves, dirty ones included, and computes the inner nodes.
  /// - Parameter leaves: sorted by their lower bounds, the first of which is empty; none for the empty keyspace.
  public init(leaves: some Sequence<LeafRecord>) {
    var hash = SHA256()
    var spine: [MerkleCut] = []
    var last: (lower: [UInt8], node: MerkleNode)?

    /// Closes the cuts that are weaker than `priority`, the strongest first in `spine`.
    func fold(_ leaf: MerkleNode, until priority: UInt64?) -> MerkleNode {
      var node = leaf
      while let cut = spine.last {
        if let priority, cut.priority <= priority { break }
        spine.removeLast()
        let digest = MerkleHash.inner(cut.left.digest, node.digest, using: &hash)
        node = .inner(digest: digest, cut: cut.key, priority: cut.priority, left: cut.left, right: node)
      }
      return node
    }

    for leaf in leaves {
      let node = MerkleNode.leaf(
        digest: leaf.digest, best: leaf.best, count: leaf.count, bytes: leaf.bytes, isDirty: leaf.isDirty)
      if let last {
        precondition(KeyOrder.precedes(last.lower, leaf.lower), "leaves must rise by their lower bounds")
        let priority = unsafe MerkleHash.priority(leaf.lower.span.bytes, using: &hash)
        spine.append(MerkleCut(key: leaf.lower, priority: priority, left: fold(last.node, until: priority)))
      } else {
        precondition(leaf.lower.isEmpty, "the first leaf has no lower bound")
      }
      last = (leaf.lower, node)
    }
    top = last.map { fold($0.node, until: nil) } ?? Self.empty.top
  }

  /// Whether `root` is that of the present content: no entry changed since the last refresh.
  public var isClean: Bool { !top.isDirty }

  /// The digest of the whole content. The tree must be clean.
  public var root: Digest {
    precondition(isClean, "\(dirtyLeafCount) leaves changed since the last refresh")
    return top.digest
  }

  /// Entries at the last refresh.
  public var count: Int { top.count }

  /// Bytes of keys and values at the last refresh.
  public var bytes: Int { top.header.bytes }

  /// Inner nodes on the longest path: the steps that a change costs, and the hashes of its refresh.
  public var depth: Int { Int(top.header.depth) }
  public var leafCount: Int { Int(top.header.leaves) }
  public var dirtyLeafCount: Int { Int(top.header.dirtyLeaves) }

  /// Marks the leaf of an entry that was added, deleted or changed.
  /// - Returns: the leaf's lower bound (empty: the first leaf), or `nil` if the leaf was dirty already.
  public mutating func touch(_ key: Span<UInt8>) -> [UInt8]? {
    unsafe key.withUnsafeBytes { key in
      guard unsafe !MerkleNode.find(key, in: top, { leaf, _ in leaf.isDirty }) else { return nil }
      return unsafe MerkleNode.markDirty(&top, key)
    }
  }

  public mutating func touch(_ key: [UInt8]) -> [UInt8]? { touch(key.span) }

  /// The record that storage should keep of the leaf that covers `key`.
  public func leaf(covering key: Span<UInt8>) -> LeafRecord {
    unsafe key.withUnsafeBytes { key in
      unsafe MerkleNode.find(key, in: top) { leaf, bound in
        LeafRecord(lower: unsafe bound?._withUnsafeGuaranteedRef { $0.cut } ?? [], of: leaf)
      }
    }
  }

  /// Consecutive leaves, from the one that covers `key` on. Either all of them are dirty or none is.
  /// - Parameter maximumBytes: of their entries at the last refresh. The first leaf is returned even if it has more.
  /// - Returns: the leaves, and where the next one begins; `nil` at the end.
  public func leaves(from key: [UInt8], maximumBytes: Int) -> (leaves: [LeafRecord], end: [UInt8]?) {
    var (leaves, bytes): ([LeafRecord], Int) = ([], 0)
    var cursor = MerkleCursor(top)
    cursor.seek(key)
    while let (node, lower) = cursor.top {
      guard node.isLeaf else {
        cursor.descend()
        continue
      }
      let leaf = LeafRecord(lower: lower, of: node)
      bytes += leaf.bytes
      if let first = leaves.first, first.isDirty != leaf.isDirty || bytes > maximumBytes {
        return (leaves, lower)
      }
      leaves.append(leaf)
      cursor.skip()
    }
    return (leaves, nil)
  }

  /// Visits every leaf, in order of the lower bounds.
  public func forEachLeaf<Failure: Error>(_ body: (LeafRecord) throws(Failure) -> Void) throws(Failure) {
    var cursor = MerkleCursor(top)
    while let (node, lower) = cursor.top {
      if node.isLeaf {
        try body(LeafRecord(lower: lower, of: node))
        cursor.skip()
      } else {
        cursor.descend()
      }
    }
  }
}

/// Walks a tree in key order; the caller may skip any subtree.
struct MerkleCursor {
  private var stack: [(node: MerkleNode, lower: [UInt8])]

  init(_ root: MerkleNode) { stack = [(root, [])] }

  /// The next subtree, with its lower bound.
  var top: (node: MerkleNode, lower: [UInt8])? { stack.last }

  mutating func skip() { stack.removeLast() }

  /// Skips the leaves before the one that covers `key`.
  mutating func seek(_ key: [UInt8]) {
    while let node = top?.node, !node.isLeaf {
      let isRight = !KeyOrder.precedes(key, node.cut)
      descend()
      if isRight { skip() }
    }
  }

  /// Replaces an inner node by its two children.
  mutating func descend() {
    let (node, lower) = stack.removeLast()
    let (left, right) = node.children
    stack.append((right, node.cut))
    stack.append((left, lower))
  }
}

/// The hashes of a tree, as `MerkleTree` defines them.
enum MerkleHash {
  static let leafTag: UInt8 = 0
  static let innerTag: UInt8 = 1

  /// - Parameter digests: `leafTag`, then the digests of the entries in key order.
  static func leaf(_ digests: Span<UInt8>, using hash: inout SHA256) -> Digest {
    unsafe hash.update(digests.bytes)
    return hash.finish()
  }

  static func inner(_ left: Digest, _ right: Digest, using hash: inout SHA256) -> Digest {
    unsafe withUnsafeTemporaryAllocation(byteCount: 1 + 2 * Digest.byteCount, alignment: 1) { buffer in
      unsafe buffer[0] = innerTag
      unsafe buffer.storeBytes(of: left, toByteOffset: 1, as: Digest.self)
      unsafe buffer.storeBytes(of: right, toByteOffset: 1 + Digest.byteCount, as: Digest.self)
      unsafe hash.update(buffer.bytes)
      return hash.finish()
    }
  }

  /// The priority of a key as a cut: the smaller number is the stronger.
  static func priority(_ key: RawSpan, using hash: inout SHA256) -> UInt64 {
    hash.update(key)
    return hash.finish().leadingWord
  }
}
