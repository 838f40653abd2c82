import StreamDiffCore
import Testing

@Suite("Migration: the cutover")
struct CutoverTests {
  private static let freeze = LogIndex(9)
  private static let thaw = MigrationAction.thaw(freeze: freeze)
  /// The events of a cutover that succeeds.
  private static let events: [Cutover.Event] = [
    .committed(at: freeze), .drained(isSettled: true), .completed, .completed, .committed(at: freeze + 1),
  ]

  private struct Run {
    var state: CoordinatorState
    var cutover: Cutover

    /// Reports the first `steps` of `events`, one in each millisecond.
    init(from origin: MigrationSide = .store, steps: Int) throws {
      let record = MigratingState(origin: origin).record
      state = .ready(for: record)
      cutover = try Cutover(record, state, pushes: 0, now: .zero)
      for step in 0..<steps { receive(events[step], at: step + 1) }
    }

    mutating func receive(_ event: Cutover.Event, at milliseconds: Int) {
      cutover.receive(event, state, now: .milliseconds(milliseconds))
    }

    func expectThaw(because reason: String, sourceLocation: SourceLocation = #_sourceLocation) {
      #expect(cutover.step == .commit(thaw), sourceLocation: sourceLocation)
      guard cutover.step == .commit(thaw) else { return }
      for answer in [Cutover.Event.committed(at: freeze + 1), .refused, .failed("no quorum")] {
        var run = self
        run.receive(answer, at: 100)
        #expect(run.cutover.step == .end(.failure(Cutover.Abort(reason))), sourceLocation: sourceLocation)
      }
    }
  }

  @Test("the store is checked after the last copy, and a watchdog guards each step that waits for the store")
  func sequence() throws {
    let expected: [(step: Cutover.Step, deadline: Int?)] = [
      (.commit(.freeze), nil), (.drain, 20), (.align, 32), (.checkStore(within: .milliseconds(30)), 32),
      (.commit(.switchOwner(freeze: Self.freeze)), nil),
    ]
    for (steps, (step, deadline)) in expected.enumerated() {
      let cutover = try Run(steps: steps).cutover
      #expect(cutover.step == step)
      #expect(cutover.watchdog?.deadline == deadline.map { Duration.milliseconds($0) })
      #expect(cutover.watchdog?.action == deadline.map { _ in Self.thaw })
    }
    var timing = MigrationStatus.Timing()
    timing.freeze = .milliseconds(2)
    timing.align = .milliseconds(2)
    timing.switch = .milliseconds(1)
    #expect(try Run(steps: 5).cutover.step == .end(.success(timing)))
  }

