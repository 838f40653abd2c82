import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffPublish

@Suite final class ReleaseTests {
  private var server = ReleaseServer()

  init() { server.addMachines(3, on: .stable) }

  private func run(_ job: ReleaseJob) -> ReleaseJob {
    var job = job
    job.run(on: &server)
    return job
  }

  /// Builds from 100 on are broken.
  @discardableResult
  private func publish(
    _ id: UInt64, on channel: VersionTag = .stable, via: VersionTag? = nil, waits: Bool = true
  ) -> ReleaseJob {
    var job = ReleaseJob(.publish(via: via), ReleaseContent(id: id, isBroken: id >= 100), on: channel)
    job.waits = waits
    return run(job)
  }

  @discardableResult
  private func rollBack() -> ReleaseJob { run(ReleaseJob(.rollback(to: nil, condition: .any))) }

  private func promote(approving version: UInt64? = nil) -> ReleaseMachine.Outcome? {
    run(ReleaseJob(.promote(from: .canary, approved: version))).outcome
  }

  @Test("under kills and lost answers, rollbacks win and lead to the last good version")
  func histories() {
    let environment = ProcessInfo.processInfo.environment
    let count = environment["STREAMDIFF_SEEDS"].flatMap { UInt64($0) } ?? testSize(1000, sample: 200)
    let seeds = environment["STREAMDIFF_SEED"].flatMap { UInt64($0) }.map { $0..<$0 + 1 } ?? 0..<count
    var seen: Set<String> = []
    for seed in seeds {
      do {
        var simulation = try ReleaseSimulation(seed: seed)
        try simulation.run(steps: 120)
        seen.formUnion(simulation.seen)
      } catch {
        Issue.record("\(error); replay: STREAMDIFF_SEED=\(seed) tools/test ReleaseTests")
      }
    }
    let calls = ["read", "survey", "push", "compare", "tag", "move", "untag", "readNaming", "renew", "wait"]
    let results = [
      "unchanged", "overtaken", "rollback", "skippingRollback", "rolledBackMeanwhile", "movedMeanwhile",
      "older",
      "withdrawn", "canariesFailed", "alreadyRolledBack",
    ]
    let unseen = Set(results + calls.flatMap { ["kill: \($0)", "lost answer: \($0)"] }).subtracting(seen)
    #expect(seeds.count < 200 || unseen.isEmpty, "never seen: \(unseen)")
  }

  @Test func aConditionalMoveTakesTwoCalls() {
    publish(1)
    #expect(publish(2).calls == ["read", "push", "read", "move", "wait"])
    #expect(rollBack().calls == ["read", "move", "wait"])
  }

  @Test(arguments: [true, false]) func theLastGoodVersionOutlivesAnyNumberOfFailures(waits: Bool) {
    publish(1)
    for id in UInt64(100)..<140 { publish(id, waits: waits) }
    #expect(publish(2).machine.undo?.version.number == 1)
    #expect(server.marks == ["stable+before-v42"])
    #expect(rollBack().stage?.version.number == 1)
    #expect(rollBack().outcome == .refused(.alreadyRolledBack(to: 1)))
    #expect(throws: VersionRefusal.self) { try self.server.move(.stable, to: nil) }
  }

