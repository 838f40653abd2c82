import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffFiles

/// Plays the source and the destination of a `PullRoute`, and checks each action against the rules of a pull.
struct SimulatedPull {
  enum Source: CaseIterable { case equal, wholePatches, partialPatches, comparison, withoutReason }
  enum Fault: CaseIterable {
    case broken, sourceChanges, damagedBeginning, unsuitable, undecodable, outlineMissing, differs, outOfSpace
  }

  /// An attempt takes at most these actions: the current tree's plan and verdict, a call, the patches, their plan, the
  /// verdict, and the writing. The rest covers two more scans, and the calls that compare.
  static let mostActions = 7 * (PullRoute.maximumAttempts + 1) + 20
  /// `Failover` gives up after some reconnections without progress.
  private static let reconnections = 3

  private(set) var route: PullRoute
  private(set) var actions: [PullRoute.Action] = []
  private(set) var faults = 0
  private let source: Source
  private let destination: PullRoute.Destination
  private let isTrusted: Bool
  private var version = 1
  /// The versions of the latest hello, plan, verdict and decoded patches, and the one that the destination has.
  private var greeted = 0
  private var planned = 0
  private var judged: Int?
  private var decoded = 0
  private var held: Int?
  private var breaks = 0
  private var downloads = 0
  private var hasBrokenDownload = false
  private var hasGivenUpPatches = false
  private var hasWritten = false

  init(
    from source: Source, into destination: PullRoute.Destination, isTrusted: Bool = false,
    takesPatches: Bool = true
  ) {
    route = PullRoute(takesPatches: takesPatches, isSingleRound: true)
    self.source = source
    self.destination = destination
    self.isTrusted = isTrusted
    held = source == .equal ? 1 : nil
  }

  /// - Parameter fault: for the action of each number. One that cannot hit that action has no effect.
  mutating func run(fault: (Int) -> Fault?) throws -> PullRoute.Outcome {
    while true {
      if case .finish(let outcome) = route.action {
        if outcome == .equal || outcome == .complete { #expect(held == greeted, "\(actions)") }
        return outcome
      }
      try #require(actions.count < Self.mostActions + 4 * breaks, "\(actions)")
      let next = fault(actions.count)
      actions.append(route.action)
      check(route.action)
      if let event = next.flatMap({ failure($0) }) {
        faults += 1
        route.step(event)
      } else {
        try perform(route.action)
      }
    }
  }

  private mutating func check(_ action: PullRoute.Action) {
    switch action {
    case .call(let call):
      #expect(!call.takesPatches || !hasWritten && !hasGivenUpPatches, "\(actions)")
      #expect(!destination.hasPartialFiles || !call.wantsOutline, "partial files hide renames: \(actions)")
    case .judge(let evidence): #expect((evidence == .currentTree) == destination.isScratchTree, "\(actions)")
    case .fetch where held == greeted: break
    case .fetch, .write:
      hasWritten = true
      #expect(route.mayWrite && route.clearance != nil, "\(actions)")
      guard destination.needsPlan || destination.isScratchTree else { return }
      #expect(judged != nil, "a write precedes the verdict: \(actions)")
      if action == .write { #expect(decoded == judged, "the verdict is about other content: \(actions)") }
      if isTrusted || destination.isScratchTree { #expect(judged == greeted, "\(actions)") }
      #expect(route.clearance?.excuses(pathBytes("renamed")) != true || judged == greeted, "\(actions)")
    default: break
    }
  }

  private mutating func failure(_ fault: Fault) -> PullRoute.Event? {
    switch (fault, route.action) {
    case (.broken, _) where breaks < Self.reconnections:
      breaks += 1
      hasBrokenDownload = hasBrokenDownload || route.action == .receive
      return .broken
    case (.sourceChanges, _):
      faults += 1
      version += 1
      hasBrokenDownload = false
      return nil
    case (.damagedBeginning, .receive): return .unusable(.damagedBeginning)
    case (.unsuitable, .receive): return .unusable(.unsuitable)
    case (.undecodable, .receive), (.undecodable, .write):
      hasGivenUpPatches = true
      return .unusable(.lasting(.patchFailed("damaged")))
    case (.outlineMissing, .plan(.outline)): return .outlineMissing
    case (.differs, _) where route.mayWrite && [.write, .fetch].contains(route.action):
      return .written(.differs(isFinal: false))
    case (.outOfSpace, .write), (.outOfSpace, .fetch):
      hasGivenUpPatches = hasGivenUpPatches || route.action == .write
      hasWritten = false
      return .outOfSpace("full", hadPartialFiles: destination.hasPartialFiles)
    default: return nil
    }
  }

  private mutating func perform(_ action: PullRoute.Action) throws {
    switch action {
    case .scan: route.step(.scanned(destination))
    case .call(let call): route.step(.greeted(greeting(to: call)))
    case .receive:
      decoded = greeted
      route.step(.decoded(patches: 1, isWhole: source != .partialPatches))
    case .plan(let evidence):
      // A comparison is a call of its own.
      planned = evidence == .outline || evidence == .layers ? greeted : version
      let isEqual = evidence == .comparison && held == planned
      if isEqual { greeted = planned }
      route.step(.planned(ChangePlan.Target(numberedRoot(planned)), isEqual: isEqual))
    case .judge:
      let plan = ChangePlan(removing: [], renamed: ["renamed"], towards: planned)
      judged = planned
      route.pass(
        with: isTrusted
          ? Clearance(trusting: plan)
          : try Clearance(judging: plan, after: route.clearance))
    case .fetch:
      let wasEqual = exchange(&held, with: greeted) == greeted
      decoded = greeted
      route.step(.written(wasEqual ? .equal : .reachedTarget))
    case .write:
      if source != .partialPatches { held = decoded }
      route.step(.written(.reachedTarget))
    case .finish: break
    }
  }

  private mutating func greeting(to call: PullRoute.Call) -> PullRoute.Greeting {
    greeted = version
    var offer = PullRoute.Greeting.Offer.comparison(source == .comparison ? .unknownBase : nil)
    if call.takesPatches, source == .wholePatches || source == .partialPatches {
      let isContinued = exchange(&hasBrokenDownload, with: false)
      if !isContinued { downloads += 1 }
      // The source announces one download more than the pull takes.
      #expect(downloads <= PullRoute.maximumAttempts + 3, "\(actions)")
      offer = .patches(isContinued: isContinued, rest: source == .partialPatches ? .otherFiles : nil)
    }
    var greeting = PullRoute.Greeting(ChangePlan.Target(numberedRoot(version)), offer)
    greeting.isAtDestination = held == version
    greeting.isAtBase = held == version && call.base == .entire
    return greeting
  }
}
