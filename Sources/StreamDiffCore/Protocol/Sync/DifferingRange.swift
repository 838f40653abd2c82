/// A key range in which two contents differ, or may: our subtrees that overlap it, and the peer's subtrees
/// that fill it, given by their indices in one of the peer's responses.
struct DifferingRange: Sendable {
  let keys: KeyRange
  /// In key order. The first and the last may extend beyond the range.
  let own: [MerkleTree.Subtree]
  /// The request whose response has the peer's subtrees.
  let source: UInt64
  let peerIndices: Range<Int>
  let peerEntries: Int
  let peerHasLeavesOnly: Bool

  /// - Parameter counts: entries in each subtree of the response to `source`.
  init(keys: KeyRange, own: [MerkleTree.Subtree], source: UInt64, peerIndices: Range<Int>, counts: [Int]) {
    (self.keys, self.own, self.source, self.peerIndices) = (keys, own, source, peerIndices)
    peerEntries = counts[peerIndices].reduce(0, +)
    peerHasLeavesOnly = counts[peerIndices].allSatisfy { $0 <= MerkleTree.leafCapacity }
  }

  /// The most entries that we can have in the range.
  var ownEntries: Int { own.reduce(0) { $0 + $1.count } }

  /// Neither side has entries in the range.
  var isEmpty: Bool { peerIndices.isEmpty && ownEntries == 0 }
}

/// What a sender knows of the subtrees in a TREE response.
struct PeerSubtrees {
  /// The request.
  let source: UInt64
  let fingerprints: [UInt64]
  let counts: [Int]
}

extension DifferingRange {
  /// Our subtrees expand only while there are fewer: beyond that the peer has little in the range, and its
  /// keys cost less than our tree.
  private static let expansionLimit = 4096
  /// The most subtrees of ours to fingerprint in one range: each costs a hash.
  private static let fingerprintLimit = 1 << 16

  /// Narrows the range once both sides show the next levels. Subtrees with equal fingerprints have equal ranges and
  /// contents, so only the ranges between them still differ.
  /// - Parameter indices: those subtrees of `peer` that lie in this range.
  func divided(
    by peer: PeerSubtrees, indices: Range<Int>, salt: UInt64, using hasher: inout SHA256
  ) throws(SyncProtocolError) -> [DifferingRange] {
    let own =
      own.count < Self.expansionLimit
      ? own.flatMap { $0.expandedForResponse() }.filter { keys.overlaps($0.range) } : own
    let known = ownByFingerprint(matching: peer, indices, salt: salt, using: &hasher)

    var ranges: [DifferingRange] = []
    var (lower, nextPeer) = (keys.lower, indices.lowerBound)
    for index in indices {
      guard let equal = known[peer.fingerprints[index]]?.range, !KeyOrder.precedes(equal.lower, lower) else {
        continue
      }
      let between = KeyRange(from: lower, to: equal.lower)
      try Self.add(between, own, peer, nextPeer..<index, to: &ranges)
      guard let upper = equal.upper else {
        guard index + 1 == indices.upperBound else { throw .violation("a subtree lies beyond the last key") }
        return ranges
      }
      (lower, nextPeer) = (upper, index + 1)
    }
    let rest = KeyRange(from: lower, to: keys.upper)
    try Self.add(rest, own, peer, nextPeer..<indices.upperBound, to: &ranges)
    return ranges
  }

  /// Fingerprints our subtrees in the range, on every level from `own` down to the size of the peer's smallest subtree
  /// that has no match yet. A subtree that the peer shows is on a higher or lower level of our tree when one side has much
  /// that the other lacks.
  private func ownByFingerprint(
    matching peer: PeerSubtrees, _ indices: Range<Int>, salt: UInt64, using hasher: inout SHA256
  ) -> [UInt64: MerkleTree.Subtree] {
    var known: [UInt64: MerkleTree.Subtree] = [:]
    var level = own
    var unmatched = Array(indices)
    let shown = Set(peer.fingerprints[indices])
    while !level.isEmpty {
      // The peer's subtrees do not overlap, so none lies below a match.
      level = level.filter { subtree in
        guard keys.contains(subtree.range) else { return true }
        let fingerprint = subtree.fingerprint(salt: salt, using: &hasher)
        known[fingerprint] = subtree
        return !shown.contains(fingerprint)
      }
      unmatched.removeAll { known[peer.fingerprints[$0]] != nil }
      guard let smallest = unmatched.map({ peer.counts[$0] }).min(),
        known.count + 2 * level.count <= Self.fingerprintLimit
      else { break }
      level = level.flatMap { $0.isLeaf || $0.count <= smallest ? [] : $0.expanded(levels: 1) }
        .filter { $0.count >= smallest && keys.overlaps($0.range) }
    }
    return known
  }

  private static func add(
    _ keys: KeyRange, _ own: [MerkleTree.Subtree], _ peer: PeerSubtrees, _ indices: Range<Int>,
    to ranges: inout [DifferingRange]
  ) throws(SyncProtocolError) {
    guard !keys.isEmpty else {
      guard indices.isEmpty else { throw .violation("the frontier has subtrees between two neighbours") }
      return
    }
    let first = own.partitioningIndex { !$0.range.ends(before: keys.lower) }
    let overlapping = own[first...].prefix { !keys.ends(before: $0.range.lower) }
    let range = DifferingRange(
      keys: keys, own: Array(overlapping), source: peer.source, peerIndices: indices, counts: peer.counts)
    if !range.isEmpty { ranges.append(range) }
  }

  /// Divides the range at the keys where some of the peer's subtrees begin.
  /// - Parameters:
  ///   - starts: the indices of those subtrees.
  ///   - bounds: their lower bounds, as the peer sent them.
  func divided(
    at starts: [Int], bounds: [KeyDigest], counts: [Int]
  ) throws(SyncProtocolError) -> [DifferingRange] {
    var ranges: [DifferingRange] = []
    var (lower, first) = (keys.lower, peerIndices.lowerBound)
    for (start, bound) in zip(starts, bounds) {
      guard KeyOrder.precedes(lower, bound.key), keys.contains(bound.key) else {
        throw .violation("the lower bound of a subtree lies outside its range")
      }
      ranges.append(narrowed(to: KeyRange(from: lower, to: bound.key), first..<start, counts))
      (lower, first) = (bound.key, start)
    }
    let rest = KeyRange(from: lower, to: keys.upper)
    return ranges + [narrowed(to: rest, first..<peerIndices.upperBound, counts)]
  }

  private func narrowed(to keys: KeyRange, _ indices: Range<Int>, _ counts: [Int]) -> DifferingRange {
    DifferingRange(
      keys: keys, own: own.filter { keys.overlaps($0.range) }, source: source, peerIndices: indices,
      counts: counts)
  }
}
