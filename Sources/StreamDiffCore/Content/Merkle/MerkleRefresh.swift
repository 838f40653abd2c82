extension MerkleTree {
  /// Reads the records of dirty leaves and restores the shape that the tree's definition prescribes. The cost is
  /// that of the changed leaves and the paths above them. Where two thirds of a subtree's leaves are dirty, one
  /// read covers its range. One change at depth d makes it hash at most 4d + 256 nodes.
  /// - Parameter reader: reads the present content. If it throws, the tree does not change.
  /// - Returns: what to change in storage, cleared dirty marks included.
  public mutating func refresh<Reader: DigestReader>(
    reading reader: inout Reader
  ) throws(Reader.ReadError) -> LeafChanges {
    guard !isClean else { return LeafChanges(from: self, to: self) }
    var joiner = MerkleJoiner(reader)
    defer { reader = joiner.reader }
    let fresh = MerkleTree(root: try joiner.refreshed(top))
    let (records, nodes) = joiner.work
    defer { self = fresh }
    return LeafChanges(from: self, to: fresh, recordsRead: records, nodesHashed: nodes)
  }
}

/// An inner node that lacks its other child.
private enum Half {
  case left(MerkleNode, cut: MerklePiece)
  case right(MerklePiece)
}

private enum RefreshTask {
  case visit(MerklePiece, upper: [UInt8]?)
  /// Join the last two results.
  case join(upper: [UInt8]?)
}

/// Restores the canonical shape: reads and rebuilds dirty ranges, then joins all pieces in key order.
private struct MerkleJoiner<Reader: DigestReader>: ~Copyable {
  var reader: Reader
  private var builder = MerkleTreeBuilder()
  private var hash = SHA256()
  private var recordsRead = 0
  private var nodesJoined = 0
  /// The leaf that was split last: its pieces are built from these records.
  private var splitLeaf: (range: KeyRange, records: [DigestRecord])?

  init(_ reader: Reader) { self.reader = reader }

  var work: (recordsRead: Int, nodesHashed: Int) { (recordsRead, nodesJoined + builder.nodesMade) }

  mutating func refreshed(_ root: MerkleNode) throws(Reader.ReadError) -> MerkleNode {
    var tasks = [RefreshTask.visit(MerklePiece(node: root, lower: [], lowerPriority: .max), upper: nil)]
    var results: [MerklePiece] = []
    while let task = tasks.popLast() {
      switch task {
      case .visit(let piece, let upper):
        let node = piece.node
        if !node.isDirty {
          results.append(piece)
        } else if 3 * Int(node.header.dirtyLeaves) >= 2 * Int(node.header.leaves) {
          results.append(try read(from: piece.lower, to: upper))
        } else {
          let (left, right) = piece.children
          tasks.append(.join(upper: upper))
          tasks.append(.visit(right, upper: upper))
          tasks.append(.visit(left, upper: node.cut))
        }
      case .join(let upper):
        let right = results.removeLast()
        results.append(try join(results.removeLast(), right, upper: upper))
      }
    }
    return results[0].node
  }

  private mutating func read(
    from lower: [UInt8], to upper: [UInt8]?
  ) throws(Reader.ReadError) -> MerklePiece {
    let range = KeyRange(from: lower, to: upper)
    if let splitLeaf, splitLeaf.range.contains(range) {
      for record in splitLeaf.records where !KeyOrder.precedes(record.key, lower) {
        if range.ends(before: record.key) { break }
        builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
      }
      return builder.take()
    }
    try reader.forEachRecord(from: lower, to: upper) { key, digest, valueBytes in
      builder.append(key: key, digest: digest, valueBytes: valueBytes)
      recordsRead += 1
    }
    return builder.take()
  }

