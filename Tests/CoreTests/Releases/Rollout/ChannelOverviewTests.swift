import StreamDiffCore
import Testing

private func version(_ number: UInt8, _ tags: String...) -> VersionLog.Version {
  var version = VersionLog.Version(number: UInt64(number), root: SHA256.digest([number]))
  version.tags = tags
  return version
}

private func move(_ from: UInt64?, _ to: UInt64, at time: UInt64 = 0) -> VersionLog.Move {
  var move = VersionLog.Move(from: from, to: to)
  move.time = time
  return move
}

/// A follower that runs v1.
private func machine(on channel: String, failure: MachineReport.Failure? = nil) -> HeldReport {
  var report = MachineReport(name: channel)
  report.channel = channel
  report.follows = true
  report.takesRetries = true
  report.running = MachineReport.Content(version(1))
  report.failure = failure
  return HeldReport(report, from: .anonymous, age: .zero)
}

private func overview(
  _ versions: [VersionLog.Version], _ moves: [String: [VersionLog.Move]], _ machines: [HeldReport] = []
) -> ChannelOverview {
  var log = VersionLog()
  log.versions = versions
  let reports = RolloutStatus(machines, versions: versions, ChannelOverview.query(for: nil))
  return ChannelOverview(log, moves: moves, reports, only: nil)
}

@Suite struct ChannelOverviewTests {
  @Test("a channel is stable, followed or moved, and never an auxiliary tag")
  func channels() {
    let moved = ["canary", "eu+before-vat", "stable+before-v2", "stable+renewed-v1"]
    var tagged = version(1, "stable", "release-1", "pulled")
    tagged.tags += moved
    let moves = Dictionary(uniqueKeysWithValues: moved.map { ($0, [move(nil, 1)]) })
    let found = overview([tagged], moves, [machine(on: "pulled"), machine(on: "stabel")])
    #expect(found.channels.map(\.name) == ["stable", "pulled", "stabel", "canary", "eu+before-vat"])
    #expect(
      found.waysOut.map { $0.line(in: .default) } == [
        "To create the channel: streamdiff publish SOURCE default:stabel"
      ])
  }

  @Test("the last five moves keep each channel's order, even if a clock has gone back")
  func order() {
    let moves = [
      "stable": [move(4, 2, at: 30), move(2, 4, at: 40), move(1, 2, at: 10), move(nil, 1, at: 5)],
      "canary": [move(3, 5, at: 50), move(nil, 3, at: 20)],
    ]
    let latest = overview([version(5, "canary"), version(2, "stable")], moves).latestMoves
    #expect(latest.map(\.move.to) == [5, 2, 4, 3, 2])
    #expect(latest.map(\.isRollback) == [false, true, false, false, false])
  }

  @Test("only a failure of the channel's content suggests a rollback, and never a second one")
  func steps() {
    func steps(_ stage: MachineReport.Failure.Stage, root: UInt8, from: UInt64?) -> [WayOut.Command] {
      let content = MachineReport.Content(version: 2, root: version(root).root)
      let failed = machine(on: "stable", failure: .init(stage, at: content, message: ""))
      return overview([version(2, "stable"), version(1)], ["stable": [move(from, 2)]], [failed]).waysOut.map(
        \.command)
    }
    let retry = WayOut.Command.retry(.stable, machine: nil)
    #expect(steps(.exec, root: 2, from: 1) == [.rollback(.stable, to: nil, batch: nil), retry])
    #expect(steps(.exec, root: 9, from: 1) == [retry])
    #expect(steps(.exec, root: 2, from: 3) == [.publish(.stable, batch: nil, bake: .zero), retry])
    #expect(steps(.exec, root: 2, from: nil) == [retry])
    #expect(steps(.held, root: 2, from: 1) == [.releaseHold])
  }
}
