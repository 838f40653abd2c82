import StreamDiffCore
import Testing

@Suite struct StartupRuleTests {
  /// - Returns: the positions of the phases in which the controller restarts BBR.
  private func restarts(
    _ phases: [BBRPhase?] = [.startup, .steady], distance: Int = 600, queueInStartup: Int = 15,
    lossPercent: UInt64 = 1
  ) -> [Int] {
    var controller = ConnectionController()
    var sample = SocketSample()
    sample.link.minRTT = .milliseconds(distance)
    return phases.indices.filter { position in
      sample.bbrPhase = phases[position]
      sample.link.rtt = sample.link.minRTT
      if sample.bbrPhase == .startup { sample.link.rtt += .milliseconds(queueInStartup) }
      sample.link.bytesSent += 100_000
      sample.link.bytesRetransmitted += 1000 * lossPercent
      return controller.receive(sample, isBBRRefused: false, now: .seconds(position)).restartsBBR
    }
  }

  @Test("a startup that random loss has ended is repeated, at most three times") func endedByLoss() {
    #expect(restarts([nil, .startup, .probingRoundTrip, .startup, .steady, .steady]) == [4])
    let phases: [BBRPhase?] = (0..<12).map { $0.isMultiple(of: 2) ? .startup : .steady }
    #expect(restarts(phases) == [1, 3, 5])
  }

  @Test("a full, short or lossless link keeps its estimate") func kept() {
    #expect(restarts() == [1])
    #expect(restarts(queueInStartup: 100).isEmpty)
    #expect(restarts(lossPercent: 20).isEmpty)
    #expect(restarts(lossPercent: 0).isEmpty)
    #expect(restarts(distance: 40, queueInStartup: 0).isEmpty)
    #expect(restarts([.startup, nil, nil]).isEmpty)
  }

  @Test("the kernel's gains tell the phase") func phases() {
    #expect(BBRPhase(pacingGain: 739, windowGain: 739) == .startup)
    #expect(BBRPhase(pacingGain: 88, windowGain: 739) == .steady)
    #expect(BBRPhase(pacingGain: 320, windowGain: 512) == .steady)
    #expect(BBRPhase(pacingGain: 256, windowGain: 256) == .probingRoundTrip)
  }
}
