import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct BulkWindowTests {
  /// A transfer without an end, and a quorum behind a link with a FIFO queue.
  private struct Transfer {
    var megabits: Double
    var roundTrip: Double
    /// How well the data compresses, and whether the link makes use of that.
    var ratio = 1
    var linkCompresses = true
    /// Each commit takes up to this much longer, whatever is in flight.
    var jitter = 0.0
    var window = BulkWindow()
    private(set) var now = 0.0
    private var linkFree = 0.0
    private var flight: [(ticket: BulkWindow.Ticket, due: Double)] = []
    private var random = SplitMix64(seed: 1)

    init(megabits: Double, roundTrip: Double) {
      self.megabits = megabits
      self.roundTrip = roundTrip
      window.committedOther(in: .seconds(roundTrip))
    }

    /// - Returns: the share of the link that was used, and the longest time that another write would have queued.
    @discardableResult
    mutating func run(seconds: Double) -> (share: Double, delay: Double) {
      window.roundTrip = .seconds(roundTrip)
      let end = now + seconds
      var idle = 0.0
      var delay = 0.0
      while now < end {
        let plain = min(1 << 20, window.commandSize.plain, window.commandSize.compressed * ratio)
        let start = max(now, window.nextStart.seconds)
        if start <= flight.first?.due ?? start,
          let ticket = window.admit(BulkSize(plain: plain, compressed: plain / ratio), now: .seconds(start))
        {
          now = start
          idle += max(0, now - linkFree)
          linkFree =
            max(now, linkFree) + Double(linkCompresses ? plain / ratio : plain) / (megabits * 125_000)
          delay = max(delay, linkFree - now)
          flight.append((ticket, linkFree + roundTrip + .random(in: 0...jitter, using: &random)))
        } else {
          now = max(now, flight[0].due)
          window.committed(flight.removeFirst().ticket, now: .seconds(now))
        }
      }
      return (1 - idle / seconds, delay)
    }

    mutating func losePackets(atRoundTrip present: Double) {
      var link = LinkSample()
      link.minRTT = .seconds(roundTrip)
      link.rtt = .seconds(present)
      for _ in 0..<3 {
        link.bytesRetransmitted += 1448
        window.observe([NodeID(2): link], now: .seconds(now))
      }
    }

    mutating func abort() { while let last = flight.popLast() { window.failed(last.ticket) } }
  }

  @Test(
    "a transfer fills the link and delays others little", arguments: [5.0, 100, 1000], [0.001, 0.08, 0.2])
  func steady(megabits: Double, roundTrip: Double) {
    var transfer = Transfer(megabits: megabits, roundTrip: roundTrip)
    #expect(transfer.run(seconds: 2).delay < 0.5)
    let (share, delay) = transfer.run(seconds: 100)
    #expect(share > 0.95 && delay < 0.2 + roundTrip * 1.3, "\(share), \(delay)")
  }

  @Test("a change of the data causes no long queue", arguments: [true, false])
  func changingData(linkCompresses: Bool) {
    var transfer = Transfer(megabits: 5, roundTrip: 0.08)
    transfer.linkCompresses = linkCompresses
    for ratio in [1, 20, 1, 3, 1] {
      transfer.ratio = ratio
      let (share, delay) = transfer.run(seconds: 3)
      #expect(share > 0.85 && delay < 0.5, "\(ratio): \(share), \(delay)")
    }
  }

  @Test(
    "the window follows a quorum that changes",
    arguments: [(10.0, 0.002), (100, 0.15), (100, 0.6), (1000, 0.08)])
  func changingQuorum(megabits: Double, roundTrip: Double) {
    var transfer = Transfer(megabits: 100, roundTrip: 0.002)
    transfer.run(seconds: 3)
    transfer.megabits = megabits
    transfer.roundTrip = roundTrip
    transfer.run(seconds: 5 + 25 * roundTrip)
    let (share, delay) = transfer.run(seconds: 20)
    #expect(share > 0.9 && delay < 0.5, "\(share), \(delay)")
  }

  @Test("a transfer that began during a congestion corrects its idea of an idle commit")
  func congestedStart() {
    var transfer = Transfer(megabits: 10, roundTrip: 2)
    for step in (1...25).reversed() {
      transfer.roundTrip = 0.08 * Double(step)
      transfer.run(seconds: 2)
    }
    transfer.run(seconds: 45)
    #expect(transfer.run(seconds: 10).delay < 0.3)
  }

  @Test(
    "retransmissions and uneven disks do not close the window",
    arguments: [(0.15, 0.25, 0.01), (0.05, 0.09, 0)])
  func noise(roundTrip: Double, jitter: Double, loss: Double) {
    var transfer = Transfer(megabits: 100, roundTrip: roundTrip)
    transfer.jitter = jitter
    if loss > 0 { transfer.losePackets(atRoundTrip: roundTrip) }
    transfer.run(seconds: 8)
    #expect(transfer.run(seconds: 30).share > 0.8)
  }

  @Test(
    "random loss raises the delay, and a queue that overflows lowers it",
    arguments: [(0.08, 0.15...0.2), (0.16, 0.03...0.07)])
  func loss(roundTrip: Double, delays: ClosedRange<Double>) {
    var transfer = Transfer(megabits: 100, roundTrip: 0.08)
    transfer.losePackets(atRoundTrip: roundTrip)
    transfer.run(seconds: 3)
    let (share, delay) = transfer.run(seconds: 5)
    #expect(share > 0.95 && delays.contains(delay), "\(share), \(delay)")
  }

  @Test("failed commands free their room, and an old rate is forgotten")
  func ending() {
    var transfer = Transfer(megabits: 1000, roundTrip: 0.08)
    transfer.run(seconds: 3)
    #expect(transfer.window.isBusy && transfer.window.bytesForDistance > 10_000_000)
    transfer.abort()
    transfer.window.expire(now: .seconds(transfer.now + 1))
    #expect(!transfer.window.isBusy && transfer.window.bytes > 10_000_000)
    transfer.window.expire(now: .seconds(transfer.now + 60))
    #expect(transfer.window.bytes == BulkWindow().bytes)
  }
}
