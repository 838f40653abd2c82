import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffFiles

/// A source and a destination that answer a `PushMachine`, and check what it asks of them.
private struct SimulatedPush {
  static let live = VersionLog.Version(number: 1, root: numberedRoot(1))
  static let baselines: [Baseline?] = [
    nil, Baseline(version: nil, isNewest: false, substitutes: []),
    Baseline(version: nil, isNewest: false, substitutes: [], stable: live),
    Baseline(version: live, isNewest: true, substitutes: [live]),
    Baseline(version: live, isNewest: false, substitutes: [live]),
    Baseline(
      version: live, isNewest: false, substitutes: [VersionLog.Version(number: 2, root: numberedRoot(100))]),
  ]

  var settings = PushMachine.Settings()
  var baseline: Baseline?
  var passesChannel = true
  var passesNewest = true
  var isArchive = false
  var resumesDraft = false
  var healsAll = true
  /// Gives the fault of an action, from its position in the run.
  var fault: (Int, PushMachine.Action) -> PushMachine.Fault? = { _, _ in nil }

  private(set) var actions: [PushMachine.Action] = []
  private(set) var faults = 0
  private var source = 99
  private var approvedSource: Int?
  private var sentSource: Int?
  private var isScanStale = false

  init(_ baseline: Baseline?) {
    self.baseline = baseline
    settings.asksForFormat = true
    settings.hasDrafts = true
  }

  var names: String { actions.map { String("\($0)".prefix { $0 != "(" }) }.joined(separator: " ") }

  mutating func run() throws {
    var machine = PushMachine(settings)
    while true {
      let action = machine.action
      actions.append(action)
      try #require(actions.count < 1000, "the push does not end: \(actions.suffix(5))")
      if case .fail = action { return }
      if action == .finish {
        let onlyJudges = settings.isDryRun && baseline != nil
        #expect(sentSource == (onlyJudges ? nil : source), "\(names)")
        return
      }
      if let fault = fault(actions.count - 1, action) {
        faults += 1
        if fault == .busy { isScanStale = true }
        machine.step(.failed(fault))
      } else {
        machine.step(perform(action))
      }
    }
  }

  private mutating func perform(_ action: PushMachine.Action) -> PushMachine.Event {
    switch action {
    case .scan, .renew:
      source += 1
      if action != .renew { isScanStale = false }
      return .done
    case .plan: return .planned(source: numberedRoot(source), isDirectory: true, baseline)
    case .judge(let reference):
      let passes = reference == .newest ? passesNewest : passesChannel
      if passes { approvedSource = source }
      return .judged(passes: passes)
    case .send(let delivery):
      #expect(!isScanStale, "a scan from before another push is sent: \(names)")
      switch delivery {
      case .approved, .substitute: #expect(approvedSource == source, "an unjudged source is sent: \(names)")
      case .ordinary, .onTop: break
      }
      sentSource = source
      return .sent(receiverRoot: resumesDraft ? numberedRoot(50) : Self.live.root)
    case .heal: return .healed(isComplete: healsAll)
    case .readFormat: return isArchive ? .foundArchive : .done
    case .wait, .finish, .fail: return .done
    }
  }
}

@Suite struct PushMachineTests {
  private func run(_ baseline: Int, _ change: (inout SimulatedPush) -> Void = { _ in }) throws
    -> SimulatedPush
  {
    var push = SimulatedPush(SimulatedPush.baselines[baseline])
    change(&push)
    try push.run()
    return push
  }

  private func failingSends(_ fault: PushMachine.Fault, times: Int = .max) -> (Int, PushMachine.Action) ->
    PushMachine.Fault?
  {
    var left = times
    return { _, action in
      guard case .send = action, left > 0 else { return nil }
      left -= 1
      return fault
    }
  }

  @Test("a file that has changed since the scan is read again before anything is planned")
  func changedFile() {
    var machine = PushMachine(PushMachine.Settings())
    machine.step(.foundChangedFile)
    #expect(machine.action == .renew)
    machine.step(.done)
    #expect(machine.action == .plan(needsNewSession: false))
  }

  @Test("only a release that cannot rely on its session compares first")
  func withoutFaults() throws {
    let (direct, judged) = ("scan plan send finish", "scan plan judge send finish")
    let names = try SimulatedPush.baselines.indices.map { try run($0).names }
    #expect(names == [direct, direct, judged, direct, judged, judged])
  }

  @Test("after any two faults, a push sends only a current and judged source, and ends")
  func everyActionFails() throws {
    let faults = PushMachine.Fault.allCases
    for baseline in SimulatedPush.baselines.indices {
      for world in 0..<16 {
        let prepare = { (push: inout SimulatedPush) in
          push.passesChannel = world & 1 == 0
          push.settings.isDryRun = world & 2 != 0
          push.resumesDraft = world & 4 != 0
          push.isArchive = world & 8 != 0
        }
        for first in try run(baseline, prepare).actions.indices.dropLast() {
          for pair in 0..<faults.count * faults.count {
            let second = first + 1 + (pair + world) % 4
            let push = try run(baseline) { push in
              prepare(&push)
              push.fault = { position, _ in
                [first: faults[pair / faults.count], second: faults[pair % faults.count]][position]
              }
            }
            #expect(push.faults > 0)
          }
        }
      }
    }
  }

  @Test(
    "a fault that repeats ends the push",
    arguments: [PushMachine.Fault.sourceChanged, .conflict, .knownDamage, .refused])
  func repeatedFault(fault: PushMachine.Fault) throws {
    for baseline in SimulatedPush.baselines.indices {
      let push = try run(baseline) {
        $0.isArchive = true
        $0.fault = failingSends(fault)
      }
      #expect(push.actions.last == .fail(.error))
    }
  }

  @Test("a new channel passes if either stable or the newest version passes it")
  func newChannel() throws {
    #expect(try run(2) { $0.passesNewest = false }.names == "scan plan judge send finish")
    #expect(try run(2) { $0.passesChannel = false }.names == "scan plan judge judge send finish")
    let unrelated = try run(2) { ($0.passesChannel, $0.passesNewest) = (false, false) }
    #expect(unrelated.actions.suffix(2) == [.judge(.newest), .fail(.guardRefused)])
    #expect(try run(4) { $0.passesChannel = false }.names == "scan plan judge fail")
  }

  @Test("a release that another push overtakes is judged against its channel, in a new session")
  func overtaken() throws {
    let push = try run(3) { $0.fault = failingSends(.conflict, times: 1) }
    let live = SimulatedPush.live
    let expected: [PushMachine.Action] = [
      .plan(needsNewSession: true), .judge(.version(live)), .send(.approved(donor: live)), .finish,
    ]
    #expect(Array(push.actions.suffix(4)) == expected)
  }

  @Test("a resumed draft is counted against the channel's version")
  func resumedDraft() throws {
    #expect(try run(3) { $0.resumesDraft = true }.names == "scan plan send judge finish")
    #expect(
      try run(3) { ($0.resumesDraft, $0.passesChannel) = (true, false) }.actions.last == .fail(.guardRefused))
  }

  @Test(
    "damage that cannot be healed ends a release, and gives any other push a warning",
    arguments: [true, false])
  func damage(isRefused: Bool) throws {
    let push = try run(0) {
      ($0.healsAll, $0.settings.refusesDamage) = (false, isRefused)
      $0.fault = failingSends(.knownDamage, times: 2)
    }
    #expect(push.names == "scan plan send heal send heal " + (isRefused ? "fail" : "send heal finish"))
  }
}
