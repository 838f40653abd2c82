import StreamDiffCore
import Testing

@Suite struct DigestOrderTests {
  @Test("indices come as a stable sort gives them", arguments: [0, 1, 63, 64, 5000], [0, 3, 31])
  func order(count: Int, sharedBytes: Int) {
    var random = SplitMix64(seed: UInt64(count))
    let digests = (0..<count).map { _ in
      let bytes = SHA256.digest([UInt8](littleEndian: random.next() % UInt64(count))).bytes
      let chosen = [UInt8](repeating: 0xff, count: sharedBytes) + bytes.dropFirst(sharedBytes)
      return Digest(copying: chosen.span.bytes)
    }
    #expect(Digest.order(of: digests) == digests.indices.sorted { digests[$0] < digests[$1] })
  }
}