  /// Makes one tree of the entries of two neighbours. The strongest key of both is the cut: the best of the left,
  /// the first key of the right (a candidate now that keys precede it), or the best of the right; of equals the
  /// leftmost. Subtrees that it does not cut are reused.
  private mutating func join(
    _ left: MerklePiece, _ right: MerklePiece, upper: [UInt8]?
  ) throws(Reader.ReadError) -> MerklePiece {
    var (a, b, upper) = (left, right, upper)
    var halves: [Half] = []
    var node: MerkleNode?
    while node == nil {
      if a.node.isEmpty {
        node = b.node
      } else if b.node.isEmpty {
        node = a.node
      } else if a.node.count + b.node.count <= MerkleTree.leafCapacity {
        node = try read(from: a.lower, to: upper).node
      } else if b.lowerPriority < a.strongest, b.lowerPriority <= b.strongest {
        node = inner(a.node, b)
      } else if a.node.isLeaf, b.node.isLeaf {
        // The records of at most two leaves, read once, however many cuts they make.
        node = try read(from: a.lower, to: upper).node
      } else if a.hasCandidate, a.strongest <= b.lowerPriority, a.strongest <= b.strongest {
        let (below, above) = try split(a, upper: b.lower)
        halves.append(.left(below.node, cut: above))
        a = above
      } else {
        let (below, above) = try split(b, upper: upper)
        halves.append(.right(above))
        (b, upper) = (below, above.lower)
      }
    }
    guard var joined = node else { preconditionFailure("the loop ends with a node") }
    while let half = halves.popLast() {
      switch half {
      case .left(let below, let cut):
        joined = inner(below, MerklePiece(node: joined, lower: cut.lower, lowerPriority: cut.lowerPriority))
      case .right(let above): joined = inner(joined, above)
      }
    }
    return left.node.isEmpty
      ? MerklePiece(node: joined, lower: right.lower, lowerPriority: right.lowerPriority)
      : MerklePiece(node: joined, lower: left.lower, lowerPriority: left.lowerPriority)
  }

  /// Splits a piece at its strongest candidate. Only splitting a leaf needs a read.
  private mutating func split(
    _ piece: MerklePiece, upper: [UInt8]?
  ) throws(Reader.ReadError) -> (MerklePiece, MerklePiece) {
    guard piece.node.isLeaf else { return piece.children }
    let records = try records(from: piece.lower, to: upper)
    let cut = records.dropFirst().first {
      unsafe MerkleHash.priority($0.key.span.bytes, using: &hash) == piece.node.best
    }?.key
    guard let cut else { throw reader.disagreement(from: piece.lower) }
    return (try read(from: piece.lower, to: cut), try read(from: cut, to: upper))
  }

  /// Reads the records of a leaf, unless the leaf split last has them.
  private mutating func records(
    from lower: [UInt8], to upper: [UInt8]?
  ) throws(Reader.ReadError) -> ArraySlice<DigestRecord> {
    let range = KeyRange(from: lower, to: upper)
    if splitLeaf?.range.contains(range) != true {
      var records: [DigestRecord] = []
      try reader.forEachRecord(from: lower, to: upper) { key, digest, valueBytes in
        let key = unsafe key.withUnsafeBytes { unsafe Array($0) }
        records.append(DigestRecord(key: key, digest: digest, valueBytes: valueBytes))
      }
      recordsRead += records.count
      splitLeaf = (range, records)
    }
    guard let splitLeaf else { preconditionFailure("a leaf was just read") }
    return splitLeaf.records.drop { KeyOrder.precedes($0.key, lower) }
  }

  private mutating func inner(_ left: MerkleNode, _ right: MerklePiece) -> MerkleNode {
    nodesJoined += 1
    return .inner(
      digest: MerkleHash.inner(left.digest, right.node.digest, using: &hash),
      cut: right.lower, priority: right.lowerPriority, left: left, right: right.node)
  }
}

extension MerklePiece {
  /// Whether there is a key besides the first.
  fileprivate var hasCandidate: Bool { node.count > 1 }

  /// The strongest priority of the keys besides the first; the weakest possible where there are none.
  fileprivate var strongest: UInt64 { hasCandidate ? node.best : .max }

  fileprivate var children: (MerklePiece, MerklePiece) {
    let (left, right) = node.children
    return (
      MerklePiece(node: left, lower: lower, lowerPriority: lowerPriority),
      MerklePiece(node: right, lower: node.cut, lowerPriority: node.best)
    )
  }
}
