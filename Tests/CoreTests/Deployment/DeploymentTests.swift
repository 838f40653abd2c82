import Foundation
import StreamDiffCore
import Testing

@Suite struct DeploymentTests {
  private static func content(_ number: UInt64) -> MachineReport.Content {
    .init(version: number, root: SHA256.digest([UInt8(number)]))
  }

  /// A follower that runs v1, and has resolved a version of 100 MB.
  private struct Follower {
    var machine: DeploymentMachine
    var site = DeploymentMachine.Site()

    init(_ change: (inout DeploymentMachine.Settings) -> Void = { _ in }) {
      var settings = DeploymentMachine.Settings()
      settings.follows = true
      change(&settings)
      machine = DeploymentMachine(settings)
      site.current = .init("first", .init(content(1)))
      site.activated = site.current
    }

    var report: MachineReport {
      var report = MachineReport(name: "")
      machine.describe(in: &report)
      return report
    }

    @discardableResult
    mutating func round(
      _ number: UInt64, free: UInt64 = 0, at second: Int = 0, _ events: DeploymentMachine.Event...
    ) -> DeploymentMachine.Action {
      machine.begin(at: site)
      machine.offered(.init(content(number), bytes: 100_000_000))
      for event in [.resolved(hasTarget: true, nil, freeBytes: free)] + events {
        machine.step(event, now: .seconds(second))
      }
      site = machine.site
      return machine.action
    }
  }

  @Test("under any faults, the machine runs only good versions, reports the truth, and ends at the tag")
  func histories() {
    let environment = ProcessInfo.processInfo.environment
    let count = environment["STREAMDIFF_SEEDS"].flatMap { UInt64($0) } ?? testSize(500, sample: 100)
    let seeds = environment["STREAMDIFF_SEED"].flatMap { UInt64($0) }.map { $0..<$0 + 1 } ?? 0..<count
    var seen: Set<DeploymentSimulation.Sighting> = []
    for seed in seeds {
      var simulation = DeploymentSimulation(seed: seed)
      do { try simulation.run(rounds: 50) } catch {
        Issue.record("\(error); replay: STREAMDIFF_SEED=\(seed) tools/test DeploymentTests")
      }
      seen.formUnion(simulation.seen)
    }
    #expect(seeds.count < 100 || seen == Set(DeploymentSimulation.Sighting.allCases))
  }

