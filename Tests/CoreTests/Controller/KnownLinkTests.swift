import StreamDiffCore
import Testing

/// What the rate of a link, measured or remembered, makes of patches and deltas.
@Suite struct KnownLinkTests {
  private struct Session {
    var controller: TransferController
    private let rtt: Duration
    private var (ticks, sent) = (0, UInt64(0))

    init(
      rtt: Duration = .milliseconds(20), known: Double? = nil, _ tunables: [(name: String, text: String)] = []
    ) throws {
      var settings = AdaptationSettings()
      try settings.apply(tunables)
      (controller, self.rtt) = (TransferController(settings), rtt)
      if let known { controller.assume(KnownLink(rate: known, roundTrip: .milliseconds(20))) }
    }

    /// Sends for a second, with chunks that compress to a third.
    func sending(
      _ rate: Int, isFull: Bool = false, burst: UInt64 = 0, beyond: Duration = .zero,
      queueing: Duration = .zero
    ) -> Session {
      var next = self
      for _ in 0..<20 {
        (next.ticks, next.sent) = (next.ticks + 1, next.sent + UInt64(rate / 20))
        var link = LinkSample()
        (link.rtt, link.minRTT, link.bytesSent, link.bytesAcknowledged) = (rtt, rtt, next.sent, next.sent)
        link.bytesNotSent = isFull ? 1 << 20 : 0
        link.deliveryRate = burst
        link.rtt += queueing
        var observation = Observation()
        (observation.time, observation.link, observation.pingRTT) = (
          .milliseconds(50 * next.ticks), link, link.rtt + beyond
        )
        (observation.payloadBytes, observation.plainBytes) = (rate / 20, rate / 20 * 3)
        _ = next.controller.receive(observation)
      }
      return next
    }

    var idle: TransferController { sending(0).controller }
  }

  @Test("a patch is quick on a link that is near, or has been fast") func patches() throws {
    #expect(try Session(rtt: .microseconds(50)).idle.patchEffort == .quick)
    #expect(try Session(known: 25e6).idle.patchEffort == .quick)
    #expect(try Session().sending(10_000_000).idle.patchEffort == .quick)
    #expect(try Session().idle.patchEffort == .thorough)
    #expect(try Session(known: 2.5e6).idle.patchEffort == .thorough)
    #expect(try Session(rtt: .microseconds(50)).controller.patchEffort == .thorough)
  }

  @Test("one fast burst shows an unknown link to be fast, unless it is small or may have ended at a proxy")
  func bursts() throws {
    #expect(try Session().sending(100_000, burst: 20_000_000).controller.patchEffort == .quick)
    #expect(try Session().sending(100_000, burst: 2_500_000).controller.patchEffort == .thorough)
    #expect(
      try Session(rtt: .milliseconds(1)).sending(100_000, burst: 20_000_000).controller.patchEffort
        == .thorough)
    let proxied = try Session().sending(100_000, burst: 20_000_000, beyond: .milliseconds(60))
    #expect(proxied.controller.patchEffort == .thorough)
  }

  @Test("a burst in slow start counts twice if it has met no queue") func slowStart() throws {
    #expect(try Session().sending(100_000, burst: 4_000_000).controller.patchEffort == .quick)
    let queued = try Session().sending(100_000, burst: 4_000_000, queueing: .milliseconds(8))
    #expect(queued.controller.patchEffort == .thorough)
    // The kernel repeats the last rate after the queue has drained.
    #expect(queued.sending(0, burst: 4_000_000).controller.patchEffort == .thorough)
  }

  @Test("settings that ask for few bytes overrule a fast link") func settings() throws {
    #expect(try Session(known: 25e6, [("delta", "always")]).idle.patchEffort == .thorough)
    #expect(try Session(known: 25e6, [("rate-max", "20Mbit")]).idle.patchEffort == .thorough)
    #expect(try Session(known: 25e6, [("rate-max", "100Mbit")]).idle.patchEffort == .thorough)
    #expect(try Session(known: 25e6, [("level-min", "9")]).idle.patchEffort == .thorough)
    #expect(try Session(known: 25e6, [("policy", "fixed"), ("level", "9")]).idle.patchEffort == .thorough)
    #expect(try Session(known: 25e6, [("level-max", "1")]).idle.patchEffort == .quick)
  }

  @Test("a remembered rate does not count at another distance, or once the link is full") func staleness()
    throws
  {
    #expect(try Session(rtt: .milliseconds(80), known: 25e6).idle.leastLinkRate == nil)
    let slowed = try Session(known: 100e6).sending(2_500_000, isFull: true).controller
    #expect(slowed.patchEffort == .thorough && slowed.deltaEffort == .whileMatching)
    #expect(KnownLink(AdaptationReport(of: slowed))?.isSlow == true)
  }

  @Test("a session that sends little passes the remembered rate on, and invents none") func reports() throws {
    #expect(
      try KnownLink(AdaptationReport(of: Session(known: 25e6).sending(100_000).controller))?.rate == 25e6)
    #expect(try KnownLink(AdaptationReport(of: Session().sending(100_000).controller)) == nil)
  }

  @Test("the faster the link, the more of a batch must match") func deltas() throws {
    #expect(try Session().sending(2_500_000, isFull: true).controller.leastDeltaShare < 0.15)
    #expect(try Session(known: 25e6).sending(1_000_000).controller.leastDeltaShare == 0.5)
    #expect(try Session(known: 50e6).sending(1_000_000).controller.leastDeltaShare > 0.9)
    #expect(try Session(known: 110e6).idle.deltaEffort == .renames)
    #expect(try Session(known: 110e6, [("delta", "always")]).idle.deltaEffort == .full)
  }
}
