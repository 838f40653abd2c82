import StreamDiffCore
import Testing

private let version = VersionLog.Version(number: 2, root: SHA256.digest([2]))
private let awaited = MachineReport.Content(version)
private let failure = MachineReport.Failure(.exec, at: awaited, message: "")

private func follower(
  _ name: String = "m", process: UInt64 = 1, age: Int = 0, _ change: (inout HeldReport) -> Void = { _ in }
) -> HeldReport {
  var held = HeldReport(MachineReport(name: name), from: .anonymous, age: .seconds(age))
  (held.report.follows, held.report.process, held.report.running) = (true, process, awaited)
  change(&held)
  return held
}

@Suite struct RolloutGateTests {
  private func verdict(_ goal: RolloutGate.Goal, _ reports: [HeldReport], isStarting: Bool = false)
    -> RolloutGate.Verdict
  {
    var status = RolloutStatus(
      reports, versions: [version], RolloutGate.query(for: goal, awaiting: awaited, on: ""))
    status.members = [.init(node: 1, address: "")]
    status.members[0].isStarting = isStarting
    return RolloutGate(goal, awaiting: awaited, status).verdict
  }

  @Test func allNeedsAFollowerAndACompleteList() {
    #expect(verdict(.all, [follower()]) == .done)
    #expect(verdict(.all, [follower()], isStarting: true) == .timeout)
    #expect(
      verdict(.all, [follower("once") { $0.report.follows = false }, follower { $0.report.hasEnded = true }])
        == .timeout)
  }

  @Test func whatBlocksAll() {
    func beside(_ other: HeldReport) -> RolloutGate.Verdict { verdict(.all, [follower("healthy"), other]) }
    #expect(beside(follower(age: 30)) == .timeout)
    #expect(beside(follower { $0.isReloaded = true }) == .timeout)
    #expect(beside(follower { $0.report.isChanging = true }) == .timeout)
    #expect(beside(follower { ($0.report.follows, $0.report.hasStopped) = (false, true) }) == .timeout)
    #expect(beside(follower(age: 900) { $0.report.interval = .seconds(300) }) == .timeout)
    #expect(beside(follower(age: 899) { $0.report.interval = .seconds(300) }) == .done)
    #expect(beside(follower { ($0.report.follows, $0.report.running) = (false, nil) }) == .done)
    #expect(beside(follower(age: 99) { $0.report.channel = "other" }) == .done)
    #expect(beside(follower(age: 99) { $0.report.hasEnded = true }) == .done)
    #expect(
      beside(follower(age: 99) { ($0.report.hasEnded, $0.report.failure) = (true, failure) }) == .failed)
  }

  @Test func aFollowerWhoseResultIsUnknownBlocksAll() {
    let once = follower(process: 2) { $0.report.follows = false }
    let doubtful = [
      [follower { $0.isNameShared = true }],
      [follower { ($0.report.hasEnded, $0.report.isChanging) = (true, true) }], [follower(age: 99), once],
    ]
    for reports in doubtful { #expect(verdict(.all, [follower("healthy")] + reports) == .timeout) }
    #expect(
      verdict(.all, [follower("healthy"), follower(age: 99) { $0.report.hasEnded = true }, once]) == .done)
  }

  @Test func aFailureOutlastsRestartsUntilTheNextResult() {
    let before = [
      follower("healthy"), follower(age: 5) { ($0.isReloaded, $0.report.failure) = (true, failure) },
    ]
    let starting = follower(process: 3) { $0.report.isStarting = true }
    #expect(verdict(.count(1), before) == .failed)
    #expect(verdict(.count(1), before + [starting]) == .failed)
    #expect(verdict(.count(1), before + [starting, follower(process: 2, age: 2)]) == .done)
  }

  @Test func processesOnTwoMembersShareANameOnlyIfTheyOverlap() {
    for (span, isShared) in [(8, false), (20, true)] {
      let reports = [follower(age: 9), follower(process: 2) { $0.span = .seconds(span) }]
      #expect(HeldReport.newest(of: reports).map(\.isNameShared) == [isShared])
    }
  }
}

@Suite struct FleetTableTests {
  private var table = ReportTable(limitPerIdentity: 3)

  @discardableResult
  private mutating func store(_ held: HeldReport, at second: Int) -> ReportTable.Outcome {
    table.store(held.report, in: .default, from: .anonymous, now: .seconds(second))
  }

  private mutating func names(at second: Int) -> [String] {
    table.reports(in: nil, now: .seconds(second)).values.joined().map(\.report.name).sorted()
  }

  @Test mutating func aLiveMachineDisplacesASilentOneButNoSlowOne() {
    store(follower("slow") { $0.report.interval = .seconds(300) }, at: 0)
    store(follower("dead"), at: 1)
    table.reload(follower("reloaded"), in: .default, now: .seconds(99))
    let outcomes = ["a", "b", "c"].map { store(follower($0), at: 100) }
    #expect(outcomes.last == .identityIsFull && names(at: 100) == ["a", "b", "slow"])
  }

  @Test mutating func followersStayForThirtyDaysAndSinglePullsForOne() {
    store(follower(), at: 0)
    store(follower("once") { $0.report.follows = false }, at: 0)
    let found = [86_399, 86_400, 30 * 86_400 - 1, 30 * 86_400].map { names(at: $0).count }
    #expect(found == [2, 1, 1, 0])
  }

  @Test(arguments: [2, 5, 100] as [UInt64]) mutating func anyNumberOfClonesIsNoticed(count: UInt64) {
    let outcomes = [0, 10].map { second in
      Set((1...count).map { store(follower(process: $0), at: second) == .stored(isNameShared: true) })
    }
    #expect(outcomes == [[false], [true]])
    #expect(store(follower(process: count), at: 60) == .stored(isNameShared: false))
  }

  @Test mutating func theEndOfAReplacedFollowerDoesNotHideItsSuccessor() {
    for held in [follower(), follower(process: 2), follower { $0.report.hasEnded = true }] {
      store(held, at: 0)
    }
    table.forget(ReportSelection(names: [], isSilent: true), in: .default, now: .zero)
    #expect(names(at: 0) == ["m"])
  }
}