  @Test("a version that did not fit waits for clearly more space, another version, or an hour")
  func shortage() {
    var follower = Follower()
    follower.round(2, .failed(.diskFull, "full", freeBytes: 16_000_000))
    let cases: [(UInt64, UInt64, Int)] = [(2, 16_100_000, 600), (2, 17_000_000, 1), (3, 0, 1), (2, 0, 3600)]
    #expect(
      cases.map { follower.round($0, free: $1, at: $2) == .build(forbidsLoss: false) } == [
        false, true, true, true,
      ])
    follower.round(2, at: 3600, .failed(.diskFull, "full", freeBytes: 16_000_000))
    #expect(
      follower.round(2, free: 17_000_000, at: 7200)
        == .finish(.refused(.diskFull, "full; v2 waits for more disk space")))
  }

  @Test("a version that the deletion guard refuses is tried ever less often, and another one at once")
  func guardedVersion() {
    var follower = Follower { $0.isUnattended = true }
    var attempts: [Int] = []
    for minute in 0..<300 where follower.round(2, at: 60 * minute) == .build(forbidsLoss: false) {
      follower.machine.step(.failed(.deletionGuard, "too many", freeBytes: 0), now: .seconds(60 * minute))
      attempts.append(minute)
    }
    #expect(
      attempts == [0, 1, 2, 3, 5, 8, 12, 18, 27, 41, 62, 93, 140, 200, 260]
        && follower.report.failure?.stage == .held)
    #expect(follower.round(3, at: 60 * 300) == .build(forbidsLoss: false))
  }

  @Test("names spread evenly, and a repeated round waits only for the rest of its delay")
  func spread() {
    var counts = [Int](repeating: 0, count: 10)
    for number in 0..<1000 {
      counts[
        Int(
          Follower { $0.spread(over: .seconds(10), as: "web-\(number)") }.machine.settings.switchDelay.seconds
        )] += 1
    }
    #expect(counts.allSatisfy { 70...130 ~= $0 })
    var follower = Follower { $0.switchDelay = .seconds(30) }
    #expect(
      [0, 20, 30].map { follower.round(2, at: $0, .built(isNew: true)) } == [
        .delay(.seconds(30)), .delay(.seconds(10)), .switchTree,
      ])
    #expect(follower.round(1, .built(isNew: true)) == .switchTree, "a repair waits")
  }

  @Test("only a follower prepares a spare tree, and it tries no tree again that got none")
  func spareTree() {
    var single = Follower { $0.follows = false }
    #expect(single.round(1, .built(isNew: false), .done) == .finish(.pulled))
    var follower = Follower()
    #expect(follower.round(1, .built(isNew: false), .done, .done) == .finish(.pulled))
    #expect(
      follower.round(1, .built(isNew: false), .done, .failed(.diskFull, "full", freeBytes: 0))
        == .finish(.pulled))
    #expect(follower.report.failure == nil)
    #expect(follower.round(1, .built(isNew: false), .done) == .finish(.pulled))
    #expect(follower.round(2, .built(isNew: true), .switched(to: "second"), .done) == .prepare)
  }

  @Test("without a usable tree to go back to, the command is retried, and its failure stands meanwhile")
  func noGoodTree() {
    var follower = Follower { ($0.hasExec, $0.rollsBack) = (true, true) }
    follower.round(
      2, .built(isNew: true), .switched(to: "second"), .commandFailed("exit code 1"), .treeUnusable, .done)
    #expect(follower.round(2, .built(isNew: false)) == .exec && follower.report.failure?.stage == .exec)
    #expect(
      follower.round(2, .built(isNew: false), .commandFailed("exit code 1")) == .prune(previous: "second"))
    follower.round(2, .built(isNew: false), .done)
    #expect(follower.report.failure == nil && follower.report.isExecuted)
  }

  @Test(
    "a rejected version that an earlier release has deployed again is left, unless its command has succeeded",
    arguments: [false, true])
  func deployedAgain(hasSucceeded: Bool) {
    var follower = Follower { ($0.hasExec, $0.rollsBack) = (true, true) }
    follower.round(
      2, .built(isNew: true), .switched(to: "second"), .commandFailed("exit code 1"), .switched(to: "third"),
      .done)
    follower.site.current = .init("fourth", .init(.init(version: 2, root: nil)))
    if hasSucceeded { follower.site.activated = follower.site.current }
    follower.machine.begin(at: follower.site)
    #expect(follower.machine.action == (hasSucceeded ? .resolve : .goBack))
    #expect((follower.report.failure == nil) == hasSucceeded)
  }

  @Test("a follower that has missed more elections than its group records goes on with a later version")
  func forgottenEpochs() {
    var random = SplitMix64(seed: 1)
    var server = SimulatedChannel(using: &random)
    server.publish(at: 1)
    let trail = HistoryTrail(server.position)
    server.publish(at: 2)
    for _ in 0..<EpochHistory.capacity { server.elect(using: &random) }
    #expect(
      !server.continues(trail) && trail.verdict(on: server.position, offersRunningRoot: false) == .follow)
  }

  @Test("a lost group that comes back after its restore is followed only to a new version")
  func replacedGroup() {
    var random = SplitMix64(seed: 1)
    var lost = SimulatedChannel(using: &random)
    lost.publish(at: 1)
    var restored = lost
    restored.restoreFromExport(at: 3, using: &random)
    let trail = HistoryTrail(restored.position, after: HistoryTrail(lost.position))
    lost.publish(at: 2)
    lost.elect(using: &random)
    #expect(trail.verdict(on: lost.position, offersRunningRoot: false) == .restored)
    lost.publish(at: 4)
    #expect(trail.verdict(on: lost.position, offersRunningRoot: false) == .follow)
  }

  @Test("a changed record is refused, or decodes to exactly its bytes if it has a new checksum")
  func damagedRecords() {
    var random = SplitMix64(seed: 1)
    var follower = Follower { ($0.hasExec, $0.rollsBack) = (true, true) }
    follower.round(2, .built(isNew: true), .switched(to: "second"), .commandFailed("exit code 1"))
    var record = follower.site.record
    (record.trail, record.head, record.preserved) = (
      HistoryTrail(SimulatedChannel(using: &random).position), "head", ["a", "b"]
    )
    record.hold = DeploymentRecord(unreadableAt: "é").hold
    let intact = record.encode()
    #expect(DeploymentRecord(decoding: intact) == record && record.rejection != nil)
    for _ in 0..<testSize(20_000, sample: 2000) {
      var body = Array(
        intact.dropLast(Bool.random(using: &random) ? 4 : .random(in: 4..<intact.count, using: &random)))
      body[.random(in: body.indices, using: &random)] ^= .random(in: 1...255, using: &random)
      #expect(DeploymentRecord(decoding: body + intact.suffix(4)) == nil)
      let sealed = body + [UInt8](littleEndian: CRC32C(body).rawValue)
      #expect(DeploymentRecord(decoding: sealed)?.encode() ?? sealed == sealed)
    }
  }
}
