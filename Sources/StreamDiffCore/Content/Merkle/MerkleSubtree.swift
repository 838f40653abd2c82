extension MerkleTree {
  /// All of the tree. It must be clean.
  public var rootSubtree: Subtree {
    precondition(isClean, "\(dirtyLeafCount) leaves changed since the last refresh")
    return Subtree(range: .all, node: top)
  }

  /// A subtree with its key range: what two sides of a session compare. The .proto calls it a part.
  public struct Subtree: @unchecked Sendable {  // nodes that two threads can see do not change
    public let range: KeyRange
    let node: MerkleNode

    public var count: Int { node.count }
    public var digest: Digest { node.digest }
    public var isLeaf: Bool { node.isLeaf }

    /// The descendants `levels` below, and leaves that end above that, in key order. A leaf expands to itself.
    /// Where that gives few, because the subtree is small or a path in it is long, all of them expand further,
    /// level by level, while there are at most `limit`.
    public func expanded(levels: Int, limit: Int = 0) -> [Subtree] {
      var subtrees = descendants(levels)
      while true {
        let inner = subtrees.count { !$0.isLeaf }
        guard inner > 0, subtrees.count + inner <= limit else { return subtrees }
        subtrees = subtrees.flatMap { $0.descendants(1) }
      }
    }

    private func descendants(_ levels: Int) -> [Subtree] {
      var output: [Subtree] = []
      var stack = [(subtree: self, levels: levels)]
      while let (subtree, levels) = stack.popLast() {
        guard levels > 0, !subtree.isLeaf else {
          output.append(subtree)
          continue
        }
        let (left, right) = subtree.node.children
        let (range, cut) = (subtree.range, subtree.node.cut)
        stack.append((Subtree(range: KeyRange(from: cut, to: range.upper), node: right), levels - 1))
        stack.append((Subtree(range: KeyRange(from: range.lower, to: cut), node: left), levels - 1))
      }
      return output
    }

    /// Eight bytes that stand for the range and the digest in one round of a comparison.
    public func fingerprint(salt: UInt64, using hash: inout SHA256) -> UInt64 {
      Fingerprint.subtree(range, digest: digest, salt: salt, using: &hash)
    }
  }
}

/// Fingerprints that a comparison sends: the first 8 bytes of a SHA-256, as a little-endian integer. The salt
/// changes each round, so that a chance collision does not last and one is hard to prepare.
public enum Fingerprint {
  /// Hashes `salt u64 LE | 0x00 | entry digest`.
  public static func entry(digest: Digest, salt: UInt64, using hash: inout SHA256) -> UInt64 {
    unsafe withUnsafeTemporaryAllocation(byteCount: 9 + Digest.byteCount, alignment: 8) { buffer in
      unsafe buffer.storeBytes(of: salt.littleEndian, as: UInt64.self)
      unsafe buffer[8] = 0
      unsafe buffer.storeBytes(of: digest, toByteOffset: 9, as: Digest.self)
      unsafe hash.update(buffer.bytes)
      return hash.finish().leadingWord.byteSwapped
    }
  }

  /// Hashes `salt u64 LE | 0x01 | lower bound length u32 LE | lower bound |`, then `0x00` without an upper bound or
  /// `0x01 | upper bound length u32 LE | upper bound`, then `| digest`.
  public static func subtree(
    _ range: KeyRange, digest: Digest, salt: UInt64, using hash: inout SHA256
  ) -> UInt64 {
    var input: [UInt8] = []
    input.reserveCapacity(50 + range.lower.count + (range.upper?.count ?? 0))
    input.append(littleEndian: salt)
    input.append(1)
    input.append(littleEndian: UInt32(range.lower.count))
    input.append(contentsOf: range.lower)
    if let upper = range.upper {
      input.append(1)
      input.append(littleEndian: UInt32(upper.count))
      input.append(contentsOf: upper)
    } else {
      input.append(0)
    }
    digest.append(to: &input)
    hash.update(input)
    return hash.finish().leadingWord.byteSwapped
  }
}
