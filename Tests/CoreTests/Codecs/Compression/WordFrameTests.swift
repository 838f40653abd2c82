import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct WordFrameTests {
  private func roundTrip(_ plain: [UInt8], _ prefix: [UInt8], mayHaveNumbers: Bool = true) throws
    -> DenseCodec.Frame
  {
    let frame = try DenseCodec.compress(plain, prefix: prefix, level: 3, mayHaveNumbers: mayHaveNumbers)
    let isEqual = try DenseCodec.decompress(frame.bytes, prefix: prefix, plainBytes: plain.count) == plain
    #expect(isEqual && DenseCodec.kind(of: frame.bytes) == frame.kind)
    return frame
  }

  @Test(
    "a fine-tune costs the bits of its differences, wherever its numbers start",
    arguments: [(2, 5), (2, 7), (4, 12), (4, 21)], [(0, 0), (1, 6), (70_003, 8), (2, 9001)])
  func fineTune(change: (width: Int, bits: Int), headers: (old: Int, new: Int)) throws {
    var numbers = GeneratedNumbers(seed: 1)
    let weights = numbers.array(bytes: 200_000, width: change.width)
    let old = [UInt8](repeating: 2, count: headers.old) + weights
    let new =
      [UInt8](repeating: 3, count: headers.new)
      + numbers.tuned(weights, width: change.width, bits: change.bits)
    let frame = try roundTrip(new, old)
    let least = weights.count / change.width * change.bits / 8
    #expect(frame.kind == .words && frame.bytes.count < least + 2000)
    let other = try roundTrip(new, old, mayHaveNumbers: false)
    #expect(other.kind != .words && other.bytes.count > frame.bytes.count)
  }

  @Test("moved arrays whose numbers start at different bytes share a frame") func phases() throws {
    var numbers = GeneratedNumbers(seed: 2)
    let parts = (0..<3).map { _ in numbers.array(bytes: 120_000, width: 4) }
    var new: [UInt8] = []
    for part in parts.reversed() { new += [7] + numbers.tuned(part, width: 4, bits: 16) }
    var frame = try roundTrip(new, numbers.array(bytes: 50_000) + parts.joined())
    #expect(frame.kind == .words && frame.bytes.count < new.count / 2 + 4000)
    let isUsed = frame.dropUnusedParts(ofPrefix: [40_000, 370_000])
    #expect(isUsed == [frame.rest.plain > 2048, true])
  }

  @Test("sparse steps, unrelated numbers and small arrays get no word frame")
  func otherChanges() throws {
    var numbers = GeneratedNumbers(seed: 3)
    let old = numbers.array(bytes: 200_000)
    #expect(try roundTrip(numbers.stepped(old), old).kind == .dense)
    #expect(try roundTrip(numbers.array(bytes: 200_000), old).kind == .zstd)
    #expect(try roundTrip(numbers.tuned(Array(old[..<20_000]), bits: 5), old).kind != .words)
  }

  @Test("any mixture of changes round-trips", arguments: 0..<UInt64(testSize(20, sample: 6)))
  func mixtures(seed: UInt64) throws {
    var numbers = GeneratedNumbers(seed: seed)
    var random = SplitMix64(seed: seed + 100)
    var (old, parts) = ([UInt8](), [[UInt8]]())
    for _ in 0..<5 {
      let width = Bool.random(using: &random) ? 2 : 4
      let array = numbers.array(bytes: .random(in: 0...60_000, using: &random), width: width)
      old += array
      switch Int.random(in: 0..<6, using: &random) {
      case 0: parts.append(numbers.stepped(array))
      case 1: parts.append(numbers.array(bytes: array.count))
      default:
        parts.append(numbers.tuned(array, width: width, bits: .random(in: 1..<8 * width, using: &random)))
      }
    }
    let new = Array(parts.shuffled(using: &random).joined())
    #expect(try roundTrip(new, old).bytes.count <= new.count + 64)
  }

  @Test("a truncated frame, a short prefix or a wrong size is refused, and damage never changes the size")
  func damage() throws {
    var numbers = GeneratedNumbers(seed: 4)
    let old = numbers.array(bytes: 33_000)
    let new = numbers.tuned(old, bits: 2)
    let frame = try roundTrip(new, old).bytes
    try #require(DenseCodec.kind(of: frame) == .words)
    func decode(_ frame: [UInt8], _ prefix: [UInt8] = old, _ size: Int = new.count) -> Int? {
      try? DenseCodec.decompress(frame, prefix: prefix, plainBytes: size).count
    }
    #expect(decode(frame, old.dropLast()) == nil)
    #expect(decode(frame, old, new.count - 1) == nil && decode(frame, old, new.count + 1) == nil)
    for offset in Array(0..<60) + Array(frame.count - 40..<frame.count) {
      var damaged = frame
      damaged[offset] ^= 0x81
      #expect(decode(damaged) ?? new.count == new.count)
      #expect(decode(Array(frame[..<offset])) == nil)
    }
  }
}
