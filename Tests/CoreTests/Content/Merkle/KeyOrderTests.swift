import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct KeyOrderTests {
  @Test("keys compare bytewise, and a prefix comes first", arguments: 0..<20)
  func order(seed: Int) {
    var random = SplitMix64(seed: seed)
    // Two values of bytes make keys with common prefixes, prefixes of others, and equal keys.
    let keys = (0..<40).map { _ in
      (0..<Int.random(in: 0...seed, using: &random)).map { _ in UInt8.random(in: 0x7f...0x80, using: &random)
      }
    }
    for left in keys {
      for right in keys {
        let order = left.withUnsafeBytes { left in right.withUnsafeBytes { KeyOrder.compare(left, $0) } }
        #expect((order < 0) == left.lexicographicallyPrecedes(right))
        #expect((order == 0) == (left == right))
        #expect(KeyOrder.precedes(left, right) == (order < 0))
      }
    }
  }

  @Test("a range includes its lower bound, and not its upper one")
  func range() {
    let range = KeyRange(from: [1], to: [2])
    let keys: [[UInt8]] = [[], [1], [1, 255], [2], [3]]
    #expect(keys.map { range.contains($0) } == [false, true, true, false, false])
    #expect(!range.isEmpty && KeyRange(from: [2], to: [2]).isEmpty && !KeyRange.all.isEmpty)
  }
}
