import StreamDiffCore
import Testing
@testable import CoreSupport

private func version(_ number: UInt8, _ tags: String...) -> VersionLog.Version {
  var version = VersionLog.Version(number: UInt64(number), root: SHA256.digest([number]))
  version.tags = tags
  return version
}

private let versions = [version(3), version(2, "stable", "canary"), version(1)]

/// A connected follower that runs v2 on `stable`, unless `change` says otherwise.
private func machine(_ name: String = "web", _ change: (inout HeldReport) -> Void = { _ in }) -> HeldReport {
  var report = MachineReport(name: name)
  report.channel = "stable"
  report.follows = true
  report.running = MachineReport.Content(version(2))
  var held = HeldReport(report, from: .anonymous, age: .zero)
  change(&held)
  return held
}

private func failure(_ stage: MachineReport.Failure.Stage, at number: UInt8 = 2) -> MachineReport.Failure {
  MachineReport.Failure(stage, at: MachineReport.Content(version(number)), message: "no space")
}

private func status(_ machines: [HeldReport], _ rollouts: [BatchRollout] = []) -> RolloutStatus {
  RolloutStatus(machines, versions: versions, RolloutQuery(), rollouts: rollouts)
}

private func kinds(_ status: RolloutStatus) -> [FleetProblem.Kind] {
  FleetVerdict(status).problems.map(\.kind)
}

private func rollout(_ phase: BatchRollout.Phase, _ cause: BatchRollout.Halt.Cause? = nil) -> BatchRollout {
  let note = VersionNote(session: SessionID(high: 1, low: 1), time: 0, writer: "root@laptop, process 7")
  var rollout = BatchRollout(
    phase, to: MachineReport.Content(version(3)), on: .stable, policy: BatchPolicy(size: .machines(1)),
    note: note,
    at: LogIndex(10))
  rollout.halt = cause.map { BatchRollout.Halt($0, name: "web", detail: "no space") }
  return rollout
}

private func haltedReturn() -> BatchRollout {
  var halted = rollout(.returning, .rollback)
  halted.cursor.batch = 1
  return halted
}

@Suite struct FleetVerdictTests {
  private let onV1 = MachineReport.Content(version(1))

  @Test("a machine that is on its way, or has stopped cleanly, needs nobody")
  func healthy() {
    let changes: [(inout HeldReport) -> Void] = [
      { _ in }, { $0.report.running = onV1 }, { $0.report.isChanging = true },
      { $0.report.download = .init(version: 2, receivedBytes: 1, contentBytes: 9) },
      { $0.report.failingCheck = .init(duration: .seconds(3), output: "starting") },
      { $0.report.failure = failure(.exec, at: 3) },
      { ($0.report.failure, $0.report.isRetrying) = (failure(.check), true) },
      { ($0.report.hasEnded, $0.age) = (true, .seconds(86_400)) },
      { ($0.report.hasEnded, $0.report.isHealthy) = (true, false) },
      { ($0.report.follows, $0.report.running, $0.age) = (false, onV1, .seconds(3600)) },
      { $0.isReloaded = true },
    ]
    for (index, change) in changes.enumerated() {
      #expect(kinds(status([machine("web", change)])) == [], "\(index)")
    }
  }

  @Test("each trouble of a machine has one name")
  func troubles() {
    let rows: [(FleetProblem.Kind, (inout HeldReport) -> Void)] = [
      (.failed, { ($0.report.running, $0.report.failure) = (onV1, failure(.check)) }),
      (.failed, { ($0.report.follows, $0.report.hasStopped) = (false, true) }),
      (.failed, { ($0.report.follows, $0.report.failure) = (false, failure(.exec)) }),
      (.failed, { ($0.isReloaded, $0.report.failure) = (true, failure(.exec)) }),
      (.unhealthy, { $0.report.isHealthy = false }),
      (.unhealthy, { ($0.isReloaded, $0.report.isHealthy) = (true, false) }),
      (.held, { ($0.report.running, $0.report.failure) = (onV1, failure(.held)) }),
      (.silent, { $0.age = .seconds(31) }),
      (.silent, { ($0.age, $0.report.isHealthy) = (.seconds(31), false) }),
    ]
    for (index, row) in rows.enumerated() {
      #expect(kinds(status([machine("web", row.1)])) == [row.0], "\(index)")
    }
  }

