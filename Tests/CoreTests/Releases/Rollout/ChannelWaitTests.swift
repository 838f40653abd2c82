import StreamDiffCore
import Testing

private let version = VersionLog.Version(number: 2, root: SHA256.digest([2]))
private let awaited = MachineReport.Content(version)
private let failure = MachineReport.Failure(.exec, at: awaited, message: "")

private func machine(
  _ name: String = "m", runs: Bool = true, age: Int = 0, as identity: String = "token-site-10000000",
  _ change: (inout HeldReport) -> Void = { _ in }
) -> HeldReport {
  let reporter = ReporterIdentity(CallerIdentity(names: [.init(.common, identity.utf8)], role: nil))
  var held = HeldReport(MachineReport(name: name), from: reporter, age: .seconds(age))
  held.report.follows = true
  held.report.process = 1
  held.report.running = runs ? awaited : nil
  change(&held)
  return held
}

/// The gate after a wait has seen each list of reports in turn.
private func gate(
  _ goal: RolloutGate.Goal, _ polls: [HeldReport]..., member: (inout RolloutStatus.Member) -> Void = { _ in }
) -> RolloutGate {
  var gate: RolloutGate?
  for reports in polls {
    var status = RolloutStatus(
      reports, versions: [version], RolloutGate.query(for: goal, awaiting: awaited, on: ""))
    status.members = [.init(node: 1, address: "")]
    member(&status.members[0])
    gate = RolloutGate(goal, awaiting: awaited, status, after: gate)
  }
  return gate!
}

@Suite struct ChannelWaitTests {
  @Test func aChannelMayHaveNoMachineButCanariesMayNot() {
    let others = [
      machine("once") { $0.report.follows = false }, machine("stopped") { $0.report.hasEnded = true },
    ]
    #expect(gate(.connected, others).verdict == .done)
    #expect(gate(.canaries, others).verdict == .failed)
    #expect(gate(.canaries, others + [machine()]).verdict == .done)
  }

