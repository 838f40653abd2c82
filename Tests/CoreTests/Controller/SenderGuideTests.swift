import StreamDiffCore
import Testing

@Suite struct SenderGuideTests {
  private static let bounds = AdaptationBounds(AdaptationSettings())

  private static func chunk(bytes: Int = 1000, claiming milliseconds: UInt32) -> Chunk {
    let header = ChunkHeader(
      firstOrdinal: Ordinal(1), plainLength: UInt32(bytes), plainCRC: CRC32C([]), wireCRC: CRC32C([]))
    return Chunk(
      header: header, sequence: 1, rttMilliseconds: milliseconds, isLast: false,
      payload: Array(repeating: 0, count: bytes))
  }

  private func first(
    claiming milliseconds: UInt32, ping: Duration? = nil, within bounds: AdaptationBounds = bounds
  )
    -> SenderGuide.Recommendation?
  {
    var guide = SenderGuide()
    let isDue = guide.arrived(Self.chunk(claiming: milliseconds), now: .zero)
    return isDue ? guide.recommend(within: bounds, ping: ping) : nil
  }

  @Test("the sender's estimate decides the first recommendation") func estimate() throws {
    let near = try #require(first(claiming: 1))
    let far = try #require(first(claiming: 600))
    #expect(near.level < 0 && far.level > 3 && near.chunk > far.chunk)
    #expect(first(claiming: 0) == nil)
  }

  @Test("the server's own sample replaces the estimate") func ownSample() {
    #expect(first(claiming: 600, ping: .milliseconds(1)) == first(claiming: 1))
    #expect(first(claiming: 1, ping: .milliseconds(600)) == first(claiming: 600))
  }

  @Test("no estimate leads outside the server's settings", arguments: [1, 50, 2000, UInt32.max])
  func bounded(claim: UInt32) throws {
    var settings = AdaptationSettings()
    for (name, text) in ["level-min": "2", "level-max": "4", "chunk-min": "32KiB", "chunk-max": "48KiB"] {
      try settings.set(name, to: text)
    }
    let recommended = try #require(first(claiming: claim, within: AdaptationBounds(settings)))
    #expect(2...4 ~= recommended.level && (32 << 10)...(48 << 10) ~= recommended.chunk)
    settings.codec = .none
    #expect(first(claiming: claim, within: AdaptationBounds(settings))?.level == 0)
    #expect(first(claiming: .max) == first(claiming: 2000))
  }

  @Test("the rate at which chunks arrive takes over, and appears in the status") func rate() {
    var guide = SenderGuide()
    var levels: [Int32] = []
    for tick in 0...20 {
      guard guide.arrived(Self.chunk(bytes: 10_000, claiming: 1), now: .milliseconds(tick * 50)) else {
        continue
      }
      levels += [guide.recommend(within: Self.bounds, ping: nil)?.level].compactMap(\.self)
    }
    #expect(levels.count == 3 && levels[0] < 0 && levels[2] == 9)
    #expect(guide.report?.wireRate == 200_000 && guide.report?.rtt == .milliseconds(1))
    #expect(guide.report?.reason == "no controller: recommended chunks of 16KiB and zstd 9")
  }
}
