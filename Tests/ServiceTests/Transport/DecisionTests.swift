import NIOCore
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing

@Suite struct DecisionTests {
  @Test(
    "the first bytes show which protocol a client speaks",
    arguments: [
      ("", .needsMore), ("P", .needsMore), ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r", .needsMore),
      ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", .http2), ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nmore", .http2),
      ("GE", .needsMore),
      ("GET ", .http1), ("PUT /x", .http1), ("PRI /", .unknown), ("PRIX ", .http1), ("get ", .unknown),
      ("GO ", .unknown),
      ("\u{16}\u{3}", .unknown), ("ABCDEFGHIJKLMNOPQRSTUVWXYZ", .unknown),
    ] as [(String, PrefaceCheck.Verdict)])
  func preface(bytes: String, verdict: PrefaceCheck.Verdict) {
    var atOnce = PrefaceCheck()
    #expect(atOnce.receive(bytes.utf8) == verdict)
    // Single bytes give the same verdict.
    var pieces = PrefaceCheck()
    var last = PrefaceCheck.Verdict.needsMore
    for byte in bytes.utf8 where last == .needsMore { last = pieces.receive([byte]) }
    #expect(last == verdict)
  }

  static let start = NIODeadline.uptimeNanoseconds(1_000_000_000)

  static func timer(pingsWithoutCalls: Bool = true) -> KeepaliveTimer {
    var limits = RPCLimits()
    limits.prefaceTimeout = .seconds(10)
    limits.idleTimeout = .seconds(100)
    limits.keepaliveInterval = .seconds(30)
    limits.keepaliveTimeout = .seconds(5)
    return KeepaliveTimer(limits: limits, pingsWithoutCalls: pingsWithoutCalls, now: start)
  }

  @Test("a PING behind data has time while that data arrives", arguments: [true, false])
  func pingBehindData(hasUnsent: Bool) {
    var timer = Self.timer()
    timer.established()
    timer.callsOpen(true, now: Self.start)
    #expect(timer.tick(now: timer.due) == .ping)
    timer.socket(acknowledged: 0, hasUnsent: hasUnsent, now: Self.start + .seconds(30))
    // The link stops after three timeouts. A frozen peer's kernel acknowledges a trickle too.
    let actions = [1000, 2000, 3000, 3000].map { (acknowledged: UInt64) in
      let now = timer.due
      timer.socket(acknowledged: acknowledged, hasUnsent: hasUnsent, now: now)
      return timer.tick(now: now)
    }
    #expect(actions.firstIndex(of: .close(.unacknowledged)) == (hasUnsent ? 3 : 0))
  }

  @Test("a connection without a preface ends after the time for it")
  func noPreface() {
    var timer = Self.timer()
    #expect(timer.due == Self.start + .seconds(10))
    timer.received(now: Self.start + .seconds(9))
    #expect(timer.tick(now: Self.start + .seconds(9)) == nil)
    #expect(timer.tick(now: Self.start + .seconds(10)) == .close(.noPreface))
  }

  @Test("a silent peer gets one PING, and the connection ends if nothing comes")
  func silence() {
    var timer = Self.timer()
    timer.established()
    timer.callsOpen(true, now: Self.start)
    #expect(timer.due == Self.start + .seconds(30))
    #expect(timer.tick(now: Self.start + .seconds(29)) == nil)
    #expect(timer.tick(now: Self.start + .seconds(30)) == .ping)
    #expect(timer.due == Self.start + .seconds(35))
    #expect(timer.tick(now: Self.start + .seconds(34)) == nil)
    var answered = timer
    answered.received(now: Self.start + .seconds(34))
    #expect(answered.tick(now: Self.start + .seconds(35)) == nil)
    #expect(answered.due == Self.start + .seconds(64))
    #expect(timer.tick(now: Self.start + .seconds(35)) == .close(.unacknowledged))
  }

  @Test("only the time since the last call counts as idle")
  func idle() {
    var timer = Self.timer(pingsWithoutCalls: false)
    timer.established()
    #expect(timer.due == Self.start + .seconds(100))
    timer.callsOpen(true, now: Self.start + .seconds(90))
    #expect(timer.tick(now: Self.start + .seconds(101)) == nil)
    timer.callsOpen(false, now: Self.start + .seconds(110))
    timer.callsOpen(false, now: Self.start + .seconds(150))
    #expect(timer.tick(now: Self.start + .seconds(209)) == nil)
    #expect(timer.tick(now: Self.start + .seconds(210)) == .close(.idle))
  }

  @Test("round trips are measured one at a time, at most once in an interval")
  func roundTrips() {
    var meter = RoundTripEstimator()
    func isDue(at now: NIODeadline) -> Bool {
      meter.request(now: now)
      return meter.isDue
    }
    func acknowledged(_ payload: UInt64, at now: NIODeadline) -> Bool {
      meter.acknowledged(payload, now: now)
    }
    #expect(!meter.isDue && meter.latest == nil)
    #expect(isDue(at: Self.start))
    meter.sent(7, behind: 300, now: Self.start + .milliseconds(5))
    #expect(!meter.isDue)
    // While one is outstanding none follows, however long it takes. Other payloads are not its own.
    let late = Self.start + .seconds(60)
    #expect(!isDue(at: late) && !acknowledged(6, at: late))
    #expect(acknowledged(7, at: late + .milliseconds(5)) && !acknowledged(7, at: late + .milliseconds(6)))
    #expect(
      meter.latest?.number == 1 && meter.latest?.time == .seconds(60) && meter.latest?.queued == 300)
    #expect(isDue(at: late + .seconds(1)))
    meter.sent(9, behind: 0, now: late + .seconds(1))
    #expect(acknowledged(9, at: late + .milliseconds(1003)))
    #expect(meter.latest?.number == 2 && meter.latest?.time == .milliseconds(3))
    let next = late + .seconds(1) + RoundTripEstimator.interval
    #expect(!isDue(at: next - .nanoseconds(1)) && isDue(at: next))
  }

  @Test("an urgent measurement follows sooner, and still waits for the one before")
  func urgentRoundTrips() {
    var meter = RoundTripEstimator()
    let due = Self.start + RoundTripEstimator.urgentInterval
    meter.sent(1, behind: 0, now: Self.start)
    var unanswered = meter
    unanswered.request(now: due, isUrgent: true)
    #expect(!unanswered.isDue)
    _ = meter.acknowledged(1, now: Self.start + .milliseconds(5))
    meter.request(now: due - .nanoseconds(1), isUrgent: true)
    meter.request(now: due)
    #expect(!meter.isDue)
    meter.request(now: due, isUrgent: true)
    #expect(meter.isDue)
  }

  @Test("a socket that takes nothing ends the connection, one that takes a byte now and then does not")
  func blocked() {
    var timer = Self.timer()
    timer.established()
    timer.callsOpen(true, now: Self.start)
    let timeout = Int64(RPCLimits().blockedTimeout.nanoseconds / 1_000_000_000)
    for second in stride(from: 0, through: 2 * timeout, by: 5) {
      timer.received(now: Self.start + .seconds(second))
      timer.output(unwritten: 10_000 - Int(second / 60), now: Self.start + .seconds(second))
      #expect(timer.tick(now: Self.start + .seconds(second)) == nil)
    }
    var now = Self.start + .seconds(2 * timeout)
    timer.output(unwritten: 9_000, now: now)
    for second in stride(from: 5, to: timeout, by: 5) {
      timer.received(now: now + .seconds(second))
      timer.output(unwritten: 9_000, now: now + .seconds(second))
      #expect(timer.tick(now: now + .seconds(second)) == nil)
    }
    now = now + .seconds(timeout)
    timer.received(now: now)
    var drained = timer
    #expect(timer.tick(now: now) == .close(.blocked))
    drained.output(unwritten: 0, now: now)
    #expect(drained.tick(now: now) == nil)
  }

  // MARK: Floods

  static func counts(resets: Int = 0, idle: Int = 0, sentData: Int = 0) -> FrameCounts {
    var counts = FrameCounts()
    (counts.resets, counts.idle, counts.sentData) = (resets, idle, sentData)
    return counts
  }

  @Test(
    "frames without a use end a connection when there are too many in a second",
    arguments: [
      // frames in each second, and the second in which they are too many (nil: never)
      (counts(resets: 1_000), nil), (counts(resets: 1_500), 18), (counts(resets: 100_000), 0),
      (counts(idle: 2_000), nil), (counts(idle: 100_000), 0),
      (counts(idle: 200_000, sentData: 50_000), nil), (counts(idle: 300_000, sentData: 50_000), 0),
    ] as [(FrameCounts, Int?)])
  func floods(each: FrameCounts, seconds: Int?) {
    var floodGuard = FloodGuard(limits: RPCLimits(), now: Self.start)
    let ended = (0..<1_000).first { floodGuard.spend(each, now: Self.start + .seconds(Int64($0))) != nil }
    #expect(ended == seconds)
  }

  @Test("1 500 quick cancels at once are honest, 100 000 in a second end the connection within it")
  func resets() {
    var floodGuard = FloodGuard(limits: RPCLimits(), now: Self.start)
    for number in 0..<1_500 {
      #expect(floodGuard.spend(Self.counts(resets: 1), now: Self.start + .microseconds(Int64(number))) == nil)
    }
    floodGuard = FloodGuard(limits: RPCLimits(), now: Self.start)
    let ended = (0..<100_000).first {
      floodGuard.spend(Self.counts(resets: 1), now: Self.start + .microseconds(Int64($0) * 10)) != nil
    }
    #expect((10_000..<10_200).contains(ended ?? 0))
  }

  // MARK: Calls

  @Test("a message that comes too slowly ends its call, one at an honest rate does not")
  func slowMessage() {
    let limits = RPCLimits()
    func cutAfter(bytesPerSecond: Int, until end: Int) -> Int? {
      var detector = StallDetector(now: Self.start)
      return stride(from: 0, through: end, by: 5).first { second in
        let activity = StallDetector.Activity(dueMessageBytes: second * bytesPerSecond)
        return detector.check(activity, limits: limits, now: Self.start + .seconds(Int64(second))) != .active
      }
    }
    #expect(cutAfter(bytesPerSecond: 0, until: 1_000) == 30)
    #expect(cutAfter(bytesPerSecond: 1, until: 1_000) == 35)
    #expect(cutAfter(bytesPerSecond: 4 << 10, until: 1_000) == nil)
  }

  @Test("a stream between messages is not slow, each message has its own time")
  func messagesApart() {
    let limits = RPCLimits()
    var detector = StallDetector(now: Self.start)
    var now = Self.start
    for message in 1...10 as ClosedRange<UInt64> {
      now = now + .seconds(100)
      let between = StallDetector.Activity(dueMessageBytes: nil, messages: message)
      #expect(detector.check(between, limits: limits, now: now) == .active)
      let begun = StallDetector.Activity(dueMessageBytes: 5, messages: message)
      #expect(detector.check(begun, limits: limits, now: now) == .active)
      #expect(detector.check(begun, limits: limits, now: now + .seconds(29)) == .active)
    }
    let stuck = StallDetector.Activity(dueMessageBytes: 5, messages: 10)
    #expect(detector.check(stuck, limits: limits, now: now + .seconds(31)) == .slowMessage)
  }

  @Test("a response of which nothing leaves is unread; one with a slow reader is not")
  func unread() {
    let limits = RPCLimits()
    var detector = StallDetector(now: Self.start)
    func check(_ unsent: Int, _ sent: UInt64, at second: Int64) -> StallDetector.Verdict {
      let activity = StallDetector.Activity(
        dueMessageBytes: nil, messages: 1, unsentBytes: unsent, sentBytes: sent)
      return detector.check(activity, limits: limits, now: Self.start + .seconds(second))
    }
    for second in stride(from: 0 as Int64, to: 1_000, by: 50) {
      #expect(check(1_000_000, UInt64(second), at: second) == .active)
    }
    #expect(check(1_000_000, 950, at: 1_005) == .active)
    #expect(check(0, 950, at: 1_050) == .active)
    #expect(check(9, 950, at: 1_051) == .active)
    #expect(check(9, 950, at: 1_110) == .active)
    #expect(check(9, 950, at: 1_111) == .unread)
  }

  // MARK: Connections

  @Test("the oldest silent connection is evicted first, then the longest idle, never one with a call")
  func eviction() {
    typealias Stage = ConnectionActivity.Stage
    let now = Self.start + .seconds(100)
    func candidate(_ connections: [(String, Stage, Int64)]) -> String? {
      ConnectionActivity.evictionCandidate(
        among: connections.map { name, stage, age in
          (id: name, activity: ConnectionActivity(stage, now: now - .seconds(age)))
        }, idleGrace: .seconds(10), now: now)
    }
    #expect(candidate([("a", .silent, 1), ("b", .silent, 2), ("c", .idle, 50), ("d", .busy, 90)]) == "b")
    #expect(candidate([("a", .idle, 11), ("b", .idle, 60), ("c", .busy, 90)]) == "b")
    #expect(candidate([("a", .idle, 9), ("c", .busy, 90)]) == nil)
    #expect(candidate([]) == nil)
    let activity = ConnectionActivity(now: Self.start)
    activity.become(.busy, now: Self.start + .seconds(1))
    activity.become(.idle, now: Self.start + .seconds(2))
    activity.become(.idle, now: Self.start + .seconds(99))
    let idle = [(id: 1, activity: activity)]
    #expect(ConnectionActivity.evictionCandidate(among: idle, idleGrace: .seconds(98), now: now) == 1)
  }

  @Test("a client sends no PING while it has no call")
  func quietClient() {
    var timer = Self.timer(pingsWithoutCalls: false)
    timer.established()
    #expect(timer.tick(now: Self.start + .seconds(60)) == nil)
    timer.callsOpen(true, now: Self.start + .seconds(60))
    #expect(timer.due == Self.start + .seconds(90))
    #expect(timer.tick(now: Self.start + .seconds(90)) == .ping)
  }
}
