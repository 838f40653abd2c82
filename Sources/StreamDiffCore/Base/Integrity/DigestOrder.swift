extension Digest {
  /// Buckets of up to this size are sorted by insertion, because sorting a slice allocates.
  private static let insertedDigests = 16

  /// The indices of the digests in ascending order of the digests. Equal ones keep their order.
  ///
  /// Digests are spread evenly, so their first bits nearly sort them. Chosen digests cost no more than an ordinary sort.
  package static func order(of digests: [Digest]) -> [Int] {
    guard digests.count >= 64 else { return digests.indices.sorted { digests[$0] < digests[$1] } }
    let bits = min(20, Int.bitWidth - digests.count.leadingZeroBitCount - 2)
    func bucket(_ index: Int) -> Int { Int(digests[index].leadingWord >> UInt64(64 - bits)) }
    var starts = [Int](repeating: 0, count: 1 << bits + 1)
    for index in digests.indices { starts[bucket(index)] += 1 }
    for number in starts.indices.dropFirst() { starts[number] += starts[number - 1] }
    var order = [Int](repeating: 0, count: digests.count)
    for index in digests.indices.reversed() {
      starts[bucket(index)] -= 1
      order[starts[bucket(index)]] = index
    }
    for (start, end) in zip(starts, starts.dropFirst()) where end - start > 1 {
      guard end - start <= insertedDigests else {
        order[start..<end].sort { digests[$0] < digests[$1] }
        continue
      }
      for next in start + 1..<end {
        var place = next
        while place > start, digests[order[place]] < digests[order[place - 1]] {
          order.swapAt(place, place - 1)
          place -= 1
        }
      }
    }
    return order
  }
}
