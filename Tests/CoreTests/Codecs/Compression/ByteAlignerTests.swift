import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct ByteAlignerTests {
  private static func noise(_ count: Int, _ random: inout SplitMix64) -> [UInt8] {
    (0..<count).map { _ in UInt8(truncatingIfNeeded: random.next()) }
  }

  /// Functions in another order, in which an address has changed about every 60 bytes.
  private static func relinked(seed: UInt64) -> (old: [UInt8], new: [UInt8], edits: Int) {
    var random = SplitMix64(seed: seed)
    let functions = (0..<60).map { _ in noise(.random(in: 500..<6000, using: &random), &random) }
    var edits = 0
    let moved = functions.shuffled(using: &random).flatMap { function in
      var function = function
      for _ in 0..<function.count / 60 { function[.random(in: function.indices, using: &random)] &+= 16 }
      edits += function.count / 60
      return function + noise(.random(in: 0..<16, using: &random), &random)
    }
    return (functions.flatMap(\.self), moved, edits)
  }

  @Test("runs ascend, stay within both inputs, and start and end with equal bytes") func invariants() {
    var random = SplitMix64(seed: 1)
    var found = 0
    for _ in 0..<300 {
      let alphabet = [1, 2, 4, 255].randomElement(using: &random)!
      let size = Int.random(in: 0..<(Bool.random(using: &random) ? 60 : 3000), using: &random)
      let old = Self.noise(size, &random).map { $0 % UInt8(alphabet) }
      let new = (0..<Int.random(in: 0..<8, using: &random)).flatMap { _ in
        let copied = old.dropFirst(.random(in: 0...size, using: &random)).prefix(
          .random(in: 0..<600, using: &random))
        return copied + Self.noise(.random(in: 0..<5, using: &random), &random)
      }
      var end = 0
      for run in ByteAligner(prefix: old).runs(in: new) {
        #expect(run.start >= end && new[run.start] == old[run.source])
        end = run.start + run.count
        #expect(new[end - 1] == old[run.source + run.count - 1])
        found += 1
      }
    }
    #expect(found > 200)
  }

  @Test("relinked code costs under two bytes for each changed address", arguments: UInt64(0)..<5)
  func relinkedCode(seed: UInt64) throws {
    let (old, new, edits) = Self.relinked(seed: seed)
    let frame = try DenseCodec.compress(new, prefix: old, level: 9)
    #expect(frame.kind == .dense && frame.bytes.count < 2 * edits)
    let isEqual = try DenseCodec.decompress(frame.bytes, prefix: old, plainBytes: new.count) == new
    #expect(isEqual)
  }

  @Test("a field that is cleared in all records is left to zstd") func clearedField() throws {
    var random = SplitMix64(seed: 1)
    let old = Self.noise(100_000, &random)
    let new = old.indices.map { $0 % 40 < 2 ? 0 : old[$0] }
    #expect(try DenseCodec.compress(new, prefix: old, level: 9).kind == .zstd)
  }

  /// In `plateau`, each seed is too short to keep, and is followed by bytes that neither raise its score nor end it.
  @Test(
    "ten times the input takes at most twelve times the comparisons",
    arguments: ["zeros", "period", "short copies", "plateau"])
  func linearTime(kind: String) {
    func comparisons(_ size: Int) -> Int {
      var random = SplitMix64(seed: 1)
      let unit = Self.noise(64, &random)
      var old = (0..<size).map { unit[$0 % 64] }
      var new = old
      switch kind {
      case "zeros":
        old = Array(repeating: 0, count: size)
        new = (0..<size).map { $0 % 80 < 30 ? 0 : 1 }
      case "period": new = (0..<size).map { unit[$0 % 63] }
      case "short copies":
        old = Self.noise(size, &random)
        new = (0..<size / 40).flatMap { _ in
          old.dropFirst(.random(in: 0..<size - 40, using: &random)).prefix(40)
        }
      default: new = (0..<size).map { $0 % 64 < 24 || 40..<48 ~= $0 % 64 ? old[$0] : ~old[$0] }
      }
      return ByteAligner(prefix: old).search(new).comparedBytes
    }
    let small = comparisons(10_000)
    #expect(small > 0 && comparisons(100_000) <= 12 * small)
  }
}
