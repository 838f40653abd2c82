import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffFiles

@Suite struct PullRouteTests {
  private static func destination(
    isEmpty: Bool = false, foreign: Bool = false, partial: Bool = false, scratch: Bool = false
  ) -> PullRoute.Destination {
    var destination = PullRoute.Destination()
    destination.hasContent = !isEmpty
    destination.needsPlan = !isEmpty
    destination.hasForeignFiles = foreign && !isEmpty
    destination.hasPartialFiles = partial
    destination.isScratchTree = scratch
    return destination
  }

  /// Every source with every kind of destination, with and without trust.
  private static var pulls: [SimulatedPull] {
    SimulatedPull.Source.allCases.flatMap { source in
      (0..<32).map { bits in
        let found = destination(
          isEmpty: bits & 1 > 0, foreign: bits & 2 > 0, partial: bits & 4 > 0, scratch: bits & 8 > 0)
        return SimulatedPull(from: source, into: found, isTrusted: bits & 16 > 0)
      }
    }
  }

  private static func transcript(of pull: SimulatedPull, _ faults: [Int: SimulatedPull.Fault] = [:]) throws
    -> String
  {
    var pull = pull
    let outcome = try pull.run { faults[$0] }
    #expect(pull.faults == faults.count)
    let words = pull.actions.map { action in
      switch action {
      case .call(let call):
        call.isOnlyForPatches ? "probe(\(call.base))" : call.takesPatches ? "call(patches)" : "call"
      case .plan(let evidence): "plan(\(evidence))"
      case .judge: "judge"
      default: "\(action)"
      }
    }
    return (words + ["\(outcome)"] + [pull.route.fallback?.label].compactMap(\.self)).joined(separator: " ")
  }

  @Test("without a fault, a pull makes only the calls that it needs")
  func calls() throws {
    func calls(_ source: SimulatedPull.Source, _ found: PullRoute.Destination = Self.destination()) throws
      -> String
    {
      try Self.transcript(of: SimulatedPull(from: source, into: found))
    }
    #expect(try calls(.comparison, Self.destination(isEmpty: true)) == "scan call fetch complete")
    #expect(try calls(.equal).hasPrefix("scan call(patches) fetch equal"))
    #expect(try calls(.wholePatches) == "scan call(patches) receive plan(layers) judge write complete")
    #expect(try calls(.comparison) == "scan call(patches) plan(outline) judge fetch complete unknown_base")
    #expect(
      try calls(.withoutReason) == "scan call(patches) plan(outline) judge fetch complete older_peer")
    #expect(
      try calls(.partialPatches)
        == "scan call(patches) receive plan(comparison) judge write call fetch complete other_files")
    #expect(
      try calls(.comparison, Self.destination(foreign: true, partial: true))
        == "scan probe(reduced) probe(entire) plan(comparison) judge call fetch complete unknown_base")
    #expect(
      try calls(.wholePatches, Self.destination(scratch: true))
        == "scan plan(currentTree) judge call(patches) receive plan(layers) write complete")
    #expect(
      try Self.transcript(
        of: SimulatedPull(from: .wholePatches, into: Self.destination(), takesPatches: false))
        == "scan call plan(outline) judge fetch complete off")
  }

  @Test("a fault costs a patch only if the patch is at fault")
  func fallbacks() throws {
    let pull = SimulatedPull(from: .wholePatches, into: Self.destination())
    let patched = "call(patches) receive plan(layers) judge write"
    let compared = "call plan(outline) judge fetch complete"
    for fault in [SimulatedPull.Fault.broken, .damagedBeginning] {
      #expect(try Self.transcript(of: pull, [2: fault]) == "scan call(patches) receive \(patched) complete")
    }
    #expect(
      try Self.transcript(of: pull, [2: .undecodable]) == "scan call(patches) receive \(compared) failed")
    #expect(try Self.transcript(of: pull, [5: .differs]) == "scan \(patched) call fetch complete failed")
    #expect(try Self.transcript(of: pull, [5: .outOfSpace]) == "scan \(patched) scan \(compared) no_space")
    let foreign = SimulatedPull(from: .wholePatches, into: Self.destination(foreign: true))
    #expect(
      try Self.transcript(of: foreign, [2: .unsuitable]) == "scan probe(reduced) receive \(patched) complete")
  }

  @Test("without a fault, a pull is judged at most once")
  func judgedOnce() throws {
    for var pull in Self.pulls {
      #expect([.equal, .complete].contains(try pull.run { _ in nil }))
      #expect(pull.actions.count { if case .judge = $0 { true } else { false } } <= 1, "\(pull.actions)")
    }
  }

  @Test("a full disk ends the patches only if a comparison may fit where they do not")
  func fullDisk() throws {
    func route(isNextTree: Bool) -> PullRoute {
      var destination = Self.destination()
      (destination.isNextTree, destination.needsPlan) = (isNextTree, false)
      var route = PullRoute(takesPatches: true, isSingleRound: true)
      route.step(.scanned(destination))
      let target = ChangePlan.Target(numberedRoot(1))
      route.step(.greeted(PullRoute.Greeting(target, .patches(isContinued: false, rest: nil))))
      return route
    }
    for isNextTree in [false, true] {
      var receiving = route(isNextTree: isNextTree)
      receiving.step(.unusable(.lasting(.patchTookSpace("full"))))
      #expect((receiving.action == .finish(.outOfSpace)) == isNextTree)
      for sharesDisk in [false, true] {
        var writing = route(isNextTree: isNextTree)
        writing.step(.decoded(patches: 1, isWhole: true, sharesDisk: sharesDisk))
        try #require(writing.action == .write)
        writing.step(.outOfSpace("full", hadPartialFiles: false))
        #expect(writing.action == (sharesDisk && !isNextTree ? .scan : .finish(.outOfSpace)))
      }
    }
  }

  @Test("a pull outlasts one failure after any action", arguments: SimulatedPull.Fault.allCases)
  func oneFailure(fault: SimulatedPull.Fault) throws {
    var faults = 0
    for start in Self.pulls {
      for number in 0..<12 {
        var pull = start
        let outcome = try pull.run { $0 == number ? fault : nil }
        let isFull = fault == .outOfSpace && outcome == .outOfSpace
        #expect(outcome == .equal || outcome == .complete || isFull, "\(pull.actions)")
        faults += pull.faults
      }
    }
    #expect(faults > 0)
  }

  @Test(
    "a pull ends within its bound if a failure follows every action", arguments: SimulatedPull.Fault.allCases)
  func lastingFailure(fault: SimulatedPull.Fault) throws {
    var outcomes: Set<PullRoute.Outcome> = []
    for var pull in Self.pulls { outcomes.insert(try pull.run { _ in fault }) }
    let ends: [SimulatedPull.Fault: PullRoute.Outcome] = [
      .sourceChanges: .unsettled, .differs: .differs, .outOfSpace: .outOfSpace,
    ]
    #expect(outcomes.subtracting([.equal, .complete]) == Set([ends[fault]].compactMap(\.self)))
  }

  @Test("a pull keeps its rules under any mix of failures", arguments: 0..<testSize(200, sample: 10))
  func mixedFailures(seed: Int) throws {
    var random = SplitMix64(seed: UInt64(seed))
    var faults = 0
    for var pull in Self.pulls {
      _ = try pull.run { _ in
        Bool.random(using: &random) ? SimulatedPull.Fault.allCases.randomElement(using: &random) : nil
      }
      faults += pull.faults
    }
    #expect(faults > 0)
  }
}
