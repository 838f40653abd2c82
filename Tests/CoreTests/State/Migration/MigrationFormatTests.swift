import StreamDiffCore
import Testing

/// These bytes are in users' data directories and stores. Add cases for new formats, and never change one.
@Suite("Migration: stored records keep their meaning")
struct MigrationFormatTests {
  private static func bytes(_ hex: String) -> [UInt8] {
    let digits = hex.compactMap(\.hexDigitValue)
    return stride(from: 0, to: digits.count, by: 2).map { UInt8(digits[$0] << 4 | digits[$0 + 1]) }
  }

  @Test func proof() throws {
    let recorded = Self.bytes(
      """
      01000102030405060708090a0b0c0d0e0f0200280000000000000029000000000000000700000000000000
      01020159f647560900000000000000050000000106000000000000000300000000000000
      """)
    let proof = try #require(StoreProof(decoding: recorded))
    #expect(proof.epoch == LogIndex(40) && proof.mark == StoreMark(token: 41, count: 7))
    #expect(proof.allowsFailover && proof.needsComparison && proof.breach == .evicted)
    #expect(proof.unmarkedDeletions == 9)
    #expect(proof.servers == [.init(id: 5, policy: .volatile, evictedKeys: 6, reconfigurations: 3)])
    for (incarnation, isNew) in [("run", false), ("another run", true)] {
      let seen = StoreObservation(
        marks: [], isAdvanced: true, incarnation: incarnation, servers: proof.servers)
      #expect(proof.mayHideEvictions(seen) == isNew)
    }
  }

  @Test func mark() {
    let recorded = Array("0000000000000000004100000000000000000007".utf8)
    #expect(StoreMark(text: recorded) == StoreMark(token: 41, count: 7))
  }

  @Test func heldSnapshots() {
    let held = DeletionSnapshots(
      decoding: Self.bytes("1e00000000000000e80300000000000034000000000000009001000000000000")
    ).held
    #expect(held.map(\.index) == [LogIndex(30), LogIndex(52)])
    #expect(held.map(\.entries) == [1000, 400])
  }

  @Test func fingerprint() throws {
    var recorded = [UInt8](repeating: 0, count: 256 * 8)
    recorded.replaceSubrange(109 * 8..<110 * 8, with: Self.bytes("0807060504030201"))
    var expected = StoreFingerprint()
    let digest = try #require(Digest(hex: String(repeating: "0102030405060708", count: 4)))
    expected.replace(nil, with: digest, for: Array("key".utf8))
    #expect(StoreFingerprint(decoding: recorded) == expected)
  }
}
