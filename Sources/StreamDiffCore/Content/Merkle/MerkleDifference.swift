extension MerkleTree {
  /// Ascending key ranges outside of which two clean trees have the same entries.
  package func ranges(differingFrom other: MerkleTree) -> [KeyRange] {
    func descend(_ stack: inout [Subtree]) {
      let top = stack.removeLast()
      if !top.isLeaf { stack += top.expanded(levels: 1).reversed() }
    }
    var ranges: [KeyRange] = []
    var start: [UInt8] = []
    var ours = [rootSubtree]
    var theirs = [other.rootSubtree]
    while let left = ours.last, let right = theirs.last {
      guard left.digest == right.digest, left.range == right.range else {
        let order = KeyOrder.compare(left.range.lower, right.range.lower)
        if order < 0 || (order == 0 && left.count >= right.count) { descend(&ours) } else { descend(&theirs) }
        continue
      }
      if start != left.range.lower { ranges.append(KeyRange(from: start, to: left.range.lower)) }
      guard let end = left.range.upper else { return ranges }
      start = end
      ours.removeLast()
      theirs.removeLast()
    }
    return ranges + [KeyRange(from: start, to: nil)]
  }

  /// The range of the leaf that holds the entry with this rank in key order. The tree must be clean.
  package func leafRange(ofEntry rank: Int) -> KeyRange {
    var subtree = rootSubtree
    var rank = rank
    while !subtree.isLeaf {
      let children = subtree.expanded(levels: 1)
      subtree = rank < children[0].count ? children[0] : children[1]
      if rank >= children[0].count { rank -= children[0].count }
    }
    return subtree.range
  }
}
