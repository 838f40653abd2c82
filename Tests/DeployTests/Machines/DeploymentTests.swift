import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffDeploy

@Suite struct DeploymentTests {
  private static func content(_ number: UInt64) -> MachineReport.Content {
    .init(version: number, root: SHA256.digest([UInt8(number)]))
  }

  /// A follower that runs v1, and has resolved a version of 100 MB.
  private struct Follower {
    var machine: DeploymentMachine
    var site = SiteState()

    init(_ change: (inout DeploymentSettings) -> Void = { _ in }) {
      var settings = DeploymentSettings()
      settings.mode = .following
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
      machine.begin(at: site, now: .seconds(second))
      machine.offered(.init(content(number), bytes: 100_000_000))
      for event in [.resolved(hasTarget: true, nil, freeBytes: free)] + events {
        machine.step(event, now: .seconds(second))
      }
      site = machine.site
      return machine.action
    }
  }

  @Test("a machine without a good tree asks for its channel's, and keeps reporting the failure")
  func fallback() {
    func newMachine(fallsBack: Bool) -> Follower {
      var follower = Follower { settings in
        settings.commands = [.exec]
        settings.recovery = fallsBack ? .goodTreeOrVersion : .goodTree
      }
      follower.site = SiteState()
      follower.round(2, .built(isNew: true), .switched(to: "second"), .commandFailed("exit 1"))
      return follower
    }
    #expect(newMachine(fallsBack: false).machine.action == .prune(previous: nil))
    var follower = newMachine(fallsBack: true)
    #expect(follower.machine.action == .fallBack)

    // A process that is killed here continues from the saved rejection.
    follower.machine = DeploymentMachine(follower.machine.settings)
    follower.machine.begin(at: follower.site, now: .zero)
    while case .goBack = follower.machine.action { follower.machine.step(.treeUnusable, now: .zero) }
    #expect(follower.machine.action == .fallBack)
    follower.machine.step(.treeUnusable, now: .zero)
    follower.site = follower.machine.site
    #expect(follower.site.record.rejection == nil)

    let good = SiteTree("first", .init(Self.content(1)))
    follower.round(2, .built(isNew: false), .commandFailed("exit 1"), .fellBack(to: good), .done)
    #expect(follower.site.activated == good)
    #expect(follower.report.running == Self.content(1) && follower.report.failure?.content == Self.content(2))
    #expect(follower.round(2) != .build(forbidsLoss: false))
    #expect(follower.round(3) == .build(forbidsLoss: false))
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
    let unseen = DeploymentSimulation.Sighting.allCases.filter { !seen.contains($0) }
    #expect(seeds.count < 100 || unseen.isEmpty, "never seen: \(unseen)")
  }

