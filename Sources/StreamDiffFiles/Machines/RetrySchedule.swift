package import StreamDiffCore

/// Remembers why the latest attempt has failed, and decides when content is worth another download.
///
/// A restart forgets all of it, and so repeats failed downloads and checks. Rejections outlast the process; see `LiveTree`.
package struct RetrySchedule: Sendable {
  package typealias Failure = MachineReport.Failure

  /// Why one content has to wait.
  private struct Pause: Sendable {
    let content: ReleasedContent?
    var refusal: GuardRefusal?
    var shortage: SpaceShortage?
  }

  /// The deletion guard decides only after a patch has arrived, so each attempt may cost a download.
  private struct GuardRefusal: Sendable {
    let message: String
    let since: Duration
    let retryTime: Duration
  }

  private static let longestGuardPause: Duration = .seconds(3600)
  /// A machine deals with its live tree, its channel's version and a candidate. Older pauses only pace an unlikely retry.
  private static let maximumPauses: Int = 8

  package let mode: PullMode
  private let policy: SourceGuard.Policy

  /// Why the source cannot be followed at present.
  package var obstacle: Failure?
  /// Why the latest attempt has failed. It stands while another one runs.
  package var failure: Failure?
  /// Why the target does not switch, while the round attends to the live tree.
  package private(set) var postponed: MachineReport.Failure?
  /// Whether an operator has asked for a retry, and no round has begun since.
  package private(set) var isRequested: Bool = false
  /// Set from the start of a requested retry to its first step, before which the driver may begin the round again.
  private var isRetrying: Bool = false
  /// The one that has changed last is at the end.
  private var pauses: [Pause] = []

  package init(_ mode: PullMode, _ policy: SourceGuard.Policy) {
    self.mode = mode
    self.policy = policy
  }

  private subscript(content: ReleasedContent?) -> Pause {
    get { pauses.last { $0.content == content } ?? Pause(content: content) }
    set { pauses = pauses.filter { $0.content != content }.suffix(Self.maximumPauses - 1) + [newValue] }
  }

  // MARK: Rounds

  package mutating func request() { isRequested = true }

  /// - Returns: whether the round is a requested retry, which may download any content at once.
  @discardableResult
  package mutating func beginRound() -> Bool {
    postponed = nil
    isRetrying = exchange(&isRequested, with: false) || isRetrying
    guard isRetrying else { return false }
    failure = nil
    pauses = []
    return true
  }

  package mutating func noteStep() { isRetrying = false }

  /// Keeps the target's failure while `--exec` runs for the live tree.
  package mutating func postponeFailure() {
    if failure?.stage != .exec { postponed = failure }
  }

  package mutating func endRound() {
    if let postponed { failure = postponed }
  }

  /// Notes that the destination has the content.
  /// - Parameter needsExec: keeps the failure of an earlier `--exec` for it, until the next one has a result.
  package mutating func accept(_ content: ReleasedContent?, needsExec: Bool) {
    let repeatsExec = needsExec && failure?.stage == .exec && failure?.content == content
    if !repeatsExec { failure = nil }
    pauses = []
  }

  /// Forgets what was judged against a tree that another pull has replaced.
  package mutating func noteOtherTree() {
    failure = nil
    for index in pauses.indices { pauses[index].refusal = nil }
  }

  /// - Returns: how the round ends if the content still has to wait.
  package mutating func pause(at content: ReleasedContent?, free: UInt64, now: Duration) -> RoundOutcome? {
    if let shortage = self[content].shortage, !shortage.isOver(free: free, now: now) {
      return refuse(content, for: .diskFull, at: shortage.failure.stage, shortage.failure.message)
    }
    guard let refusal = self[content].refusal, now < refusal.retryTime else { return nil }
    return refuse(content, for: .deletionGuard, at: .held, refusal.message)
  }

  package func hasGainedSpace(for content: ReleasedContent?, free: UInt64, now: Duration) -> Bool {
    self[content].shortage?.isOver(free: free, now: now) ?? false
  }

  // MARK: Failures

  /// Whether a safeguard has refused the content, which it does before the first write.
  static func isHold(_ cause: FailureCause) -> Bool {
    [.deletionGuard, .massDeletion, .switchHeld, .unfinishedPush].contains(cause)
  }

  /// The next round tries the skipped entries again.
  package mutating func skip(_ entries: String, of content: ReleasedContent?) -> RoundOutcome {
    failure = .init(.pull, at: content, fitting: entries)
    return .pulled
  }

  package mutating func refuse(
    _ content: ReleasedContent?, for cause: FailureCause, at stage: Failure.Stage, _ message: String
  ) -> RoundOutcome {
    failure = .init(stage, at: content, fitting: message)
    return .refused(cause, message)
  }

  /// The pause is half of the time for which the guard has refused this content.
  package mutating func refuseDeletions(
    of content: ReleasedContent?, for cause: FailureCause, _ message: String, now: Duration
  ) -> RoundOutcome {
    let since = self[content].refusal?.since ?? now
    let pause = min((now - since) / 2, Self.longestGuardPause)
    self[content].refusal = .init(message: message, since: since, retryTime: now + pause)
    return refuse(content, for: cause, at: .held, message)
  }

  package mutating func waitForSpace(
    for offer: SourceOffer, at stage: Failure.Stage, _ message: String, free: UInt64, now: Duration
  ) -> RoundOutcome {
    let earlier = self[offer.content].shortage
    self[offer.content].shortage = SpaceShortage(
      of: offer, stage: stage, message: message, free: free, now: now, after: earlier)
    return refuse(offer.content, for: .diskFull, at: stage, message)
  }

  /// Notes an error of the source or of the disk.
  package mutating func fail(
    _ content: ReleasedContent?, in phase: RoundPhase, for cause: FailureCause, _ detail: String
  ) -> RoundOutcome {
    guard isReported(cause, hasTarget: content != nil) else { return .failed }
    let noted = Failure(Self.isHold(cause) ? .held : .pull, at: content, fitting: detail)
    if phase == .resolving { obstacle = noted } else { failure = noted }
    return .failed
  }

  private func isReported(_ cause: FailureCause, hasTarget: Bool) -> Bool {
    switch cause {
    // An outage is no failure of this machine, unless it ends a pull that has begun.
    case .outage, .mismatch: mode == .single && hasTarget
    // The pull that holds the lock reports for this destination.
    case .destinationLocked: false
    case .missing: policy == .hold
    default: true
    }
  }
}
