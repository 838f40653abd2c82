import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct RememberedBaseTests {
  private static func digest(_ number: Int) -> Digest { SHA256.digest([UInt8](littleEndian: number)) }

  private static func noise(_ seed: Int, _ count: Int = 100_000) -> [UInt8] {
    var random = SplitMix64(seed: seed)
    return random.bytes(count)
  }

  private func resembles(_ new: [UInt8], _ old: [UInt8]) -> Bool {
    let piece = 60_000..<68_000
    let resemblance = Resemblance(of: piece, newSize: new.count, oldSize: old.count)
    return resemblance.holds(between: Array(new[piece]), and: Array(old[resemblance.window]))
  }

  @Test("a record survives its encoding, and a cut one is refused or has a smaller sample")
  func encoding() {
    var pieces = PieceSample(ofPieces: 3)
    for number in 0..<3 { pieces.add(Self.digest(number)) }
    let record = SourceRecord(
      root: Self.digest(9), path: [0x2f, 0xff], fileName: [0x61], bytes: 7,
      largeFiles: [SourceRecord.File(path: [0x61], size: 7)], pieces: pieces)
    let encoded = record.encode()
    #expect(SourceRecord(decoding: encoded) == record)
    let accepted = encoded.indices.filter { SourceRecord(decoding: Array(encoded[..<$0])) != nil }
    #expect(accepted == [24, 16, 8].map { encoded.count - $0 })
  }

  @Test("a bounded sample estimates how many pieces are new")
  func sample() {
    var sample = PieceSample(ofPieces: 40_000)
    #expect((0..<40_000).count { sample.add(Self.digest($0)) } <= 4096)
    let new = (10_000..<50_000).count { sample.add(Self.digest($0)) }
    #expect(abs(Double(new) * sample.weight - 10_000) < 1500)
  }

  @Test("sparse edits, fine-tunes and moved content resemble the old file")
  func edits() {
    let old = Self.noise(1)
    let other = Self.noise(2)
    let sparse = old.indices.map { $0 % 200 == 0 ? ~old[$0] : old[$0] }
    let fineTune = old.indices.map { $0 % 4 == 3 ? old[$0] : other[$0] }
    let inserted = old.indices.flatMap { (index: Int) -> [UInt8] in
      index.isMultiple(of: 1000) ? [old[index], 7] : [old[index]]
    }
    #expect(resembles(sparse, old))
    #expect(resembles(fineTune, old))
    #expect(resembles(other.prefix(8) + fineTune, old), "behind a longer header")
    #expect(resembles(inserted, old))
  }

  @Test("other content, common zeros and an overwritten or short file do not")
  func strangers() {
    let old = Self.noise(1)
    func padded(_ bytes: [UInt8]) -> [UInt8] { bytes.indices.map { $0 % 1024 < 700 ? 0 : bytes[$0] } }
    #expect(!resembles(Self.noise(2), old))
    #expect(!resembles(padded(Self.noise(2)), padded(old)))
    #expect(!resembles(old, old))
    #expect(!resembles(old, Array(old.prefix(10))))
    #expect(!resembles(old, []))
  }

  @Test(
    "a former source pays if a patch saves a megabyte, a fair share, and more than its scan costs",
    arguments: [
      (2e6, 2e6, 10, 2_000_000, nil), (9e5, 9e5, 1, 0, .littleResemblance),
      (9e6, 2e6, 10, 0, .littleResemblance),
      (2e6, 2e6, 10, 1 << 30, .costlyScan), (2e6, 2e6, 100_000, 0, .costlyScan),
      (3e8, 3e8, 100_000, 1 << 30, nil),
    ] as [(Double, Double, Int, UInt64, Fallback?)])
  func pays(changed: Double, patchable: Double, entries: Int, uncached: UInt64, expected: Fallback?) {
    var reason: Fallback?
    do {
      try BasePolicy.check(
        BasePolicy.Changes(bytes: changed, patchable: patchable), entries: entries, uncachedBytes: uncached)
    } catch {
      reason = error
    }
    #expect(reason == expected)
  }

  @Test("a file counts as resent if over half of it, and a megabyte, has travelled")
  func resent() {
    #expect(BasePolicy.hasResent(fileOf: 4_000_000, changed: 4_000_000, reused: 1_000_000))
    #expect(!BasePolicy.hasResent(fileOf: 4_000_000, changed: 4_000_000, reused: 9_000_000))
    #expect(!BasePolicy.hasResent(fileOf: 4_000_000, changed: 1_500_000, reused: 0))
    #expect(!BasePolicy.hasResent(fileOf: 900_000, changed: 1_800_000, reused: 0))
  }
}
