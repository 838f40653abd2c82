import StreamDiffCore
import Testing

@Suite("Rates that a receiver reports") struct ReceiverPaceTests {
  /// Takes chunks of 100 kB every 10 ms. - Returns: the reports.
  private static func reports(
    _ pace: inout ReceiverPace, from start: Duration, for length: Duration, decoding: Duration,
    applying: Duration
  ) -> [(time: Duration, decode: UInt64, apply: UInt64)] {
    var (time, reports) = (start, [(time: Duration, decode: UInt64, apply: UInt64)]())
    while time < start + length {
      time += .milliseconds(10)
      if pace.took(100_000, decoding: decoding, applying: applying, now: time) {
        reports.append((time, pace.decode, pace.apply))
      }
    }
    return reports
  }

  private func isNear(_ expected: Double, _ rate: UInt64) -> Bool { abs(Double(rate) - expected) < 2 }

  @Test("a rate covers the time of the work alone, and is reported again only when it differs")
  func rates() {
    var pace = ReceiverPace()
    // A tenth of the time is spent decoding, none waiting for the disk.
    var reports = Self.reports(
      &pace, from: .zero, for: .seconds(3), decoding: .milliseconds(1), applying: .zero)
    #expect(
      reports.count == 1 && reports.first.map { isNear(100e6, $0.decode) } == true
        && reports.first?.apply == 0)
    // The disk becomes the limit: reported soon, and at maximum once in an interval.
    reports = Self.reports(
      &pace, from: .seconds(3), for: .seconds(4), decoding: .milliseconds(1), applying: .milliseconds(8))
    #expect(reports.count > 0 && reports.count <= 8)
    #expect(reports.last.map { 12_400_000...14_500_000 ~= $0.apply && isNear(100e6, $0.decode) } == true)
    for (one, next) in zip(reports, reports.dropFirst()) {
      #expect(next.time - one.time >= ReceiverPace.interval)
    }
    // It is no longer the limit: its rate is unknown.
    reports = Self.reports(
      &pace, from: .seconds(7), for: .seconds(8), decoding: .milliseconds(1), applying: .zero)
    #expect(reports.last.map { $0.apply == 0 } == true)
  }

  @Test("a stage that took almost no time reports nothing")
  func little() {
    var pace = ReceiverPace()
    let reports = Self.reports(
      &pace, from: .zero, for: .seconds(3), decoding: .microseconds(20), applying: .microseconds(1))
    #expect(reports.isEmpty && pace.decode == 0)
  }
}

@Suite("Throttling of hints") struct HintThrottleTests {
  private static func hint(_ maximum: UInt32) -> AdaptationHint {
    var hint = AdaptationHint()
    hint.chunkMaximum = maximum
    return hint
  }

  @Test("the first hint takes effect at once, and of a flood the latest at the next tick")
  func flood() {
    var throttle = HintThrottle()
    #expect(throttle.receive(Self.hint(1)) == Self.hint(1))
    for maximum in UInt32(2)...1000 { #expect(throttle.receive(Self.hint(maximum)) == nil) }
    #expect(throttle.hint == Self.hint(1))
    #expect(throttle.tick() == Self.hint(1000))
    #expect(throttle.hint == Self.hint(1000))
    // This tick had its hint: a new one waits for the next tick.
    #expect(throttle.receive(Self.hint(5)) == nil)
    #expect(throttle.tick() == Self.hint(5))
    #expect(throttle.tick() == nil)
    #expect(throttle.receive(Self.hint(6)) == Self.hint(6))
  }

  @Test("an unchanged hint does not take effect again")
  func same() {
    var throttle = HintThrottle()
    #expect(throttle.receive(AdaptationHint()) == nil)
    #expect(throttle.receive(Self.hint(1)) == Self.hint(1))
    // Changed and changed back before a tick.
    #expect(throttle.receive(Self.hint(2)) == nil)
    #expect(throttle.receive(Self.hint(1)) == nil)
    #expect(throttle.tick() == nil)
    #expect(throttle.hint == Self.hint(1))
  }
}

@Suite("Reports of a sender") struct ReportTests {
  private static func observation(at seconds: Double, chunks: Int) -> Observation {
    var observation = Observation()
    observation.time = .milliseconds(Int64(seconds * 1000))
    observation.chunks = chunks
    return observation
  }

  private static func report(chunk: UInt32 = 65536, reason: String = "start", rate: UInt64 = 0)
    -> AdaptationReport
  {
    var report = AdaptationReport()
    (report.chunk, report.reason, report.wireRate) = (chunk, reason, rate)
    return report
  }

  @Test("a sender reports changes at once, and measurements once a second while it sends chunks")
  func schedule() {
    let steps: [(at: Double, chunks: Int, report: AdaptationReport, isTaken: Bool)] = [
      (0, 0, Self.report(), true),
      (0.05, 4, Self.report(rate: 9), false),
      (0.1, 4, Self.report(chunk: 4096, rate: 9), true),
      (0.15, 4, Self.report(chunk: 4096, reason: "rate", rate: 9), true),
      (1.1, 4, Self.report(chunk: 4096, reason: "rate", rate: 8), false),
      (1.15, 0, Self.report(chunk: 4096, reason: "rate", rate: 7), false),
      (1.2, 1, Self.report(chunk: 4096, reason: "rate", rate: 6), true),
      (9, 0, Self.report(chunk: 4096, reason: "rate", rate: 0), false),
    ]
    var schedule = ReportSchedule()
    for step in steps {
      let isTaken = schedule.shouldSend(
        step.report, after: Self.observation(at: step.at, chunks: step.chunks))
      #expect(isTaken == step.isTaken, "at \(step.at)")
    }
  }

  @Test("a session that waits for a rate limit reports every two seconds") func throttled() {
    var schedule = ReportSchedule()
    let times = (0...7).filter { second in
      var observation = Self.observation(at: Double(second), chunks: 0)
      observation.rateWait = .milliseconds(second < 6 ? 50 : 0)
      return schedule.shouldSend(AdaptationReport(), after: observation)
    }
    #expect(times == [0, 2, 4])
  }

  @Test("a report has wire rate and plain rate, and notes follow the reason")
  func rates() {
    var controller = TransferController()
    for index in 1...20 {
      var observation = Self.observation(at: 0.05 * Double(index), chunks: 10)
      observation.plainBytes = 600_000
      observation.payloadBytes = 200_000
      var link = LinkSample()
      (link.rtt, link.bytesAcknowledged) = (.milliseconds(20), UInt64(index) * 250_000)
      link.bytesSent = link.bytesAcknowledged
      observation.link = link
      _ = controller.receive(observation)
    }
    let report = AdaptationReport(
      of: controller, notes: ["at rate-max", "bbr is not available"], rejected: ["level 12 in place of 19"])
    #expect(report.wireRate == 5_000_000)
    #expect(14_999_999...15_000_001 ~= report.plainRate)
    #expect(report.rtt == .milliseconds(20) && report.policy == "model")
    #expect(report.reason.hasSuffix("; at rate-max; bbr is not available; level 12 in place of 19"))
    #expect(report.rejectedSettings == "level 12 in place of 19")
  }
}
