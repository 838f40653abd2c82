import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("A union of key ranges")
struct KeyRangeSetTests {
  @Test("it contains what was inserted, in as few ranges as possible", arguments: 0..<20)
  func matchesModel(seed: Int) {
    var random = SeededRandom(seed: UInt64(seed))
    var set = KeyRangeSet()
    var model: Set<Int> = []
    let end = 60
    for _ in 0..<50 {
      let lower = Int.random(in: 0..<end, using: &random)
      let upper = min(end, lower + Int.random(in: 1...6, using: &random))
      let range = KeyRange(from: [UInt8(lower)], to: upper == end ? nil : [UInt8(upper)])
      let gaps = set.gaps(in: range).map { gap in Int(gap.lower[0])..<(gap.upper.map { Int($0[0]) } ?? end) }
      let absent = (lower..<upper).filter { !model.contains($0) }
      #expect(Array(gaps.joined()) == absent && gaps.allSatisfy { !$0.isEmpty })
      set.insert(range)
      model.formUnion(lower..<upper)
      #expect(set.ranges.count == model.count(where: { !model.contains($0 - 1) }))
    }
  }

  @Test("a full set grows only where it has a range")
  func limit() {
    var set = KeyRangeSet()
    for lower: UInt8 in [1, 5, 2] { set.insert(KeyRange(from: [lower], to: [lower + 1]), limit: 1) }
    #expect(set.ranges == [KeyRange(from: [1], to: [3])])
  }
}