  @Test("a closed gate prevents the freeze")
  func closedGate() {
    let record = MigratingState(origin: .group).record
    #expect(throws: Cutover.Abort("the gate pushes closed: 1")) {
      try Cutover(record, .ready(for: record), pushes: 1, now: .zero)
    }
  }

  @Test("each failure after the freeze is followed by a thaw", arguments: 1...4)
  func failure(steps: Int) throws {
    var run = try Run(steps: steps)
    run.receive(.failed("broken"), at: 5)
    run.expectThaw(because: "broken")
  }

  @Test(
    "a step that ends at its deadline aborts",
    arguments: [
      (1, 20, "freeze took 20 ms, and --freeze allows 20 ms"),
      (2, 32, "align took 30 ms, and --align allows 30 ms"),
      (3, 32, "align took 30 ms, and --align allows 30 ms"),
    ])
  func overrun(steps: Int, deadline: Int, reason: String) throws {
    var run = try Run(steps: steps)
    var punctual = run
    punctual.receive(Self.events[steps], at: deadline - 1)
    #expect(try punctual.cutover.step == Run(steps: steps + 1).cutover.step)
    run.receive(Self.events[steps], at: deadline)
    run.expectThaw(because: reason)
  }

  @Test("a forwarded write with an unknown outcome aborts")
  func doubt() throws {
    var run = try Run(steps: 1)
    run.receive(.drained(isSettled: false), at: 2)
    run.expectThaw(because: "the outcome of a forwarded write is unknown")
  }

  @Test("other roots, a key that stays behind and a mismatched read each abort")
  func difference() throws {
    var incomplete = CoordinatorState.Comparison.equal
    incomplete.unsupportedKeys = 1
    let faults: [(inout CoordinatorState) -> Void] = [
      { $0.compared(.different) }, { $0.compared(incomplete) }, { $0.shadowMismatched() },
    ]
    for fault in faults {
      var run = try Run(steps: 3)
      fault(&run.state)
      run.receive(.completed, at: 4)
      run.expectThaw(because: "the roots differ")
    }
  }

  @Test("a direct write during the freeze aborts only a switch to the group")
  func directWrite() throws {
    for origin in [MigrationSide.store, .group] {
      var run = try Run(from: origin, steps: 3)
      run.state.sawDirectWrites(1, now: .milliseconds(3))
      run.receive(.completed, at: 4)
      if origin == .store {
        run.expectThaw(because: "a client wrote directly to the store")
      } else {
        #expect(run.cutover.step == .commit(.switchOwner(freeze: Self.freeze)))
      }
    }
  }

  @Test("a switch that the log refuses is not reported as a success")
  func refusedSwitch() throws {
    var run = try Run(steps: 4)
    run.receive(.refused, at: 5)
    run.expectThaw(because: "the freeze ended before the switch")
  }
}

@Suite("Migration: the coordinator's state")
struct CoordinatorStateTests {
  private let record = MigratingState(origin: .store).record

  private func closedGates(_ state: CoordinatorState, at now: Duration = .zero) -> [String] {
    state.status(of: record, pushes: 0, now: now).gates.filter { !$0.isOpen }.map(\.name)
  }

  @Test("only a round that begins after the request passes a barrier")
  func barrier() {
    var state = CoordinatorState.ready(for: record)
    let earlier = state.beganRound(now: .zero)
    let ticket = state.barrierRequested()
    state.endedRound(earlier, now: .zero)
    #expect(!earlier.isAwaited && state.hasPassedBarrier(ticket) == nil)
    let later = state.beganRound(now: .zero)
    state.endedRound(later, now: .zero)
    #expect(later.isAwaited && state.hasPassedBarrier(ticket) == true)
  }

  @Test("a copier that stops releases all who wait for it, and its lag keeps growing")
  func stop() {
    var state = CoordinatorState.ready(for: record)
    let ticket = state.barrierRequested()
    state.ownerRequested(.group)
    #expect(state.wantedOwner == .group)
    state.stoppedFollowing(now: .seconds(1))
    #expect(state.hasPassedBarrier(ticket) == false && state.wantedOwner == nil)
    state.ownerRequested(.group)
    #expect(state.wantedOwner == nil)
    _ = state.beganRound(now: .seconds(3))
    #expect(state.status(of: record, pushes: 0, now: .seconds(4)).lag == .seconds(3))
    #expect(Set(closedGates(state, at: .seconds(4))).isSuperset(of: ["copy", "roots", "lag"]))
  }

  @Test("a direct write restarts the quiet window, and a stray the count of matches")
  func restarts() {
    var state = CoordinatorState.ready(for: record)
    var limits = CutoverLimits.immediate
    limits.window = .seconds(10)
    limits.matches = 5
    state.limitsRequested(limits)
    state.shadowMatched(5)
    #expect(closedGates(state, at: .seconds(10)) == [])
    state.sawDirectWrites(1, now: .seconds(1))
    #expect(closedGates(state, at: .seconds(10)) == ["no_direct_writes"])
    state.sawStrays()
    #expect(closedGates(state, at: .seconds(10)) == ["no_direct_writes", "matches"])
  }
}