  @Test("a problem counts its machines by channel, and names the first ones")
  func texts() {
    let failed = (1...5).map { number in machine("web-\(number)") { $0.report.failure = failure(.exec) } }
    let canary = machine("canary-1") { ($0.report.channel, $0.age) = ("canary", .seconds(120)) }
    let verdict = FleetVerdict(status(failed + [canary, machine()]))
    #expect(
      verdict.problems.map(\.text) == [
        "stable: 5 machines have failed (web-1, web-2, web-3 and 2 more): no space",
        "canary: 1 machine is silent (canary-1): no report for 2 min",
      ])
    #expect(verdict.machines == 6)
  }

  @Test("a rollout needs a person once the group has stopped it, or has left a machine on a dropped version")
  func rollouts() {
    let onCandidate = machine { $0.report.running = MachineReport.Content(version(3)) }
    #expect(kinds(status([onCandidate], [rollout(.advancing)])) == [])
    #expect(kinds(status([onCandidate], [rollout(.returning, .rollback)])) == [])
    #expect(kinds(status([machine()], [rollout(.dropped, .rollback)])) == [])
    #expect(kinds(status([machine()], [rollout(.returning, .failed)])) == [.halted])
    #expect(kinds(status([onCandidate], [rollout(.dropped, .failed)])) == [.halted, .droppedVersion])
    #expect(kinds(status([onCandidate], [rollout(.dropped, .rollback)])) == [.droppedVersion])
    #expect(kinds(status([onCandidate], [haltedReturn()])) == [.halted, .droppedVersion])

    var sick = onCandidate
    sick.report.isHealthy = false
    let verdict = FleetVerdict(status([sick], [haltedReturn()]))
    #expect(verdict.problems.map(\.kind) == [.halted, .unhealthy, .droppedVersion] && verdict.machines == 1)
  }

  @Test("a failed release needs nobody once all machines are healthy on the channel's version")
  func recovery() {
    let dropped = [rollout(.dropped, .failed)]
    let returned = machine { $0.report.failure = failure(.exec, at: 3) }
    let sick = machine("sick") { $0.report.isHealthy = false }
    let canary = machine("canary") { ($0.report.channel, $0.report.isHealthy) = ("canary", false) }
    #expect(kinds(status([returned], dropped)) == [])
    #expect(kinds(status([returned, sick], dropped)) == [.halted, .unhealthy])
    #expect(kinds(status([returned, canary], dropped)) == [.unhealthy])
  }

  @Test("held machines are counted among the failed ones, and on their own")
  func held() {
    let held = machine("held") { ($0.report.running, $0.report.failure) = (onV1, failure(.held)) }
    let fleet = status([held, machine { $0.report.failure = failure(.exec) }])
    #expect(fleet.counts[.failed] == 2 && fleet.counts.held == 1)
    #expect(fleet.groups.map(\.counts.held) == [0, 1] && fleet.machines.map(\.isHeld) == [true, false])
  }

  @Test("the list is incomplete if reports are out of reach, but not because a member has just started")
  func members() {
    func judged(_ change: (inout RolloutStatus.Member) -> Void) -> [FleetProblem.Kind] {
      var fleet = status([machine { ($0.isReloaded, $0.age) = (true, .seconds(40)) }])
      var member = RolloutStatus.Member(node: 2, address: "b:7400")
      member.isStarting = true
      change(&member)
      fleet.members = [member]
      return kinds(fleet)
    }
    #expect(judged { _ in } == [])
    #expect(judged { $0.isStarting = false } == [.silent])
    #expect(judged { ($0.error, $0.isCovered) = ("refused", true) } == [])
    #expect(judged { $0.error = "refused" } == [.incompleteList])
    #expect(judged { $0.isRefusing = true } == [.incompleteList])
  }

  @Test(
    "a verdict is provisional while a machine may still be looking for a restarted member",
    arguments: [5, 40])
  func provisional(age: Int) {
    var fleet = status([machine { ($0.isReloaded, $0.age) = (true, .seconds(age)) }])
    fleet.members = [RolloutStatus.Member(node: 2, address: "b:7400")]
    #expect(!FleetVerdict(fleet).isProvisional)
    fleet.members[0].isStarting = true
    #expect(FleetVerdict(fleet).isProvisional == (age == 40))
  }

  @Test("a mirror may be five minutes behind, or as far as the caller allows")
  func mirror() {
    #expect(FleetVerdict(status([]), mirrorLag: .seconds(300)).isHealthy)
    let late = FleetVerdict(status([]), mirrorLag: .seconds(172_800))
    #expect(late.problems.map(\.text) == ["the mirror is 2 d behind its source"])
    #expect(late.waysOut.map(\.command) == [.restartMirror])
    #expect(FleetVerdict(status([]), mirrorLag: .seconds(7200), lagLimit: .seconds(86_400)).isHealthy)
  }

  @Test("a shortened list says so, and the second query has the silent machine behind the others")
  func longList() {
    let behind = (0..<1200).map { number in machine("web-\(number)") { $0.report.running = onV1 } }
    let fleet = behind + [machine("lost") { $0.age = .seconds(60) }]
    let first = RolloutStatus(fleet, versions: versions, ChannelOverview.query(for: nil))
    let second = RolloutStatus(fleet, versions: versions, ChannelOverview.query(for: nil, after: first))
    #expect(!first.listsAllButCurrent && second.listsAllButCurrent && kinds(second) == [.silent])
  }
}

