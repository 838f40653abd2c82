import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct DenseCodecTests {
  private static func noise(_ count: Int, seed: UInt64) -> [UInt8] {
    var random = SplitMix64(seed: seed)
    var bytes: [UInt8] = []
    while bytes.count < count { bytes.append(littleEndian: random.next()) }
    return bytes.dropLast(bytes.count - count)
  }

  /// Adds or subtracts one at a random place in each stretch of this size.
  private static func edited(_ bytes: [UInt8], every step: Int) -> [UInt8] {
    var (random, bytes) = (SplitMix64(seed: 9), bytes)
    for start in stride(from: 0, through: bytes.count - step, by: step) {
      bytes[start + Int(random.next() % UInt64(step))] &+= random.next() & 1 == 0 ? 1 : 255
    }
    return bytes
  }

  private func roundTrip(_ plain: [UInt8], _ prefix: [UInt8]) throws -> DenseCodec.Frame {
    let frame = try DenseCodec.compress(plain, prefix: prefix, level: 3, mayHaveNumbers: false)
    let isEqual = try DenseCodec.decompress(frame.bytes, prefix: prefix, plainBytes: plain.count) == plain
    #expect(isEqual && DenseCodec.kind(of: frame.bytes) == frame.kind)
    return frame
  }

  @Test(
    "dense edits cost about two bytes each, also behind a header of another length",
    arguments: [(0, 0), (100, 333), (70_001, 8), (8, 70_001)])
  func shifted(oldHeader: Int, newHeader: Int) throws {
    let weights = Self.noise(400_003, seed: 1)
    let old = [UInt8](repeating: 2, count: oldHeader) + weights
    let new = [UInt8](repeating: 3, count: newHeader) + Self.edited(weights, every: 200)
    let frame = try roundTrip(new, old)
    #expect(frame.kind == .dense && frame.bytes.count < 2000 * 2 + 1500)
  }

  @Test("numbers of which every low byte has changed are aligned") func lowBytes() throws {
    let old = Self.noise(200_000, seed: 1)
    let steps = Self.noise(old.count, seed: 2)
    let new = old.indices.map { $0 % 4 == 0 ? old[$0] &+ 1 &+ steps[$0] % 4 : old[$0] }
    let frame = try roundTrip(new, Self.noise(5001, seed: 3) + old)
    #expect(frame.kind == .dense && frame.bytes.count < old.count / 10)
  }

  @Test("unrelated bytes, insertions and a few edits get a zstd frame") func ordinary() throws {
    let old = Self.noise(200_000, seed: 1)
    let inserted = stride(from: 0, to: old.count, by: 2000).flatMap { old[$0..<$0 + 2000] + [1, 2, 3] }
    for new in [Self.noise(200_000, seed: 2), inserted, Self.edited(old, every: 5000), old, [1]] {
      #expect(try roundTrip(new, old).kind == .zstd)
    }
  }

  @Test("a frame decodes without the parts of the prefix that it has dropped") func narrowed() throws {
    let parts = (0..<10).map { Self.noise(20_480, seed: $0) }
    let new = Self.edited(parts[7] + parts[2] + parts[3], every: 50)
    var frame = try roundTrip(new, parts.flatMap(\.self))
    let isUsed = frame.dropUnusedParts(ofPrefix: parts.map(\.count))
    #expect(parts.indices.filter { isUsed[$0] } == [2, 3, 7])
    let decoded = try DenseCodec.decompress(
      frame.bytes, prefix: parts[2] + parts[3] + parts[7], plainBytes: new.count)
    let isEqual = decoded == new
    #expect(isEqual)
  }

  @Test("a truncated frame, a short prefix or a wrong size is refused, and damage never changes the size")
  func damage() throws {
    let old = Self.noise(8192, seed: 1)
    let new = Self.edited(old, every: 16)
    let frame = try roundTrip(new, old).bytes
    try #require(DenseCodec.kind(of: frame) == .dense)
    func decode(_ frame: [UInt8], _ prefix: [UInt8], _ size: Int) -> Int? {
      try? DenseCodec.decompress(frame, prefix: prefix, plainBytes: size).count
    }
    #expect(decode(frame, old.dropLast(), new.count) == nil)
    #expect(decode(frame, old, new.count - 1) == nil && decode(frame, old, new.count + 1) == nil)
    for offset in frame.indices {
      var damaged = frame
      damaged[offset] ^= 0x81
      #expect(decode(damaged, old, new.count) ?? new.count == new.count)
      #expect(decode(Array(frame[..<offset]), old, new.count) == nil)
    }
  }
}