  @Test func aMachineThatWasSilentBlocksOnlyAPromotion() {
    let reports = [machine(), machine("dead", runs: false, age: 30)]
    let connected = gate(.connected, reports, reports)
    #expect(
      connected.verdict == .done && connected.required == 1
        && connected.silent.map(\.held.report.name) == ["dead"])
    #expect(gate(.canaries, reports).verdict == .failed)
  }

  @Test(arguments: [false, true]) func aMachineThatFallsSilentFailsTheWait(hasSwitched: Bool) {
    let result = gate(.connected, [machine(runs: false, age: 29)], [machine(runs: hasSwitched, age: 30)])
    #expect(result.verdict == .failed && result.lost.count == 1)
  }

  @Test func aRestartOfEitherSideIsAwaited() {
    let behind = [machine(runs: false)]
    let ended = [machine(runs: false) { $0.report.hasEnded = true }]
    #expect(gate(.connected, behind, ended).verdict == .timeout)
    #expect(gate(.connected, behind, ended, [machine()]).verdict == .done)
    #expect(gate(.connected, [machine { $0.isReloaded = true }]).verdict == .timeout)
  }

  @Test func machinesGetTimeToReconnectAfterAnOutageOfTheServer() {
    let saved = [machine(runs: false, age: 600) { $0.isReloaded = true }]
    #expect(gate(.connected, saved) { $0.isStarting = true }.verdict == .timeout)
    #expect(gate(.canaries, saved) { $0.isStarting = true }.verdict == .timeout)
    #expect(gate(.connected, saved).verdict == .done)
  }

  @Test func aMachineIsAwaitedJustAfterASinglePullUnderItsName() {
    func hidden(age: Int) -> [HeldReport] {
      let single = machine(runs: false, age: age) { held in
        held.report.follows = false
        held.hidesFollower = true
      }
      return [single]
    }
    #expect(gate(.connected, hidden(age: 1)).verdict == .timeout)
    #expect(gate(.canaries, hidden(age: 1), [machine()]).verdict == .done)
    let gone = gate(.connected, hidden(age: 1), hidden(age: 30))
    #expect(gone.verdict == .done && gone.silent.count == 1)
  }

  @Test func stoppingAFailedMachineDoesNotHideItsFailure() {
    func stopped(age: Int) -> [HeldReport] {
      let failed = machine(runs: false, age: age) { held in
        held.report.hasEnded = true
        held.report.failure = failure
      }
      return [machine("healthy"), failed]
    }
    #expect(gate(.connected, stopped(age: 1)).verdict == .failed)
    #expect(gate(.connected, stopped(age: 999)).verdict == .done)
    #expect(gate(.canaries, stopped(age: 999)).verdict == .failed)
  }

  @Test func aMemberWhoseReportsAreMissingBlocksTheWait() {
    #expect(gate(.connected, [machine()]) { $0.isStarting = true }.verdict == .done)
    #expect(gate(.connected, [machine()]) { $0.error = "down" }.verdict == .timeout)
    #expect(gate(.canaries, []) { $0.error = "down" }.verdict == .timeout)
  }

  @Test func aMachineWithANewTokenCountsOnce() {
    let old = machine(runs: false, age: 8)
    let restarted = machine(as: "token-site-20000000") { $0.report.process = 2 }
    #expect(gate(.canaries, [old], [old, machine(as: "token-site-20000000")]).verdict == .done)
    #expect(gate(.canaries, [machine(runs: false, age: 99), restarted]).verdict == .done)
    #expect(gate(.canaries, [old, restarted]).required == 2)
    #expect(gate(.canaries, [machine(age: 99, as: "web-1"), restarted]).silent.count == 1)
  }

  @Test func namesakesWithTheirOwnTokensAreToldApartByTheirIDs() {
    func canary(id: UInt64?, token: Int, age: Int) -> HeldReport {
      machine(age: age, as: "token-site-\(token)0000000") { held in
        held.report.machineID = id
        held.report.process = UInt64(token)
      }
    }
    let dead = [canary(id: 1, token: 1, age: 99), canary(id: 2, token: 2, age: 98)]
    #expect(gate(.canaries, dead + [canary(id: 3, token: 3, age: 0)]).silent.count == 2)
    #expect(gate(.canaries, dead + [canary(id: nil, token: 3, age: 0)]).silent.count == 2)
    #expect(
      gate(.canaries, dead + [canary(id: 1, token: 3, age: 1), canary(id: 2, token: 4, age: 0)]).silent.count
        == 0)
    #expect(
      gate(.canaries, [canary(id: nil, token: 1, age: 99), canary(id: 1, token: 2, age: 0)]).silent.count == 0
    )
  }

  @Test(arguments: [5, 30]) func aMachineThatStopsCleanlyLeavesTheFleet(age: Int) {
    func verdict(
      _ goal: RolloutGate.Goal, beside others: [HeldReport],
      _ change: (inout MachineReport) -> Void = { _ in }
    )
      -> RolloutGate.Verdict
    {
      var stopped = machine(runs: false, age: age) { $0.report.hasEnded = true }
      change(&stopped.report)
      return gate(goal, others + [machine(runs: false)], others + [stopped]).verdict
    }
    let others = [machine("other")]
    #expect(verdict(.connected, beside: []) == .done)
    #expect(verdict(.canaries, beside: others) == .done)
    #expect(verdict(.canaries, beside: []) { $0.running = awaited } == .failed)
    #expect(verdict(.connected, beside: others) { $0.failure = failure } == .failed)
    let unfinished = verdict(.connected, beside: others) { report in
      report.running = awaited
      report.isChanging = true
    }
    #expect(unfinished == (age < 30 ? .timeout : .failed))
  }

  @Test func aShortTimeoutDoesNotWaitForARestart() {
    let waiting = gate(
      .connected, [machine(runs: false)], [machine(runs: false) { $0.report.hasEnded = true }])
    #expect(
      RolloutGate(.connected, awaiting: awaited, waiting.status, after: waiting, isLast: true).verdict
        == .done)
  }

  @Test func tooFewMachinesFailTheWaitOnceAllHaveAnswered() {
    func verdict(_ reports: HeldReport...) -> RolloutGate.Verdict {
      var gate = gate(.connected, reports)
      gate.rules.minimum = 2
      return gate.verdict
    }
    #expect(verdict() == .failed)
    #expect(verdict(machine(runs: false)) == .timeout)
    #expect(verdict(machine()) == .failed)
    #expect(verdict(machine(), machine("other")) == .done)
  }

  @Test func aReferenceDefaultsToStable() throws {
    #expect(try ChannelReference("site") == ChannelReference("site:stable"))
    #expect(try ChannelReference("site:canary").description == "site:canary")
    for text in ["", ".", "./public", "site:", ":canary", "site:v2", "host:7400:x"] {
      #expect(throws: ChannelReference.Fault.self) { try ChannelReference(text) }
    }
  }
}
