import StreamDiffCore
import Testing

@Suite struct AlarmAnnouncerTests {
  private var announcer = AlarmAnnouncer(election: .milliseconds(500))
  private var second = 0

  private func alarms(_ topic: AlarmTopic, _ level: HealthLevel = .warning) -> [RaisedAlarm] {
    var report = StatusReport()
    report.alarm(level, "member 3 is \(second) s behind", remedy: "Check it.", topic: topic)
    return report.raised
  }

  /// - Parameter topic: `nil` for a time without alarms.
  private mutating func run(
    _ seconds: Int, with topic: AlarmTopic? = nil, _ level: HealthLevel = .warning, isLeader: Bool = true
  ) -> [FleetEvent] {
    var events: [FleetEvent] = []
    for _ in 0..<seconds {
      second += 1
      let raised = topic.map { alarms($0, level) } ?? []
      let news = announcer.observe(raised, isLeader: isLeader, now: .seconds(second))
      events += news.map { FleetEvent($0, on: NodeID(1)) }
    }
    return events
  }

  @Test("an alarm begins once and ends once, although its text changes")
  mutating func incident() {
    let events = run(100, with: .leader("lag")) + run(100)
    #expect(
      events.map(\.text) == [
        "member 1 has raised an alarm: member 3 is 6 s behind. Check it.",
        "member 1 has cleared an alarm: member 3 is 100 s behind",
      ])
    #expect(events.map(\.kind) == [.alarm, .alarmEnded] && events.map(\.isWarning) == [true, false])
    #expect(events.allSatisfy { $0.keyspace == nil })
  }

  @Test("elections cause no event, and a lost quorum does on a member that does not lead")
  mutating func quorum() {
    for _ in 0..<20 {
      #expect(run(2, with: .own("no leader"), isLeader: false) == [])
      #expect(run(120) == [])
    }
    #expect(run(10, with: .own("no leader"), isLeader: false).map(\.kind) == [.alarm])
    #expect(run(10, isLeader: false).map(\.kind) == [.alarmEnded])
  }

  @Test(
    "an alarm that flaps for an hour causes a few events, and stands in the end", arguments: [2, 10, 100])
  mutating func flapping(period: Int) {
    var events: [FleetEvent] = []
    for _ in 0..<1800 / period {
      events += run(period, with: .group("contact"))
      events += run(period)
    }
    #expect(events.count <= 5 && events.last?.kind == .alarm)
    #expect(run(900).map(\.kind) == [.alarmEnded])
  }

  @Test("only the leader begins an alarm of the group, and a former leader ends it only if it can tell")
  mutating func leadership() {
    #expect(run(100, with: .group("contact"), isLeader: false) == [])
    #expect(run(10, with: .group("contact")).map(\.kind) == [.alarm])
    #expect(run(100, with: .group("contact"), isLeader: false) == [])
    #expect(run(10, isLeader: false).map(\.kind) == [.alarmEnded])

    #expect(run(10, with: .leader("lag")).map(\.kind) == [.alarm])
    #expect(run(100, isLeader: false) == [])
    #expect(run(10, with: .leader("lag")).map(\.kind) == [.alarm])
  }

  @Test("an alarm that becomes critical is announced again")
  mutating func escalation() {
    #expect(run(10, with: .own("migration")).count == 1)
    #expect(run(10, with: .own("migration"), .critical).map(\.raised?.alarm.level) == [.critical])
    #expect(run(10, with: .own("migration")) == [])
  }

  @Test("a full backlog keeps the latest event of each alarm")
  mutating func backlog() {
    let events = run(10, with: .own("disk")) + run(10)
    let other = FleetEvent(removalOf: nil, in: .default, by: "")
    var backlog = EventBacklog()
    for event in events + Array(repeating: other, count: 300) { _ = backlog.add(event) }
    #expect(backlog.takeFirst()?.kind == .alarmEnded)
  }
}