  @Test func aRollbackSaysWhatItSkips() {
    server.keep = 10
    for id: UInt64 in [1, 100, 2, 101, 2] { publish(id) }
    let target = rollBack().stage?.rollback
    #expect(
      target?.version.number == 1 && target?.skippedAsFailed == [4, 2] && target?.skippedAsEqual == [3])
  }

  @Test func aChannelThatHasOnlyFailedHasNoWayBack() {
    for id: UInt64 in [100, 101] { publish(id) }
    #expect(publish(1).machine.undo == nil)
    #expect(rollBack().outcome == .refused(.noGoodVersion))
  }

  @Test(arguments: ["none", "silent", "single pulls"])
  func withoutCurrentReportsARollbackLeadsToThePreviousVersion(reports: String) {
    publish(1)
    for offset in server.machines.indices {
      server.machines[offset].age = .seconds(3600)
      server.machines[offset].report.follows = reports == "silent"
    }
    if reports == "none" { server.machines = [] }
    for id: UInt64 in [2, 3] { publish(id, waits: false) }
    #expect(rollBack().stage?.version.number == 2)
  }

  @Test func aVersionWhoseCommandHangsIsNotGood() {
    for id: UInt64 in [1, 2] { publish(id) }
    for offset in server.machines.indices { server.machines[offset].report.isChanging = true }
    publish(100, waits: false)
    #expect(rollBack().stage?.version.number == 1)
  }

  @Test func reportsFindTheGoodVersionAfterAnOlderClient() throws {
    publish(1)
    for id: UInt64 in [100, 101] { try server.move(.stable, to: server.push(.init(id: id, isBroken: true))) }
    server.settle()
    #expect(rollBack().stage?.version.number == 1)
  }

  @Test func aFullTableOfTagsCostsTheMarkAndNotTheRelease() throws {
    for id in UInt64(3)..<100 { try server.tag(server.push(.init(id: id)), as: VersionTag("release-\(id)")!) }
    for id: UInt64 in [1, 100] { publish(id) }
    let job = publish(2)
    #expect(job.outcome == .done && job.stage?.unretained == 98 && server.version(of: .stable) == 100)
  }

  @Test func aVersionThatExpiresBeforeItsMoveIsPushedAgain() {
    server.keep = 1
    var job = ReleaseJob(.publish(via: nil), .init(id: 1))
    job.run(on: &server, until: "move")
    publish(2, on: .canary)
    #expect(run(job).outcome == .done && server.version(of: .stable) == 3)
  }

  @Test func equalContentReleasesTheHoldsAfterARestore() {
    publish(1)
    publish(2, on: .canary)
    #expect(publish(1).stage?.change == .unchanged && server.marks.isEmpty)
    server.restore()
    publish(1)
    #expect(server.naming(of: .stable) != nil && server.version(of: .stable) == 1)
  }

  @Test func aRollbackDoesNotLeadBehindWhatTheMachinesRanBeforeARestore() {
    for id: UInt64 in [1, 2] { publish(id) }
    for offset in server.machines.indices {
      let restored = server.machines[offset].report.running
      server.machines[offset].report.failure = .init(.held, at: restored, message: "")
      server.machines[offset].report.running = .init(version: 3, root: ReleaseContent(id: 9).root)
    }
    // A rollback would not lead back to what the machines ran, so the job offers none.
    #expect(publish(3).machine.undo == nil)
    let refused = rollBack()
    #expect(refused.outcome == .refused(.noGoodVersion) && server.version(of: .stable) == 3)
    #expect(refused.machine.waysOut.map(\.destination) == [nil, 2, 1])
  }

  @Test func batchesRefuseOnlyToReleaseAllHoldsAtOnce() {
    publish(1)
    server.restore()
    for offset in server.machines.indices {
      let restored = server.machines[offset].report.running
      server.machines[offset].report.failure = .init(.held, at: restored, message: "")
      server.machines[offset].report.running = .init(version: 1, root: ReleaseContent(id: 9).root)
      server.machines[offset].report.turn = TurnReport(place: UInt64(offset))
    }
    func action(publishing id: UInt64) -> ReleaseMachine.Action {
      var job = ReleaseJob(.publish(via: nil), ReleaseContent(id: id))
      job.machine = ReleaseMachine(.publish(via: nil), on: .stable, batches: BatchPolicy(size: .machines(1)))
      job.run(on: &server, until: "move")
      return job.machine.action
    }
    let labels = server.machines.map(\.report.label)
    #expect(action(publishing: 1) == .finish(.refused(.holding(labels, on: .stable))))
    guard case .move(let move) = action(publishing: 2) else { return #expect(Bool(false), "no move") }
    #expect(move.pacing?.movesFirst == false)
  }

  @Test func equalContentStillReachesTheCanaries() {
    server.addMachines(1, on: .canary)
    publish(1)
    #expect(publish(1, via: .canary).outcome == .done && server.version(of: .canary) == 1)
    publish(100, via: .canary)
    #expect(publish(1, via: .canary).stage?.change == .unchanged)
    #expect(server.content(of: .canary)?.id == 1 && server.version(of: .stable) == 1)
  }

  @Test func anApprovalDoesNotLiftAWithdrawal() throws {
    server.addMachines(1, on: .canary)
    publish(1)
    publish(2, via: .canary)
    try server.tag(2, as: VersionTag("release-2")!)
    #expect(rollBack().stage?.channelsLeft == [.canary])
    let rollback = VersionLog.Move(try #require(server.moves[.stable]?.last))
    #expect(promote() == .refused(.withdrawn(2, by: rollback)))
    #expect(
      promote(approving: 1) == .refused(.unexpectedVersion(.canary, expected: .version(.first), found: 2)))
    #expect(promote(approving: 2) == .refused(.withdrawn(2, by: rollback)))
    let allowed = run(ReleaseJob(.promote(from: .canary, approved: 2), allowsWithdrawn: true))
    #expect(allowed.outcome == .done && server.version(of: .stable) == 2)
    publish(3)
    #expect(promote(approving: 2) == .refused(.older(2, than: 3)))
  }

  @Test(arguments: [200, 1]) func aNewMachineFallsBackOnlyIfMostOthersHaveFailed(listed: Int) {
    func fallback() -> UInt64? {
      var query = RolloutQuery()
      query.limit = listed
      let position = server.position(of: .stable)
      let others = FleetCensus(of: position, in: server.status(query), without: 1)
      return position.fallback(from: .init(position.current!), by: others)?.number
    }
    publish(1)
    publish(100, waits: false)
    for offset in server.machines.indices {
      #expect(fallback() == nil)
      server.deploy(on: offset)
    }
    #expect(fallback() == 1)
    server.machines.removeLast(2)
    #expect(fallback() == nil)
  }

  @Test func everyChannelHasMarksOfItsOwn() {
    var random = SplitMix64(seed: 1)
    let parts = ["a", "+", "-", "v1", "before", "+before-v1", "/", String(repeating: "x", count: 20)]
    var owners: [VersionTag: VersionTag] = [:]
    for _ in 0..<500 {
      let name = (0...Int.random(in: 0..<8, using: &random)).map { _ in parts.randomElement(using: &random)! }
        .joined()
      if let parsed = ChannelMark(name) { #expect(parsed.tag.description == name) }
      guard let channel = VersionTag(name) else { continue }
      let mark = ChannelMark(.renewed, VersionNumber.maximum.rawValue, on: channel)
      #expect(ChannelMark.all(of: channel, among: [name, mark.tag.description]) == [mark])
      #expect(owners.updateValue(channel, forKey: mark.tag) ?? channel == channel)
    }
  }
}
