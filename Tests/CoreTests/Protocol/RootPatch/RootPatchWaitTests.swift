import StreamDiffCore
import Testing

@Suite struct RootPatchWaitTests {
  /// An encoding of 4,000 MB after ten seconds. Compression alone would halve the content.
  private func waits(rate: Double, percent: Int = 1, share: Double = 1, for receiver: RootPatchWait.Receiver)
    -> Bool
  {
    var wait = RootPatchWait()
    for second in 0...10 {
      let content = Int((1 + Double(second) * rate) * 1e6)
      let progress = RootPatchProgress(
        content: content, output: content / 200 * percent, unaided: content / 2)
      wait.record(progress, of: 4_000_000_000, share: share, now: .seconds(second))
    }
    return wait.isWorthwhile(for: receiver, now: .seconds(10))
  }

  @Test(
    "a receiver waits while the rest of the encoding is quicker than a comparison on its link",
    arguments: [
      // The encoder's and the link's MB/s, and the patch's share of the compressed content in percent.
      (100.0, 25.0, 1, true), (5, 25, 1, false), (5, 1, 1, true), (5, 1, 95, false), (150, 1000, 95, true),
      // At 100 Mbit/s the saved bytes are worth a longer wait, but not any.
      (10, 12.5, 1, true), (2, 12.5, 1, false),
    ])
  func link(rate: Double, linkRate: Double, percent: Int, expected: Bool) {
    var receiver = RootPatchWait.Receiver()
    receiver.linkRate = linkRate * 1e6
    #expect(waits(rate: rate, percent: percent, for: receiver) == expected)
  }

  @Test("a loaded server would compare as slowly as it encodes") func load() {
    #expect(!waits(rate: 5, for: .init()))
    #expect(waits(rate: 5, share: 0.05, for: .init()))
  }

  @Test("with --delta always a receiver waits while the patch saves half") func fewestBytes() {
    var settings = AdaptationSettings()
    settings.delta = .always
    #expect(waits(rate: 0.1, percent: 49, for: .init(settings)))
    #expect(!waits(rate: 0.1, percent: 60, for: .init(settings)))
  }

  @Test("a follower waits for any encoder, until the patch can no longer save half") func follower() {
    let follower = RootPatchWait.Receiver(AdaptationSettings(), follows: true)
    #expect(!waits(rate: 0.1, for: .init()) && waits(rate: 0.1, for: follower))
    // The first files may be new ones.
    #expect(waits(rate: 0.1, percent: 100, for: follower))
    #expect(RootPatchWait.isWorthQueueing(for: follower, targetBytes: 1000, waited: .seconds(600)))
    var wait = RootPatchWait()
    for (second, bytes) in [(0, 1), (1000, 600)] {
      wait.record(
        RootPatchProgress(content: bytes, output: bytes, unaided: bytes), of: 1000, now: .seconds(second))
    }
    #expect(!wait.isWorthwhile(for: follower, now: .seconds(1000)))
  }

  @Test("a limit on the rate counts as the link's speed") func rateLimit() {
    var settings = AdaptationSettings()
    settings.rateMax = ByteRate(bytesPerSecond: 1_000_000)
    #expect(waits(rate: 5, for: .init(settings)))
  }

  @Test("a receiver queues for about as long as a comparison could take") func queueing() {
    func queues(_ bytes: Int, _ seconds: Int) -> Bool {
      RootPatchWait.isWorthQueueing(for: .init(), targetBytes: bytes, waited: .seconds(seconds))
    }
    #expect(queues(1000, 4) && !queues(1000, 6) && queues(1 << 30, 40) && !queues(1 << 30, 60))
  }

  @Test("a follower leaves a long queue only on a fast link") func queueingFollower() {
    func queues(rate: Double, seconds: Int) -> Bool {
      var follower = RootPatchWait.Receiver(AdaptationSettings(), follows: true)
      follower.linkRate = rate
      return RootPatchWait.isWorthQueueing(
        for: follower, targetBytes: 6_000_000, waited: .seconds(seconds), measuresLink: true)
    }
    #expect(queues(rate: 25e6, seconds: 30))
    #expect(!queues(rate: 25e6, seconds: 31))
    #expect(queues(rate: 12e6, seconds: 3600))
  }

  @Test("an encoding waits only for its own keyspace and kind") func lanes() {
    func lane(_ keyspace: Int, partial: Bool = false) -> EncodingLane {
      EncodingLane(keyspace: UInt32(keyspace), isPartial: partial)
    }
    #expect(lane(2).mayStart(isAwaited: true, beside: [lane(1)]))
    #expect(!lane(1).mayStart(isAwaited: true, beside: [lane(1)]))
    #expect(!lane(2).mayStart(isAwaited: false, beside: [lane(1)]))
    let partial = (1...4).map { lane($0, partial: true) }
    #expect(lane(1).mayStart(isAwaited: true, beside: partial))
    #expect(!lane(5, partial: true).mayStart(isAwaited: true, beside: partial))
  }
}
