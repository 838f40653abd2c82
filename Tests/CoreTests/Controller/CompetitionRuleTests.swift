import StreamDiffCore
import Testing

@Suite struct CompetitionRuleTests {
  /// A socket with BBR, 40 ms from its peer. It obeys each change, and its queue does not depend on what it sends.
  private struct Socket {
    var distance = Duration.milliseconds(40)
    /// By second.
    var queueing: @Sendable (Int) -> Duration = { $0 < 3 ? .zero : .seconds(2) }
    var loses: @Sendable (Int) -> Bool = { $0 % 10 == 5 }
    var allowsCubic = true

    func changes(seconds: Int = 100) -> [CongestionControl] {
      var (controller, sample) = (ConnectionController(), SocketSample())
      sample.link.congestion = .bbr
      sample.link.minRTT = distance
      (sample.segmentsInFlight, sample.segmentsUnacknowledged) = (100, 100)
      return (1...seconds * 20).compactMap { tick in
        sample.link.rtt = distance + queueing(tick / 20)
        sample.link.bytesSent += 14_480
        sample.link.bytesRetransmitted += loses(tick / 20) ? 1448 : 0
        sample.segmentsDelivered += 10
        let change = controller.receive(sample, isBBRRefused: false, now: .milliseconds(tick * 50)).congestion
        if allowsCubic, let change { sample.link.congestion = change }
        return change
      }
    }
  }

  @Test("beside a flow that fills a deep queue, cubic takes over and stays through that queue's losses")
  func deepQueue() { #expect(Socket().changes() == [.cubic]) }

  @Test("BBR returns for random loss once the queue has gone") func returning() {
    let socket = Socket(queueing: { (3..<50).contains($0) ? .seconds(2) : .zero }, loses: { $0 >= 50 })
    #expect(socket.changes() == [.cubic, .bbr])
  }

  @Test("BBR stays on a lossy link, in a short queue, and where a long route has become longer")
  func staying() {
    #expect(Socket(loses: { _ in true }).changes().isEmpty)
    #expect(Socket(queueing: { _ in .milliseconds(200) }).changes().isEmpty)
    #expect(Socket(distance: .milliseconds(600), queueing: { _ in .seconds(1) }).changes().isEmpty)
  }

  @Test("a system that refuses cubic is asked once in a competition") func refusal() {
    #expect(Socket(allowsCubic: false).changes(seconds: 35) == [.cubic])
  }
}
