import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct FastCDCTests {
  private func noise(_ count: Int, seed: Int) -> [UInt8] {
    var random = SplitMix64(seed: seed)
    var output: [UInt8] = []
    output.reserveCapacity(count + 8)
    while output.count < count {
      let word = random.next()
      for shift in 0..<8 { output.append(UInt8(truncatingIfNeeded: word >> (8 * UInt64(shift)))) }
    }
    return Array(output[..<count])
  }

  /// Lengths of all pieces.
  private func pieces(_ bytes: [UInt8], lookAhead: Int = .max) -> [Int] {
    var output: [Int] = []
    var start = 0
    while start < bytes.count {
      let end = lookAhead < bytes.count - start ? start + lookAhead : bytes.count
      let length = FastCDC.cut(bytes.span.extracting(start..<end).bytes)
      output.append(length)
      start += length
    }
    return output
  }

  @Test("golden vector: 128 KiB of SplitMix64 from seed 1, eight little-endian bytes a word")
  func golden() {
    // Computed from the definition by another program, in Python.
    let expected = [
      12615, 10238, 12116, 3313, 7115, 14845, 9032, 9468, 10301, 8384, 10453, 8584, 12537, 2071,
    ]
    #expect(pieces(noise(1 << 17, seed: 1)) == expected)
  }

  private static let gear = (0...255).map { (index: UInt8) in
    SHA256.digest(Array("StreamDiff gear ".utf8) + [index]).bytes.prefix(8).reduce(UInt64(0)) {
      $0 << 8 | UInt64($1)
    }
  }

  /// The definition, one byte at a time.
  private func referenceCut(_ bytes: ArraySlice<UInt8>) -> Int {
    let gear = Self.gear
    var (hash, length) = (UInt64(0), 0)
    for byte in bytes.prefix(32 << 10) {
      (hash, length) = (hash << 1 &+ gear[Int(byte)], length + 1)
      if length > 2 << 10, hash < (length <= 8 << 10 ? 1 << 49 : 1 << 53) { break }
    }
    return length
  }

  @Test("cuts follow the definition for any content and length", arguments: 0..<4)
  func definition(seed: Int) {
    var random = SplitMix64(seed: seed)
    // Fewer different bytes repeat more, and give longer pieces.
    let bytes = noise(1 << 17, seed: seed).map { $0 & [0xff, 0x0f, 0x03, 0x01][seed] }
    for _ in 0..<100 {
      let part = bytes.dropFirst(.random(in: 0..<90_000, using: &random)).prefix(
        .random(in: 0...34_000, using: &random))
      #expect(part.withUnsafeBytes { FastCDC.cut($0.bytes) } == referenceCut(part))
    }
  }

  @Test("the first of several cuts wins, wherever they lie")
  func planted() throws {
    let source = noise(1 << 17, seed: 1)
    // The golden vector has a cut there below the average length. The hash depends on these 64 bytes alone.
    let mark = source[..<(12615 + 10238 + 12116 + 3313)].suffix(64)
    let empty = [UInt8](repeating: 0, count: FastCDC.maximum)
    try #require(referenceCut(empty[...]) == FastCDC.maximum)
    var random = SplitMix64(seed: 1)
    let edges = [2048, 5120, 8192, 8704, 9216, FastCDC.maximum - 10].flatMap { $0 - 9...$0 + 9 }
    for first in edges + (0..<300).map({ _ in .random(in: 2000..<11_000, using: &random) }) {
      var bytes = empty
      for end in [first + .random(in: 64...4000, using: &random), first] where end <= bytes.count {
        bytes[end - 64..<end] = mark
      }
      for part in [bytes[...], bytes.prefix(first + .random(in: -1...3000, using: &random))] {
        #expect(part.withUnsafeBytes { FastCDC.cut($0.bytes) } == referenceCut(part), "planted at \(first)")
      }
      if first > FastCDC.minimum { #expect(referenceCut(bytes[...]) <= first) }
    }
  }

  @Test("content up to the minimum is one piece, and no piece exceeds the maximum")
  func bounds() {
    for count in [0, 1, FastCDC.minimum - 1, FastCDC.minimum] {
      #expect(FastCDC.cut([UInt8](repeating: 1, count: count).span.bytes) == count)
    }
    #expect(pieces([UInt8](repeating: 0, count: 1 << 20)).allSatisfy { $0 <= FastCDC.maximum })
    let lengths = pieces(noise(8 << 20, seed: 2)).dropLast()
    #expect(lengths.allSatisfy { $0 > FastCDC.minimum && $0 <= FastCDC.maximum })
    let mean = lengths.reduce(0, +) / lengths.count
    #expect((FastCDC.average * 3 / 4)...(FastCDC.average * 3 / 2) ~= mean)
  }

  @Test("a cut needs no more look-ahead than the maximum")
  func lookAhead() {
    let bytes = noise(2 << 20, seed: 3)
    #expect(pieces(bytes, lookAhead: FastCDC.maximum) == pieces(bytes))
  }

  @Test("an insertion moves only the cuts nearby", arguments: 0..<testSize(10, sample: 3))
  func insertion(seed: Int) {
    let bytes = noise(4 << 20, seed: seed)
    var random = SplitMix64(seed: seed)
    var changed = bytes
    let index = Int.random(in: 0..<bytes.count, using: &random)
    changed.insert(contentsOf: random.bytes(Int.random(in: 1...300, using: &random)), at: index)
    func contents(_ bytes: [UInt8]) -> Set<Digest> {
      var start = 0
      var output: Set<Digest> = []
      for length in pieces(bytes) {
        output.insert(SHA256.digest(Array(bytes[start..<start + length])))
        start += length
      }
      return output
    }
    #expect(contents(changed).subtracting(contents(bytes)).count <= 8)
  }
}