@Suite struct FleetEventTests {
  private func events(_ rollout: BatchRollout, since: UInt64, after known: BatchRollout? = nil)
    -> [FleetEvent]
  {
    FleetEvent.events(of: rollout, in: .default, since: LogIndex(since), after: known)
  }

  @Test("each step of a rollout is announced once, and a new leader does not start it again")
  func steps() {
    let started = rollout(.advancing)
    #expect(
      events(started, since: 10).map(\.text) == [
        "the rollout of v3 to default:stable was started in batches of 1 by root@laptop"
      ])
    var advanced = started
    advanced.revision = LogIndex(12)
    #expect(events(advanced, since: 11, after: started).isEmpty && events(advanced, since: 12).isEmpty)

    var returning = rollout(.returning, .failed)
    (returning.phaseStart, returning.revision) = (LogIndex(13), LogIndex(13))
    #expect(events(returning, since: 13, after: advanced).map(\.kind) == [.drop])
    #expect(events(returning, since: 10).map(\.kind) == [.rollout, .drop])
    var halted = returning
    (halted.cursor.batch, halted.revision) = (1, LogIndex(14))
    #expect(events(halted, since: 14, after: returning).map(\.kind) == [.halt])
    #expect(events(halted, since: 15).isEmpty)
    var ended = returning
    (ended.phase, ended.phaseStart, ended.revision) = (.dropped, LogIndex(15), LogIndex(15))
    #expect(events(ended, since: 15, after: halted).map(\.kind) == [.resume])
    #expect(events(ended, since: 15, after: returning).isEmpty)
  }

  @Test("a move is one printable line, whatever its message")
  func moves() {
    func event(from: UInt64, _ message: String) -> FleetEvent {
      let note = VersionNote(
        session: SessionID(high: 1, low: 1), time: 0, writer: "<token-ci-7218f632> root@runner, process 7",
        message: message)
      let move = TagMove(
        from: VersionNumber(from), to: VersionNumber(2), index: LogIndex(5), note: note, isRollback: false)
      return FleetEvent(move, of: .stable, in: .default, versionMessage: "New prices\n\nIts body")
    }
    #expect(event(from: 1, "").text == "v2 was released to default:stable by ci on runner: New prices")
    #expect(event(from: 3, "").text == "default:stable was rolled back from v3 to v2 by ci on runner")
    #expect(event(from: 1, "\u{1b}[2J\u{202e}").text.hasSuffix(#": \x1b[2J\u{202e}"#))
  }

  @Test(
    "a short writer has no id and no process",
    arguments: [
      ("root@laptop, process 4711", "root@laptop"), ("<alice> root@laptop, process 1", "alice on laptop"),
      ("<token-ci-7218f632> a job", "ci (a job)"), ("<alice>", "alice"), ("", ""), ("a <b", "a <b"),
      ("mirror of group 0123 <token-west-7218f632>", "the mirror (west)"),
      ("mirror of group 0123", "the mirror"),
    ])
  func writers(writer: String, short: String) { #expect(WriterText.short(writer) == short) }

  @Test("a full backlog keeps the latest verdict of each keyspace")
  func backlog() throws {
    var announcer = VerdictAnnouncer()
    let problems = FleetVerdict(status([machine { $0.age = .seconds(60) }])).problems
    _ = announcer.observe(problems, now: .zero)
    let news = announcer.observe(problems, now: .seconds(2))
    let verdict = FleetEvent(try #require(news), in: .default)
    let other = try #require(events(rollout(.advancing), since: 10).first)
    var backlog = EventBacklog()
    let dropped = ([verdict, verdict] + Array(repeating: other, count: 1000)).compactMap { backlog.add($0) }
    #expect(backlog.count == EventBacklog.capacity && dropped.count { $0.isVerdict } == 1)
    #expect(backlog.takeFirst() == verdict)
  }
}

@Suite struct VerdictAnnouncerTests {
  private typealias Message = (second: Int, machines: Int)

  private func problems(_ sick: [Int], channels: Int = 1) -> [FleetProblem] {
    let fleet = sick.map { number in
      machine("web-\(number)") { ($0.report.channel, $0.report.isHealthy) = ("c\(number % channels)", false) }
    }
    return FleetVerdict(status(fleet)).problems
  }

  /// Observes as a leader does: after a change, and when the announcer asks for it.
  private func messages(for seconds: Int, channels: Int = 1, sick: (Int) -> [Int]) -> [Message] {
    var announcer = VerdictAnnouncer()
    var last: [Int] = []
    return (0..<seconds).compactMap { second in
      let (now, machines) = (Duration.seconds(second), sick(second))
      guard machines != last || announcer.nextCheck.map({ $0 <= now }) == true else { return nil }
      last = machines
      let news = announcer.observe(problems(machines, channels: channels), now: now)
      return news.map { (second, $0.problems.reduce(0) { $0 + $1.machines }) }
    }
  }

  @Test("a failure and its recovery are one message each, and a blip is none")
  func incident() {
    let seen = messages(for: 600) { (10..<100).contains($0) || $0 == 400 ? [1] : [] }
    #expect(seen.map(\.second) == [12, 105] && seen.map(\.machines) == [1, 0])
  }

  @Test("a further machine is news, even an hour later")
  func growth() {
    #expect(messages(for: 5000) { $0 < 4000 ? [1] : [1, 2] }.map(\.machines) == [1, 2])
  }

  @Test("a thousand machines that fail within half a minute make a few messages", arguments: [1, 50])
  func crowd(channels: Int) {
    let seen = messages(for: 400, channels: channels) { second in
      Array(0..<(second < 200 ? min(1000, second * 40) : max(0, 1000 - (second - 200) * 40)))
    }
    #expect(seen.count <= 6 && seen.contains { $0.machines == 1000 })
    #expect(seen.last?.machines == 0 && seen.last?.second ?? .max <= 230)
  }

  @Test("a flapping machine soon counts as sick", arguments: [1, 4, 10, 60, 400])
  func flapping(halfPeriod: Int) {
    let seen = messages(for: 7200) { ($0 / halfPeriod).isMultiple(of: 2) ? [1] : [] }
    #expect((1...7).contains(seen.count) && seen.last?.machines == 1)
  }

  @Test("once a verdict stays, the last message tells it", arguments: 1...20)
  func settles(seed: Int) {
    var random = SplitMix64(seed: seed)
    var history: [[Int]] = []
    while history.count < 300 {
      let sick = (0..<4).filter { _ in Int.random(in: 0..<3, using: &random) == 0 }
      history += Array(repeating: sick, count: .random(in: 1...40, using: &random))
    }
    let final = history[history.count - 1]
    let seen = messages(for: history.count + 1000, channels: 4) { $0 < history.count ? history[$0] : final }
    #expect(seen.last?.machines ?? 0 == final.count)
  }
}
