import StreamDiffCore
import Testing

@Suite struct QueueLimitTests {
  /// A link with an endless FIFO queue. Two senders keep fixed windows full; ours also obeys its pacing rate.
  private struct Path {
    static let step = 0.01
    static let segment = 1448

    /// In segments per second, and in segments.
    var capacity: Double
    var ownWindow: Int
    var otherWindow = 0
    var isLimited = true
    /// The share of the pacing rate that loss and BBR's slow phases leave.
    var efficiency = 1.0
    let distance: Double

    var pressure = ReplicationPressure.low
    private(set) var pacingRate: Double?
    private var controller = ConnectionController()
    private var ticks = 0
    private var queue: [(isOwn: Bool, sent: Int)] = []
    private var returning: [(isOwn: Bool, sent: Int, due: Int)] = []
    private var (ownInFlight, otherInFlight, delivered) = (0, 0, 0)
    private var (pacingCredit, linkCredit, roundTrip) = (0.0, 0.0, 0.0)

    init(megabits: Double, distance: Double, window: Int) {
      capacity = megabits * 125_000 / Double(Self.segment)
      self.distance = distance
      ownWindow = window
    }

    /// - Returns: our share of the link, and the longest wait in the queue.
    @discardableResult
    mutating func run(seconds: Double) -> (share: Double, delay: Double) {
      let before = delivered
      var longest = 0.0
      for _ in 0..<Int(seconds / Self.step) {
        advance()
        longest = max(longest, Double(queue.count) / capacity)
      }
      return (Double(delivered - before) / (capacity * seconds), longest)
    }

    private mutating func advance() {
      ticks += 1
      let answered = returning.prefix { $0.due <= ticks }
      returning.removeFirst(answered.count)
      for segment in answered {
        if segment.isOwn {
          ownInFlight -= 1
          delivered += 1
          roundTrip = Double(ticks - segment.sent) * Self.step
        } else {
          otherInFlight -= 1
        }
      }
      var own = max(0, ownWindow - ownInFlight)
      if isLimited, let rate = pacingRate {
        pacingCredit = min(pacingCredit, 1) + rate * efficiency * Self.step / Double(Self.segment)
        own = min(own, Int(pacingCredit))
        pacingCredit -= Double(own)
      }
      let other = max(0, otherWindow - otherInFlight)
      queue += Array(repeating: (true, ticks), count: own) + Array(repeating: (false, ticks), count: other)
      ownInFlight += own
      otherInFlight += other
      linkCredit = min(linkCredit, 1) + capacity * Self.step
      let passing = min(queue.count, Int(linkCredit))
      linkCredit -= Double(passing)
      returning += queue.prefix(passing).map { ($0.isOwn, $0.sent, ticks + Int(distance / Self.step)) }
      queue.removeFirst(passing)
      if ticks % 5 == 0 {
        pacingRate =
          controller.receive(sample, isBBRRefused: false, pressure: pressure, now: .milliseconds(ticks * 10))
          .pacingRate
      }
    }

    private var sample: SocketSample {
      var sample = SocketSample()
      sample.link.minRTT = .seconds(distance)
      sample.link.rtt = .seconds(roundTrip)
      sample.link.bytesNotSent = ownWindow > 0 ? 100_000 : 0
      sample.segmentsInFlight = ownInFlight
      sample.segmentsUnacknowledged = ownInFlight
      sample.segmentsDelivered = UInt32(truncatingIfNeeded: delivered) &+ (.max - 1000)
      return sample
    }
  }

  @Test(
    "alone on a link, the queue stays short and the link full",
    arguments: [(1.0, 0.02), (5, 0.08), (20, 0.6)])
  func alone(megabits: Double, distance: Double) {
    var path = Path(megabits: megabits, distance: distance, window: Int(megabits * 86 * (distance + 2)))
    var unlimited = path
    unlimited.isLimited = false
    #expect(unlimited.run(seconds: 10).delay > 1.5)
    path.run(seconds: 15)
    let (share, delay) = path.run(seconds: 40)
    #expect(share > 0.97 && delay < 0.25, "\(share), \(delay)")
  }

  @Test(
    "the limit follows a link that slows down at any moment, and one that recovers",
    arguments: [1.2, 1.7, 3, 10], [0, 0.15, 0.3])
  func changing(factor: Double, moment: Double) {
    var path = Path(megabits: 10, distance: 0.04, window: 900)
    path.run(seconds: 6 + moment)
    path.capacity /= factor
    path.run(seconds: 5)
    let slow = path.run(seconds: 5)
    #expect(slow.share > 0.97 && slow.delay < 0.25, "\(slow)")
    path.capacity *= factor
    path.run(seconds: 2)
    #expect(path.run(seconds: 3).share > 0.9)
  }

  @Test(
    "while replication is delayed, a download keeps its queue very short and its link full",
    arguments: [1, 0.9])
  func besideWrites(efficiency: Double) {
    var path = Path(megabits: 10, distance: 0.08, window: 170)
    path.efficiency = efficiency
    path.run(seconds: 3)
    #expect(path.run(seconds: 3).delay > 0.1)
    path.pressure = .delayed
    path.run(seconds: 3)
    let (share, delay) = path.run(seconds: 20)
    #expect(share > 0.9 && delay < 0.05, "\(share), \(delay)")
  }

  @Test("a download leaves most of its link to a replicated transfer, but not to another program")
  func besideTransfer() {
    var path = Path(megabits: 10, distance: 0.08, window: 170)
    path.run(seconds: 3)
    path.otherWindow = 170
    var foreign = path
    foreign.pressure = .delayed
    #expect(foreign.run(seconds: 30).share > 0.35)
    path.pressure = .transferring
    path.run(seconds: 3)
    #expect((0.05...0.2).contains(path.run(seconds: 20).share))
    path.otherWindow = 0
    path.run(seconds: 3)
    #expect(path.run(seconds: 3).share > 0.9)
  }

  @Test("beside a flow that keeps the queue full, the limit gives little away", arguments: [100, 400, 900])
  func competing(window: Int) {
    var path = Path(megabits: 5, distance: 0.04, window: window)
    path.run(seconds: 10)
    #expect(path.pacingRate != nil)
    path.otherWindow = window
    let share = path.run(seconds: 90).share
    #expect(share > 0.35, "\(share)")
    path.otherWindow = 0
    path.run(seconds: QueueLimit.competition.seconds + 15)
    #expect(path.run(seconds: 10).delay < 0.25)
  }

  @Test("a connection without a queue, or with nothing to send, has no limit") func free() {
    var path = Path(megabits: 5, distance: 0.2, window: 100)
    path.run(seconds: 5)
    #expect(path.pacingRate == nil)
    path.ownWindow = 400
    path.run(seconds: 5)
    #expect(path.pacingRate != nil)
    path.ownWindow = 0
    path.run(seconds: 2)
    #expect(path.pacingRate == nil)
  }
}
