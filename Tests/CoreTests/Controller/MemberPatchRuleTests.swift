import StreamDiffCore
import Testing

@Suite struct MemberPatchRuleTests {
  /// The decision after some samples of a link that is idle, or full at `rate` bytes per second.
  private func pays(rtt: Duration, rate: UInt64 = 0, _ tunables: (name: String, text: String)...) throws
    -> Bool
  {
    var settings = AdaptationSettings()
    try settings.apply(tunables)
    var controller = TransferController(settings)
    for tick in UInt64(1)...(rate == 0 ? 1 : 20) {
      var link = LinkSample()
      (link.rtt, link.minRTT, link.bytesNotSent) = (rtt, rtt, rate)
      link.bytesSent = rate * tick / 20
      link.bytesAcknowledged = link.bytesSent
      var observation = Observation()
      (observation.time, observation.link) = (.milliseconds(50 * tick), link)
      _ = controller.receive(observation)
    }
    return controller.wantsMemberPatches
  }

  @Test("distance decides from the first sample on, and then the link's rate")
  func links() throws {
    #expect(try !pays(rtt: .microseconds(30)))
    #expect(try pays(rtt: .milliseconds(40)))
    #expect(try pays(rtt: .microseconds(200), rate: 5_000_000))
    #expect(try !pays(rtt: .milliseconds(40), rate: 100_000_000))
  }

  @Test("settings overrule the link")
  func settings() throws {
    #expect(try pays(rtt: .microseconds(30), ("rate-max", "20Mbit")))
    #expect(try pays(rtt: .microseconds(30), ("delta", "always")))
    #expect(try !pays(rtt: .milliseconds(40), ("delta", "never")))
  }
}