  @Test("a version that did not fit waits for clearly more space, another version, or an hour")
  func shortage() {
    var follower = Follower()
    follower.round(2, .failed(.diskFull, "full", freeBytes: 16_000_000), .treeUnusable, .nothingFreed)
    let cases: [(UInt64, UInt64, Int)] = [(2, 16_100_000, 600), (2, 17_000_000, 1), (3, 0, 1), (2, 0, 3600)]
    #expect(
      cases.map { follower.round($0, free: $1, at: $2) == .build(forbidsLoss: false) } == [
        false, true, true, true,
      ])
    follower.round(
      2, at: 3600, .failed(.diskFull, "full", freeBytes: 16_000_000), .treeUnusable, .nothingFreed)
    #expect(
      follower.round(2, free: 17_000_000, at: 7200)
        == .finish(.refused(.diskFull, "full; v2 waits for more disk space")))
  }

  @Test("content that the machine has run is known under any number, after a restart and without its tree")
  func knownContent() {
    var follower = Follower { $0.source = .tag }
    for number: UInt64 in 2...200 {
      follower.round(number, .built(isNew: true), .done, .switched(to: "tree \(number)"), .done, .done)
    }
    follower.site.record = follower.site.record.saved
    func isKnown(_ version: UInt64, root: UInt64, isRenumbered: Bool = false) -> Bool {
      var machine = DeploymentMachine(follower.machine.settings)
      machine.begin(at: follower.site, now: .zero)
      machine.offered(.init(.init(version: version, root: Self.content(root).root)))
      machine.offeredTarget(tagState: nil, isRenumbered: isRenumbered, isCandidate: false)
      return machine.target.isKnown(to: machine.live)
    }
    #expect(isKnown(201, root: 1) && isKnown(201, root: 199) && isKnown(7, root: 7, isRenumbered: true))
    #expect(isKnown(7, root: 250), "a rollback to a version that the machine has skipped")
    #expect(
      !isKnown(201, root: 201) && !isKnown(201, root: 200) && !isKnown(7, root: 250, isRenumbered: true))
  }

  @Test("a version that the deletion guard refuses is tried ever less often, and another one at once")
  func guardedVersion() {
    var follower = Follower { $0.safeguard = .hold }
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
    var single = Follower { $0.mode = .single }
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

  @Test(
    "without a good version anywhere, the command is retried, and each failure looks for a way back again")
  func noGoodTree() {
    var follower = Follower { ($0.commands, $0.recovery) = ([.exec], .goodTree) }
    follower.round(
      2, .built(isNew: true), .switched(to: "second"), .commandFailed("exit code 1"), .treeUnusable,
      .failed(.outage, "unreachable", freeBytes: 0), .done)
    #expect(follower.round(2, .built(isNew: false)) == .exec && follower.report.failure?.stage == .exec)
    #expect(
      follower.round(2, .built(isNew: false), .commandFailed("exit code 1"), .treeUnusable) == .goBack(.fetch)
    )
    follower.machine.step(.failed(.outage, "unreachable", freeBytes: 0), now: .zero)
    follower.site = follower.machine.site
    follower.round(2, .built(isNew: false), .done)
    #expect(follower.report.failure == nil && follower.report.isExecuted)
  }

  @Test(
    "after three starts without a result a command fails, and rests for ten minutes",
    arguments: [false, true])
  func startsWithoutResult(isCheck: Bool) {
    var follower = Follower { $0.commands = isCheck ? [.check, .exec] : [.exec] }
    if !isCheck { follower.site.current = .init("second", .init(Self.content(2))) }
    func starts(at second: Int) -> Bool {
      follower.round(2, at: second, .built(isNew: isCheck)) == (isCheck ? .check : .exec)
    }
    #expect([0, 1, 2, 3, 602, 603, 604].map(starts) == [true, true, true, false, false, true, false])
    #expect(follower.report.failure?.stage == (isCheck ? .check : .exec))
    follower.machine.retry()
    #expect(starts(at: 605))
  }

  @Test("a retry that arrives between the start of a round and its target gets another round")
  func retryEarlyInRound() {
    var follower = Follower { settings in
      settings.commands = [.exec]
      settings.recovery = .goodTree
    }
    follower.round(
      2, .built(isNew: true), .switched(to: "second"), .commandFailed("exit 1"), .switched(to: "first"), .done
    )
    #expect(follower.site.record.rejection?.content == Self.content(2))
    #expect(!follower.machine.rules.needsAnotherRound)

    follower.machine.begin(at: follower.site, now: .zero)
    follower.machine.retry()
    follower.machine.offered(.init(Self.content(2), bytes: 100_000_000))
    follower.machine.step(.resolved(hasTarget: true, nil, freeBytes: 0), now: .zero)
    #expect(follower.machine.action != .build(forbidsLoss: false))
    #expect(follower.machine.rules.needsAnotherRound)

    #expect(follower.round(2) == .build(forbidsLoss: false))
    #expect(!follower.machine.rules.needsAnotherRound)
  }

  @Test("a tree that is edited before its switch is repaired once in a round")
  func editedBeforeSwitch() {
    var follower = Follower { $0.commands = [.check] }
    let edits = TreeEdits(["a", "b", "c", "d", "e"].map { Array($0.utf8) })
    let attempt: [DeploymentMachine.Event] = [.built(isNew: true), .done, .treeEdited(edits)]
    #expect(follower.round(2, attempt[0], attempt[1], attempt[2]) == .build(forbidsLoss: false))
    for event in attempt { follower.machine.step(event, now: .zero) }
    #expect(follower.report.failure?.message.contains("edited: a, b, c and 2 more; --shared") == true)
    #expect(follower.report.running == Self.content(1))
  }

  @Test("only the version that directly replaces a waiting one inherits its deadline")
  func inheritedDeadline() {
    var follower = Follower { ($0.switchDelay, $0.commands) = (.seconds(30), [.check]) }
    follower.round(2, .built(isNew: true), .done, .done)
    follower.machine.note(.overtaken)
    for _ in 0..<2 { follower.machine.step(.done, now: .seconds(10)) }
    #expect(follower.machine.action == .finish(.withdrawn))
    follower.round(3, at: 10, .built(isNew: true), .commandFailed("exit code 1"))
    #expect(follower.round(3, at: 20, .built(isNew: true), .done) == .delay(.seconds(10)))
    #expect(follower.machine.switchTime == .seconds(30))
    #expect(follower.round(4, at: 900, .built(isNew: true), .done) == .delay(.seconds(30)))
  }

  @Test(
    "a rejected version that an earlier release has deployed again is left, unless its command has succeeded",
    arguments: [false, true])
  func deployedAgain(hasSucceeded: Bool) {
    var follower = Follower { ($0.commands, $0.recovery) = ([.exec], .goodTree) }
    follower.round(
      2, .built(isNew: true), .switched(to: "second"), .commandFailed("exit code 1"), .switched(to: "third"),
      .done)
    follower.site.current = .init("fourth", .init(.init(version: 2, root: nil)))
    if hasSucceeded { follower.site.activated = follower.site.current }
    follower.machine.begin(at: follower.site, now: .zero)
    #expect(follower.machine.action == (hasSucceeded ? .resolve : .goBack(.link)))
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
    var follower = Follower { ($0.commands, $0.recovery) = ([.exec], .goodTree) }
    follower.round(2, .built(isNew: true), .switched(to: "second"), .commandFailed("exit code 1"))
    var record = follower.site.record
    (record.trail, record.head, record.preserved) = (
      HistoryTrail(SimulatedChannel(using: &random).position), "head", ["a", "b"]
    )
    record.hold = DeploymentRecord(unreadableAt: "é").hold
    (record.attempts, record.runs) = (AttemptRecord(), RunRecord())
    #expect(DeploymentRecord(decoding: record.encode()) == record && record.rejection != nil)
    damage(record.encode(), using: &random) { DeploymentRecord(decoding: $0)?.encode() }
    for event in [.switched(to: "third"), .commandFailed("exit code 1")] as [DeploymentMachine.Event] {
      follower.machine.step(event, now: .zero)
    }
    follower.site = follower.machine.site
    follower.round(2)
    let attempts = follower.site.record.attempts
    #expect(attempts.secondChance != nil && attempts.displacedTree == "first")
    #expect(AttemptRecord(decoding: attempts.encode()) == attempts && attempts.starts[.exec]?.count == 1)
    damage(attempts.encode(), using: &random) { AttemptRecord(decoding: $0)?.encode() }
    damage(TrialRecord(tree: "third", hasStarted: true).encode(), using: &random) {
      TrialRecord(decoding: $0)?.encode()
    }
  }

  @Test("the first format of the attempts keeps its meaning")
  func attemptsFormat() throws {
    let unknownRoot: [UInt8] = [7, 0, 0, 0, 0, 0, 0, 0, 0]
    let fields: [[UInt8]] = [
      Array("SDTRYS01".utf8), [1], unknownRoot, [1], [2], unknownRoot, [3], [3, 4, 0], Array("tree".utf8),
      [4],
      unknownRoot, [1],
    ]
    let body = Array(fields.joined())
    let record = try #require(AttemptRecord(decoding: body + [UInt8](littleEndian: CRC32C(body).rawValue)))
    #expect(record.starts.mapValues(\.count) == [.check: 1, .exec: 3] && record.displacedTree == "tree")
    #expect(record.secondChance?.content.version == 7 && record.secondChance?.isUsed == true)
  }

  @Test("the first format of the runs keeps its meaning")
  func runsFormat() throws {
    let body = Array("SDRUNS01".utf8) + SHA256.digest([1]).bytes.prefix(8)
    let file = body + [UInt8](littleEndian: CRC32C(body).rawValue)
    let record = try #require(RunRecord(decoding: file))
    #expect(record.contains(Self.content(1)) && !record.contains(Self.content(2)) && record.encode() == file)
    var random = SplitMix64(seed: 1)
    damage(file, using: &random) { RunRecord(decoding: $0)?.encode() }
  }

  @Test("the first format of the failures keeps its meaning, and a reader skips what a later release adds")
  func failuresFormat() throws {
    let rejection: [UInt8] = [7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 116, 2, 0, 110, 111]
    func file(_ fields: [UInt8]...) -> [UInt8] {
      let body = Array("SDFAIL01".utf8) + fields.joined()
      return body + [UInt8](littleEndian: CRC32C(body).rawValue)
    }
    let first = file([1, 16, 0, 0, 0], rejection, [2, 0, 0, 0, 0])
    let record = try #require(FailureRecord(decoding: first))
    #expect(record.rejections.map { "\($0.content.name) \($0.tree) \($0.reason)" } == ["v7 t no"])
    #expect(record.hasSeenHalt && record.encode() == first)
    let skipped = file([9, 2, 0, 0, 0, 1, 2], [1, 17, 0, 0, 0], rejection, [5], [2, 1, 0, 0, 0, 5])
    #expect(FailureRecord(decoding: skipped) == record)
    let root = SHA256.digest([1])
    let later = file(
      [1, 16, 0, 0, 0], rejection, [3, 42, 0, 0, 0], [2, 0, 0, 0, 0, 0, 0, 0, 1], root.bytes, [5])
    let withObjections = try #require(FailureRecord(decoding: later))
    #expect(withObjections[objectionsTo: .init(version: 2, root: root)] == [.unhealthy, .triedRollback])
    #expect(withObjections.encode() == later)
    #expect(FailureRecord().encode() == [] && FailureRecord(decoding: []) == FailureRecord())

    var random = SplitMix64(seed: 1)
    for _ in 0..<testSize(20_000, sample: 2000) {
      var fields = Array(later[8..<Int.random(in: 9...later.count - 4, using: &random)])
      fields[.random(in: fields.indices, using: &random)] ^= .random(in: 1...255, using: &random)
      #expect(FailureRecord(decoding: file(fields).dropLast(4) + later.suffix(4)) == nil)
      guard let changed = FailureRecord(decoding: file(fields)) else { continue }
      #expect(FailureRecord(decoding: changed.encode()) == changed)
    }
  }

  private func damage(_ intact: [UInt8], using random: inout SplitMix64, recode: ([UInt8]) -> [UInt8]?) {
    for _ in 0..<testSize(20_000, sample: 2000) {
      var body = Array(
        intact.dropLast(Bool.random(using: &random) ? 4 : .random(in: 4..<intact.count, using: &random)))
      body[.random(in: body.indices, using: &random)] ^= .random(in: 1...255, using: &random)
      #expect(recode(body + intact.suffix(4)) == nil)
      let sealed = body + [UInt8](littleEndian: CRC32C(body).rawValue)
      #expect(recode(sealed) ?? sealed == sealed)
    }
  }
}
