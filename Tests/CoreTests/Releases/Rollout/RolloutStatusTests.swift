import StreamDiffCore
import Testing

/// Version `number`, by default with the content that the keyspace below has for it.
private func v(_ number: UInt64, content: UInt8? = nil) -> MachineReport.Content {
  MachineReport.Content(version: number, root: SHA256.digest([content ?? UInt8(number)]))
}

private func held(
  _ name: String = "m", on channel: String = "", runs running: MachineReport.Content?,
  failure: MachineReport.Failure? = nil,
  age: Int = 0, follows: Bool = true
) -> HeldReport {
  var report: MachineReport = MachineReport(name: name)
  report.channel = channel
  report.running = running
  report.failure = failure
  report.follows = follows
  return HeldReport(report, from: .anonymous, age: .seconds(age))
}

private func failed(_ content: MachineReport.Content?) -> MachineReport.Failure {
  .init(.check, at: content, message: "")
}

@Suite struct RolloutStatusTests {
  /// The newest is v3, "stable" names v2, and v1 is forgotten.
  private let versions: [VersionLog.Version] = [3, 2].map { (number: UInt8) in
    var version: VersionLog.Version = .init(number: UInt64(number), root: SHA256.digest([number]))
    version.tags = number == 2 ? ["stable"] : []
    return version
  }

  private func status(_ reports: [HeldReport], _ change: (inout RolloutQuery) -> Void = { _ in })
    -> RolloutStatus
  {
    var query: RolloutQuery = RolloutQuery()
    query.listsAll = true
    change(&query)
    return RolloutStatus(reports, versions: versions, query)
  }

  private static let states: [(HeldReport, RolloutStatus.State)] = [
    (held(runs: v(3)), .current), (held(runs: v(2)), .behind), (held(runs: nil), .behind),
    (held(on: "stable", runs: v(2)), .current), (held(on: "stable", runs: v(3)), .behind),
    (held(on: "missing", runs: v(3)), .behind), (held(runs: v(3, content: 9)), .behind),
    (held(runs: v(1, content: 3)), .current),
    (held(runs: MachineReport.Content(version: 3, root: nil)), .behind),
    (held(runs: v(2), failure: failed(v(3))), .failed), (held(runs: v(3), failure: failed(v(3))), .failed),
    (held(runs: v(3), failure: failed(nil)), .failed),
    (held(on: "stable", runs: v(2), failure: failed(v(3))), .current),
    (held(runs: v(3), age: 29), .current), (held(runs: v(3), age: 30), .silent),
    (held(runs: v(2), failure: failed(v(3)), age: 30), .silent),
    (held(runs: v(3), age: 9999, follows: false), .current),
  ]

  @Test("A machine that is deploying, or whose follower has ended, is neither current nor awaited")
  func unsettled() {
    var (changing, stopped) = (
      held("a", runs: v(3)), held("b", runs: v(3), failure: failed(v(4)), follows: false)
    )
    changing.report.isChanging = true
    stopped.report.hasStopped = true
    #expect(status([changing, stopped]).machines.map(\.state) == [.failed, .behind])
    #expect(status([changing, stopped, held(runs: v(3))]) { $0.awaited = v(3) }.awaitedRunning == 1)
  }

  @Test("A machine is judged by its content, its channel, its last failure and its age", arguments: states)
  func state(report: HeldReport, expected: RolloutStatus.State) {
    #expect(status([report]).machines.map(\.state) == [expected])
  }

  @Test("A number from before a drop or a restore is counted apart")
  func otherContent() {
    let running: [MachineReport.Content] = [v(3), v(3, content: 9), v(7), v(1)]
    let groups: [RolloutStatus.Group] = status(running.enumerated().map { held("m\($0)", runs: $1) }).groups
    #expect(groups.map(\.position.version) == [7, 3, 3, 1])
    #expect(groups.map(\.position.isOtherContent) == [true, false, true, false])
  }

  @Test("A keyspace without versions has nothing to be behind, except for a machine with a version")
  func unversioned() {
    let status: RolloutStatus = RolloutStatus(
      [held("a", runs: v(0)), held("b", runs: v(2))], versions: [], RolloutQuery())
    #expect(status.counts[.unversioned] == 1 && status.machines.map(\.held.report.name) == ["b"])
  }

  private static let waits: [(HeldReport, Int, Int)] = [
    (held(runs: v(3)), 1, 0), (held(runs: v(3), age: 30), 0, 0), (held(runs: v(3, content: 9)), 0, 0),
    (held(runs: v(3), age: 9999, follows: false), 1, 0), (held(runs: v(2), failure: failed(v(3))), 0, 1),
    (held(runs: v(3), failure: failed(v(3))), 0, 1), (held(runs: v(1), failure: failed(v(2))), 0, 0),
    (held(runs: v(2), failure: failed(v(3, content: 9))), 0, 0),
    (held(runs: v(2), failure: failed(nil)), 0, 0),
    (held(runs: v(1, content: 3), failure: failed(v(1, content: 3))), 0, 0),
    (held(runs: v(2), failure: failed(v(3)), age: 30), 0, 0), (held(on: "stable", runs: v(3)), 0, 0),
    (held(on: "stable", runs: v(2), failure: failed(v(3))), 0, 0),
  ]

  @Test("A wait counts only live machines, and only failures at its own version", arguments: waits)
  func awaited(report: HeldReport, running: Int, failures: Int) {
    let status: RolloutStatus = status([report]) {
      $0.awaited = v(3)
      $0.channel = ""
    }
    #expect(
      (status.awaitedRunning, status.awaitedFailed, status.machines.count) == (running, failures, failures))
  }

  @Test("The sequence orders the reports of one process, and the age those of different processes")
  func newest() {
    var early: HeldReport = held(runs: v(2), age: 1)
    var late: HeldReport = held(runs: v(3), age: 2)
    early.report.sequence = 7
    late.report.sequence = 8
    for reports in [[early, late], [late, early]] { #expect(status(reports).machines.map(\.held) == [late]) }
    early.report.process = 1
    for reports in [[early, late], [late, early]] { #expect(status(reports).machines.map(\.held) == [early]) }
  }

  @Test("Another identity or destination is another machine")
  func keys() {
    var reports: [HeldReport] = Array(repeating: held(runs: v(3)), count: 4)
    reports[1].identity = ReporterIdentity(name: "", key: SHA256.digest([1]))
    reports[2].report.destination = "/srv"
    #expect(status(reports).counts.total == 3)
  }

  @Test("Limits cut the lists but not the totals, and keep the failures and the largest groups")
  func limits() {
    let strays: [HeldReport] = (0...RolloutLimits.groups).map { held("a\($0)", on: "tag-\($0)", runs: nil) }
    let fleet: [HeldReport] = [held("y", runs: v(2)), held("z", runs: v(2), failure: failed(v(3)))]
    let status: RolloutStatus = status(strays + fleet) { $0.limit = 2 }
    #expect(
      status.machines.map(\.held.report.name) == ["z", "a0"] && status.counts.total == strays.count + 2)
    #expect(status.groups.count == RolloutLimits.groups && status.groups[0].counts.total == 2)
  }
}
