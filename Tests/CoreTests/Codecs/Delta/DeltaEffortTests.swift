import StreamDiffCore
import Testing

@Suite struct DeltaEffortTests {
  private func effort(rtt: Duration, rate: UInt64 = 0, _ tunables: (name: String, text: String)...) throws
    -> DeltaEffort
  {
    try controller(rtt: rtt, rate: rate, tunables).deltaEffort
  }

  /// The controller after a second on a link that is idle, or full at `rate` bytes per second.
  private func controller(rtt: Duration, rate: UInt64 = 0, _ tunables: [(name: String, text: String)] = [])
    throws
    -> TransferController
  {
    var settings = AdaptationSettings()
    try settings.apply(tunables)
    var controller = TransferController(settings)
    for tick in UInt64(1)...20 {
      var link = LinkSample()
      link.rtt = rtt
      link.minRTT = rtt
      link.bytesSent = rate * tick / 20
      link.bytesAcknowledged = link.bytesSent
      link.bytesNotSent = rate
      var observation = Observation()
      observation.time = .milliseconds(50 * tick)
      observation.link = link
      _ = controller.receive(observation)
    }
    return controller
  }

  @Test("distance decides until the link's rate is known")
  func links() throws {
    #expect(try effort(rtt: .microseconds(30)) == .renames)
    #expect(try effort(rtt: .milliseconds(40)) == .whileMatching)
    #expect(try effort(rtt: .microseconds(200), rate: 12_000_000) == .whileMatching)
    #expect(try effort(rtt: .milliseconds(40), rate: 1_000_000_000) == .renames)
  }

  @Test("a push packs literals on a slow link, and signs twice if that is worth a round trip")
  func refinement() throws {
    let slow = try controller(rtt: .milliseconds(40), rate: 2_500_000)
    #expect(slow.deltaRefinement(changedBytes: 1 << 20) == DeltaRefinement(packingLevel: 3))
    #expect(
      slow.deltaRefinement(changedBytes: 40 << 20) == DeltaRefinement(packingLevel: 3, usesTwoSizes: true))
    #expect(
      try controller(rtt: .milliseconds(40), rate: 200_000).deltaRefinement(changedBytes: 0).packingLevel == 9
    )
    let fast = try controller(rtt: .milliseconds(40), rate: 50_000_000)
    #expect(fast.deltaRefinement(changedBytes: 1 << 30) == DeltaRefinement())
    let plain = try controller(rtt: .milliseconds(40), [("codec", "none")])
    #expect(plain.deltaRefinement(changedBytes: 0).packingLevel == nil)
  }

  @Test(
    "at 100 Mbit/s, and on a distant link that was never full, deltas are packed and never pause",
    arguments: [0, 12_500_000])
  func savingBytes(rate: UInt64) throws {
    let slow = try controller(rtt: .milliseconds(20), rate: rate)
    #expect(slow.leastDeltaShare == 0)
    #expect(slow.deltaRefinement(changedBytes: 40 << 20).packingLevel == 3)
    #expect(try controller(rtt: .milliseconds(20), rate: 25_000_000).leastDeltaShare >= 0.5)
  }

  @Test(
    "a link that has proved fast gets one block size and quick packing, unless a setting asks for few bytes")
  func quickPacking() throws {
    func refinement(_ rate: UInt64, _ tunables: (name: String, text: String)...) throws -> DeltaRefinement {
      try controller(rtt: .milliseconds(20), rate: rate, tunables).deltaRefinement(changedBytes: 40 << 20)
    }
    let thorough = DeltaRefinement(packingLevel: 3, usesTwoSizes: true)
    #expect(try refinement(12_500_000) == DeltaRefinement(packingLevel: 3, packingEffort: .quick))
    #expect(try refinement(0) == thorough)
    #expect(try refinement(12_500_000, ("delta", "always")) == thorough)
    #expect(try refinement(12_500_000, ("rate-max", "20Mbit")) == thorough)
  }

  @Test("settings overrule the link")
  func settings() throws {
    #expect(try effort(rtt: .microseconds(30), ("rate-max", "20Mbit")) == .whileMatching)
    #expect(try effort(rtt: .microseconds(30), ("delta", "always")) == .full)
    #expect(try effort(rtt: .milliseconds(40), ("delta", "never")) == .off)
  }
}
