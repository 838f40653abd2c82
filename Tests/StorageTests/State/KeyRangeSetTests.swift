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
      #expect(set.contains(range) == model.isSuperset(of: lower..<upper))
      set.insert(range)
      model.formUnion(lower..<upper)
      #expect(set.ranges.count == model.count(where: { !model.contains($0 - 1) }))
    }
  }
}
