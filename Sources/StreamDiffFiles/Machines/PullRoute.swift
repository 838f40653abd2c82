package import StreamDiffCore

/// Decides how a pull brings a keyspace into its destination. It performs no I/O: the driver performs `action`, and passes the
/// result to `step`, until the route finishes.
///
///     scan ─▶ call ─┬─ equal roots ──────────────────────────────────────▶ fetch ─▶ finish
///                   ├─ patches ─▶ receive ─▶ plan ─▶ judge ─▶ write ─▶ finish, or a call for the rest
///                   └─ comparison ─────────▶ plan ─▶ judge ─▶ fetch ─▶ finish
///
/// The destination changes only after a verdict on the pull's net change (`mayWrite`). A patch that cannot be used leads to
/// another call, which compares.
package struct PullRoute: Sendable {
  /// How often a pull may begin a download of patches, or plan anew because its source has changed. Every other step moves
  /// the route forward. A reconnection continues its attempt, and `Failover` limits those.
  package static let maximumAttempts: Int = 4

  package private(set) var action: Action = .scan
  /// The guard's latest verdict.
  package private(set) var clearance: Clearance?
  package private(set) var mayWrite: Bool = false
  /// Whether the next call may ask for patches.
  package private(set) var wantsPatches: Bool = false
  /// Why the pull compares, or compares some files.
  package private(set) var fallback: Fallback?
  /// The number of patches that the pull has written.
  package private(set) var patches: Int = 0

  private let takesPatches: Bool
  private var isSingleRound: Bool
  private var destination: Destination = Destination()
  private var attempts: Int = 0
  /// The bases from which to ask for patches before any call may compare, in their order.
  private var probes: [Call.Base] = []
  /// The latest hello's.
  private var target: ChangePlan.Target?
  /// The patches that wait for their verdict, or are being written.
  private var decoded: (patches: Int, isWhole: Bool, sharesDisk: Bool)?
  private var hasFreedSpace: Bool = false

  /// - Parameter isSingleRound: whether the source may end a call without waiting for the seal.
  package init(takesPatches: Bool, isSingleRound: Bool) {
    self.takesPatches = takesPatches
    self.isSingleRound = isSingleRound
  }

  /// Why the pull has given up patches that had begun to arrive.
  package var patchFailure: Fallback? {
    switch fallback {
    case .patchFailed?, .patchTookSpace?: fallback
    default: nil
    }
  }

  /// Whether the only patch that the pull can use is a `FirstCopy`. Going without that is no fallback.
  package var takesFirstCopy: Bool {
    destination.isNextTree && !destination.hasContent && !destination.hasPartialFiles
  }

  /// Whether a full disk ends the pull instead of its patches.
  private var waitsForSpace: Bool { destination.isNextTree && destination.hasContent }

  /// Takes the result of `action`. For `.judge`, call `pass`.
  package mutating func step(_ event: Event) {
    action =
      switch (action, event) {
      case (_, .broken): action.continuesCall ? .call(call) : action
      case (_, .outOfSpace(let detail, let hadPartialFiles)): outOfSpace(detail, hadPartialFiles)
      case (.scan, .scanned(let found)): scanned(found)
      case (.call(let call), .greeted(let greeting)): greeted(greeting, in: call)
      case (.receive, .decoded(let patches, let isWhole, let sharesDisk)):
        received(patches, isWhole: isWhole, sharesDisk: sharesDisk)
      case (.receive, .unusable(let fault)), (.write, .unusable(let fault)): discardPatches(after: fault)
      case (.plan(.outline), .outlineMissing): .plan(.comparison)
      case (.plan(let evidence), .planned(let target, let isEqual)):
        planned(evidence, target, isEqual: isEqual)
      case (.fetch, .written(let writing)): fetched(writing)
      case (.write, .written(let writing)): wrotePatches(writing)
      default: preconditionFailure("\(event) does not answer \(action)")
      }
  }

  /// Takes the result of `.judge`.
  package mutating func pass(with verdict: Clearance) {
    guard case .judge(let evidence) = action else {
      preconditionFailure("a verdict does not answer \(action)")
    }
    clearance = evidence == .currentTree ? verdict.forScratchTree : verdict
    action = evidence == .currentTree ? nextCall() : beginWriting(after: evidence)
  }

  // MARK: Calls

  private mutating func scanned(_ found: Destination) -> Action {
    destination = found
    wantsPatches = (found.hasContent || takesFirstCopy) && takesPatches && patchFailure == nil
    if found.hasContent, !takesPatches { fallback = .off }
    // A comparison would count the pieces of partial files as present, and its outline would then hide renames.
    probes = (found.hasForeignFiles ? [.reduced] : []) + (found.hasPartialFiles ? [.entire] : [])
    return nextCall()
  }

  private var call: Call {
    var call = Call(base: probes.first ?? .entire, isOnlyForPatches: !probes.isEmpty)
    call.takesPatches = wantsPatches
    call.wantsOutline = destination.needsPlan && !mayWrite && probes.isEmpty
    call.isSingleRound = isSingleRound
    return call
  }

  private mutating func nextCall() -> Action {
    decoded = nil
    if !wantsPatches { probes = [] }
    if destination.isScratchTree, clearance == nil { return .plan(.currentTree) }
    if destination.hasPartialFiles, probes.isEmpty, !mayWrite { return .plan(.comparison) }
    return .call(call)
  }

  private mutating func skipProbe() -> Action {
    probes.removeFirst()
    return nextCall()
  }

  private mutating func greeted(_ greeting: Greeting, in call: Call) -> Action {
    if let renewal = retarget(to: greeting.target) { return renewal }
    if call.isOnlyForPatches, greeting.isAtBase { return .fetch }
    if call.isOnlyForPatches, greeting.isAtDestination { return skipProbe() }
    switch greeting.offer {
    case .patches(let isContinued, let rest):
      guard isContinued || beginAttempt() else {
        let detail = "the patch was interrupted \(Self.maximumAttempts) times, and could not be continued"
        return discardPatches(after: .lasting(.patchFailed(detail)))
      }
      fallback = rest
      return .receive
    case .comparison(let reason):
      if call.takesPatches, !takesFirstCopy { fallback = reason ?? .unsupported }
      if call.isOnlyForPatches { return skipProbe() }
      if mayWrite || greeting.isAtDestination { return .fetch }
      guard destination.needsPlan else { return beginWriting(after: .outline) }
      return .plan(.outline)
    }
  }

  private mutating func beginAttempt() -> Bool {
    attempts += 1
    return attempts <= Self.maximumAttempts
  }

  private mutating func fetched(_ writing: Writing) -> Action {
    switch writing {
    // All that remains is to delete the files that the base leaves out.
    case .equal where probes.first == .reduced: return received(0, isWhole: true, sharesDisk: true)
    case .equal: return .finish(.equal)
    case .reachedTarget: return .finish(.complete)
    case .differs(let isFinal):
      guard !isFinal, exchange(&isSingleRound, with: false) else { return .finish(.differs) }
      return nextCall()
    }
  }

  // MARK: The verdict

  /// Notes which content the source has now.
  /// - Returns: the next action, if the verdict does not hold for that content and must be renewed.
  private mutating func retarget(to found: ChangePlan.Target) -> Action? {
    target = found
    guard clearance?.needsRenewal(for: found) == true else {
      clearance = clearance?.towards(found)
      return nil
    }
    guard beginAttempt() else { return .finish(.unsettled) }
    clearance = nil
    decoded = nil
    return .plan(destination.isScratchTree ? .currentTree : .comparison)
  }

  private mutating func planned(_ evidence: Evidence, _ found: ChangePlan.Target, isEqual: Bool) -> Action {
    guard evidence != .currentTree else { return .judge(evidence) }
    if decoded != nil, target?.matches(found) != true {
      // The patches lead to content that the source no longer has.
      wantsPatches = attempts < Self.maximumAttempts
      return nextCall()
    }
    if let renewal = retarget(to: found) { return renewal }
    // A plan starts at the scan, so it says nothing about a destination that has changed since.
    if isEqual, decoded == nil, !mayWrite { return .finish(.equal) }
    return destination.isScratchTree ? beginWriting(after: evidence) : .judge(evidence)
  }

  private mutating func beginWriting(after evidence: Evidence) -> Action {
    clearance = clearance ?? .unlimited
    mayWrite = true
    wantsPatches = false
    probes = []
    if decoded != nil { return .write }
    return evidence == .outline ? .fetch : nextCall()
  }

  // MARK: Patches

  private mutating func received(_ patches: Int, isWhole: Bool, sharesDisk: Bool) -> Action {
    decoded = (patches, isWhole, sharesDisk)
    guard destination.needsPlan else { return beginWriting(after: .layers) }
    // Partial patches are only a part of the change, so the guard needs a comparison.
    return .plan(isWhole ? .layers : .comparison)
  }

  private mutating func wrotePatches(_ writing: Writing) -> Action {
    guard let decoded else { preconditionFailure("no patches were decoded") }
    if decoded.isWhole, writing != .reachedTarget {
      return discardPatches(after: .lasting(.patchFailed("some entries need another round")))
    }
    patches = decoded.patches
    return decoded.isWhole ? .finish(.complete) : nextCall()
  }

  private mutating func discardPatches(after fault: PatchFault) -> Action {
    switch fault {
    case .damagedBeginning: break
    case .unsuitable:
      fallback = .smallGain
      // The source may have patches for the entire destination.
      if probes.first == .reduced { return skipProbe() }
      wantsPatches = false
    case .lasting(.patchTookSpace) where waitsForSpace: return .finish(.outOfSpace)
    case .lasting(let reason):
      fallback = reason
      wantsPatches = false
    }
    return nextCall()
  }

  /// Begins again if that frees space. The clearance stays, because the destination may have a part of the change by now.
  private mutating func outOfSpace(_ detail: String, _ hadPartialFiles: Bool) -> Action {
    if action == .write, patchFailure == nil, decoded?.sharesDisk == true, !waitsForSpace {
      fallback = .patchTookSpace("\(detail), while the disk held the decoded patches")
    } else if hadPartialFiles, !hasFreedSpace {
      hasFreedSpace = true
    } else {
      return .finish(.outOfSpace)
    }
    mayWrite = false
    return .scan
  }
}
