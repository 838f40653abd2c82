import StreamDiffCore
import Testing

@Suite struct ConnectionControllerTests {
  /// A socket that sends 1 MB/s with cubic for ten seconds.
  private struct Socket {
    var distance = Duration.milliseconds(100)
    var queueing = Duration.zero
    var loss = 0.0
    var isBacklogged = true
    var isBlocked = false
    var isBBRRefused = false
    var bufferLimitedShare = 0.0
    var unacknowledged: @Sendable (_ tick: Int) -> Int = { _ in 2000 }

    func decisions() -> (controls: [CongestionControl], advice: Set<LinkAdvice>) {
      var controller = ConnectionController()
      let decisions = (1...200).map { tick in
        var sample = SocketSample()
        sample.link.congestion = .cubic
        sample.link.minRTT = distance
        sample.link.rtt = distance + (tick > 2 ? queueing : .zero)
        sample.link.bytesSent = UInt64(tick * 50_000)
        sample.link.bytesRetransmitted = UInt64(Double(tick * 50_000) * loss)
        sample.link.bytesNotSent = isBacklogged ? 100_000 : 0
        sample.isBlocked = isBlocked
        sample.segmentsUnacknowledged = unacknowledged(tick)
        sample.bufferLimited = .milliseconds(tick * 50) * bufferLimitedShare
        return controller.receive(sample, isBBRRefused: isBBRRefused, now: .milliseconds(tick * 50))
      }
      return (decisions.compactMap(\.congestion), Set(decisions.flatMap(\.advice)))
    }
  }

  @Test("a connection chooses BBR for random loss, and asks every 5 s after a refusal") func congestion() {
    #expect(Socket().decisions().controls.isEmpty)
    #expect(Set(Socket(loss: 0.01).decisions().controls) == [.bbr])
    #expect(Socket(loss: 0.01, isBBRRefused: true).decisions().controls == [.bbr, .bbr])
  }

  @Test("BBR is advised only where it was refused and would help") func bbr() {
    #expect(Socket(loss: 0.01, isBBRRefused: true).decisions().advice == [.bbr])
    let others = [
      Socket(loss: 0.01), Socket(isBBRRefused: true),
      Socket(distance: .milliseconds(1), loss: 0.01, isBBRRefused: true),
      Socket(queueing: .milliseconds(80), loss: 0.01, isBBRRefused: true),
      Socket(loss: 0.01, isBacklogged: false, isBBRRefused: true),
    ]
    for socket in others { #expect(socket.decisions().advice.isEmpty, "\(socket)") }
  }

  @Test("larger buffers are advised only where the kernel has stopped growing small ones") func buffers() {
    #expect(Socket(bufferLimitedShare: 0.6).decisions().advice == [.buffers])
    let others = [
      Socket(bufferLimitedShare: 0.1), Socket(queueing: .milliseconds(80), bufferLimitedShare: 0.6),
      Socket(bufferLimitedShare: 0.6) { 400 + $0 * $0 / 4 }, Socket(bufferLimitedShare: 0.6) { _ in 20_000 },
      Socket(bufferLimitedShare: 0.6) { _ in 20 },
    ]
    for socket in others { #expect(socket.decisions().advice.isEmpty, "\(socket)") }
  }

  @Test("a socket that has sent everything and takes no more has a full send buffer") func sendBuffer() {
    #expect(Socket(isBacklogged: false, isBlocked: true) { _ in 150 }.decisions().advice == [.buffers])
    #expect(Socket(isBlocked: true).decisions().advice.isEmpty)
    #expect(Socket(isBacklogged: false, isBlocked: true) { _ in 20_000 }.decisions().advice.isEmpty)
  }

  private func neededWindow(bytesPerSecond: Int, roundTrip: Duration) -> Int {
    var growth = WindowGrowth()
    var needed = 0
    for tick in 1...300 where growth.consumed(bytesPerSecond / 100) {
      needed = growth.neededBytes(roundTrip: roundTrip, now: .milliseconds(tick * 10)) ?? needed
    }
    return needed
  }

  @Test("a window covers several round trips of what the reader takes") func windows() {
    #expect(
      29_000_000...31_000_000 ~= neededWindow(bytesPerSecond: 12_500_000, roundTrip: .milliseconds(600)))
    #expect(1..<4 << 20 ~= neededWindow(bytesPerSecond: 1_000_000, roundTrip: .milliseconds(600)))
    #expect(1..<4 << 20 ~= neededWindow(bytesPerSecond: 500_000_000, roundTrip: .milliseconds(1)))
  }

  @Test("over a local socket, only several slow PINGs show a distance") func distance() {
    #expect(WindowGrowth.isDistance(.milliseconds(10), of: 1, socket: .milliseconds(9)))
    #expect(WindowGrowth.isDistance(.milliseconds(80), of: 3, socket: .microseconds(30)))
    #expect(!WindowGrowth.isDistance(.milliseconds(80), of: 1, socket: .microseconds(30)))
    #expect(!WindowGrowth.isDistance(.milliseconds(10), of: 3, socket: .microseconds(30)))
  }
}
