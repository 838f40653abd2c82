extension RandomAccessCollection where Index == Int {
  /// The indices in the order of the elements' digests. Equal digests keep their order.
  ///
  /// Digests are spread evenly, so their first bits nearly sort them. Chosen digests cost no more than an ordinary sort.
  package func indicesSorted(by digest: (Element) -> Digest) -> [Int] {
    guard count >= 256 else { return indices.sorted { digest(self[$0]) < digest(self[$1]) } }
    let bits = Swift.min(20, Int.bitWidth - count.leadingZeroBitCount - 2)
    func bucket(_ index: Int) -> Int { Int(digest(self[index]).leadingWord >> UInt64(64 - bits)) }
    var starts = [Int](repeating: 0, count: 1 << bits + 1)
    for index in indices { starts[bucket(index)] += 1 }
    for number in starts.indices.dropFirst() { starts[number] += starts[number - 1] }
    var order = [Int](repeating: 0, count: count)
    for index in indices.reversed() {
      starts[bucket(index)] -= 1
      order[starts[bucket(index)]] = index
    }
    for (start, end) in zip(starts, starts.dropFirst()) where end - start > 1 {
      order[start..<end].sort { digest(self[$0]) < digest(self[$1]) }
    }
    return order
  }
}
