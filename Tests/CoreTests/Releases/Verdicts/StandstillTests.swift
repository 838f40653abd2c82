import StreamDiffCore
import Testing

private func content(_ number: UInt64) -> ReleasedContent {
  ReleasedContent(version: number, root: SHA256.digest([UInt8(number)]))
}

/// One follower of `stable` that runs v1, in a group of three. The channel moves to v2 when the test says so.
private struct Scene {
  var group = SimulatedReportGroup(voters: 3)
  var report = SimulatedReportGroup.report()
  var rollouts: [BatchRollout] = []
  private var moves = [VersionLog.Move(from: nil, to: 1)]

  init() {
    report.channel = "stable"
    report.running = content(1)
    group.settle()
    run(for: 10)
  }

  private var now: UInt64 { UInt64(group.time.seconds) }

  mutating func release() {
    var move = VersionLog.Move(from: moves[0].to, to: moves[0].to + 1)
    move.time = now
    moves.insert(move, at: 0)
  }

  /// Reports every 10 s.
  /// - Parameter members: take the reports in turn.
  mutating func run(
    for seconds: Int, at members: [Int] = [1], _ change: (inout MachineReport) -> Void = { _ in }
  ) {
    for round in 0..<seconds / 10 {
      group.time += .seconds(10)
      report.sequence += 1
      change(&report)
      group.store(report, at: members[round % members.count])
      group.settle()
    }
  }

  mutating func problems(at node: Int = 2) -> [FleetProblem] {
    let versions = moves.map { move in
      var version = VersionLog.Version(number: move.to, root: SHA256.digest([UInt8(move.to)]))
      if move.to == moves[0].to { version.tags = ["stable"] }
      return version
    }
    var reports = group.status(at: node).machines.map(\.held)
    // The simulated group knows no rollouts, and so has cleared the turn.
    reports[0].report.turn = report.turn
    var status = RolloutStatus(reports, versions: versions, RolloutQuery(), rollouts: rollouts)
    status.measureStandstills(versions: versions, now: now) { [moves] _ in moves }
    return FleetVerdict(status).problems
  }

  mutating func kinds(at node: Int = 2) -> [FleetProblem.Kind] { problems(at: node).map(\.kind) }
}

private func download(_ report: inout MachineReport, adding bytes: UInt64) {
  let total = (report.download?.receivedBytes ?? 20_000) + bytes
  report.download = MachineReport.Download(version: 2, receivedBytes: total, contentBytes: 0)
}

@Suite struct StandstillTests {
  private var scene = Scene()

  @Test("the ten minutes count from the release, however long the machine was idle before")
  mutating func limit() {
    scene.run(for: 900)
    scene.release()
    scene.run(for: 590)
    #expect(scene.kinds() == [])
    scene.run(for: 20)
    let text = scene.problems().map(\.text)
    #expect(
      text.count == 1 && text[0].hasPrefix("stable: 1 machine is stalled (m): no progress towards v2 for 10"))
    scene.run(for: 10) { $0.running = content(2) }
    #expect(scene.kinds() == [])
  }

  @Test("frequent releases do not hide a machine that takes none, and do not stall one that keeps up late")
  mutating func releases() {
    var late = Scene()
    for number in UInt64(1)...4 {
      scene.release()
      scene.run(for: 200)
      late.release()
      late.run(for: 200) { $0.running = content(number) }
    }
    #expect(scene.kinds() == [.stalled])
    #expect(late.kinds() == [])
  }

  @Test(
    "a slow download and long work on files are progress, and heartbeats are not",
    arguments: [("download", false), ("files", false), ("heartbeats", true)])
  mutating func progress(work: String, isStalled: Bool) {
    scene.release()
    scene.run(for: 900) { report in
      if work == "files" { report.workSteps += 1 }
      download(&report, adding: work == "download" ? 10_000 : 1500)
    }
    #expect(scene.kinds() == (isStalled ? [.stalled] : []))
  }

  @Test("the time that --spread or a batch takes does not count", arguments: [true, false])
  mutating func waits(isSpread: Bool) {
    scene.release()
    scene.run(for: 900) { report in
      guard !isSpread else { return report.remainingDelay = .seconds(60) }
      report.turn = TurnReport(place: 1)
      report.turn?.phaseStart = LogIndex(10)
      report.turn?.standing = .ready
    }
    #expect(scene.kinds() == [])
    scene.run(for: 500) { ($0.remainingDelay, $0.turn) = (nil, nil) }
    #expect(scene.kinds() == [])
    scene.run(for: 120)
    #expect(scene.kinds() == [.stalled])
  }

  @Test("a halt holds its machines, but one that does not prepare for its turn is stalled")
  mutating func halt() {
    scene.release()
    scene.run(for: 700) { report in
      report.turn = TurnReport(place: 1)
      report.turn?.phaseStart = LogIndex(10)
    }
    let note = VersionNote(session: SessionID(high: 1, low: 1), time: 0, writer: "")
    let policy = BatchPolicy(size: .machines(1))
    scene.rollouts = [
      BatchRollout(.rollingBack, to: content(2), on: .stable, policy: policy, note: note, at: LogIndex(10))
    ]
    #expect(scene.kinds() == [.stalled])
    scene.rollouts[0].phase = .halted
    #expect(scene.kinds() == [.halted])
  }

  @Test("a process that keeps dying is stalled, although each one downloads, and reports to another member")
  mutating func deaths() {
    scene.release()
    for process in 2...40 {
      scene.report.process = UInt64(process)
      scene.report.isStarting = true
      scene.report.download = nil
      scene.run(for: 20, at: [process % 3 + 1]) { download(&$0, adding: 5_000_000) }
    }
    #expect(scene.problems().map(\.kind) == [.stalled])
    #expect(scene.problems().first?.detail.hasSuffix("its process has died 38 times") == true)
  }

  @Test("a supervisor that waits for minutes after each death does not start the time again")
  mutating func backoff() {
    scene.release()
    scene.report.isStarting = true
    for process in UInt64(2)...7 {
      scene.group.time += .seconds(300)
      scene.report.process = process
      scene.run(for: 10)
    }
    #expect(scene.kinds() == [.stalled])
  }

  @Test("every member knows the time, also after a restart and the loss of the member that has measured it")
  mutating func members() {
    scene.release()
    scene.run(for: 400)
    scene.group.restart(1)
    scene.run(for: 100)
    scene.group.isolated = [1]
    scene.run(for: 120, at: [3])
    #expect(scene.kinds(at: 2) == [.stalled])
    #expect(scene.kinds(at: 3) == [.stalled])
  }

  @Test("a machine that was switched off gets its ten minutes, and a single pull is never stalled")
  mutating func absence() {
    scene.release()
    scene.group.time += .seconds(86_400)
    scene.report.process += 1
    scene.run(for: 500)
    #expect(scene.kinds() == [])
    scene.run(for: 200) { $0.follows = false }
    #expect(scene.kinds() == [])
  }

  @Test("work on files counts once in an interval, and a repeated build does not count by itself")
  func workMeter() {
    var meter = WorkMeter()
    let samples: [(version: UInt64, second: Int, megabytes: UInt64)] = [
      (2, 0, 1), (2, 10, 50), (2, 30, 50), (2, 60, 50), (2, 500, 50), (3, 501, 50),
    ]
    let steps = samples.map { sample in
      meter.observe(building: content(sample.version), now: .seconds(sample.second)) {
        sample.megabytes << 20
      }
      return meter.steps
    }
    #expect(steps == [1, 1, 2, 2, 2, 3])
  }
}
