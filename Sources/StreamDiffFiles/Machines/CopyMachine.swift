package import StreamDiffCore

/// What the reports of a pull need from the machine that decides its steps.
package protocol PullMachine: Sendable {
  var phase: RoundPhase { get }
  /// What the round pulls.
  var offer: SourceOffer? { get }
  /// Whether `retry` was called, and no round has begun since.
  var isRetryRequested: Bool { get }
  /// When the delay before a switch ends; `nil` unless the machine waits for it.
  var switchTime: Duration? { get }
  /// When the health check began to fail, if that is long enough ago to be reported.
  var checkFailureStart: Duration? { get }

  /// Sets the fields that describe the destination.
  func describe(in report: inout MachineReport)
}

/// Decides about the rounds of a pull that writes in place. It performs no I/O.
///
///     resolving ─▶ transferring ─▶ finished
package struct CopyMachine: PullMachine {
  /// What a pull has written, and where its server stood.
  package typealias Origin = (content: ReleasedContent, trail: HistoryTrail)

  package private(set) var phase: RoundPhase = .finished(.noTarget(isComplete: true))
  package private(set) var offer: SourceOffer?
  /// What this process has copied last.
  package private(set) var current: SourceOffer?

  private var source: SourceGuard
  private var retries: RetrySchedule
  /// What an earlier process has copied.
  private let earlier: ReleasedContent?
  /// Whether the destination is between two versions, and whether it was when the round began.
  private var writing: (now: Bool, atStart: Bool) = (false, false)
  private var isGone: Bool = false

  /// - Parameters:
  ///   - place: what messages call the destination.
  ///   - origin: `nil` if the destination is empty, or no pull has recorded one.
  package init(_ mode: PullMode, acceptsLoss: Bool, place: String, origin: Origin?) {
    let policy: SourceGuard.Policy = acceptsLoss ? .accept : .refuse
    source = SourceGuard(policy, place: place, lossAdvice: "", origin: origin?.trail)
    retries = RetrySchedule(mode, policy)
    earlier = origin?.content
  }

  package var query: SourceQuery { source.query(running: earlier) }
  package var isRetryRequested: Bool { retries.isRequested }
  package var switchTime: Duration? { nil }
  package var checkFailureStart: Duration? { nil }

  /// What the driver saves for the next process.
  package var origin: Origin? {
    guard let current, let trail = source.trail else { return nil }
    return (current.content, trail)
  }

  // MARK: Inputs

  package mutating func retry() { retries.request() }

  package mutating func begin() {
    retries.beginRound()
    retries.noteStep()
    offer = nil
    writing.atStart = writing.now
    phase = .resolving
  }

  /// - Parameter content: `nil` if only a session can tell.
  package mutating func resolved(hasTarget: Bool, _ content: ReleasedContent?) {
    retries.obstacle = nil
    offer = content.map { SourceOffer($0) }
    phase = hasTarget ? .transferring : .finished(.noTarget(isComplete: true))
  }

  /// Takes what a session has found, before any content travels.
  /// - Returns: why the session must not go on.
  package mutating func offered(_ found: SourceOffer, at position: SourcePosition?) -> String? {
    offer = found
    let objection = source.objection(
      to: position, .init(content: found.content, keepsRunning: found.content.hasSameRoot(as: earlier)),
      running: earlier.map { SiteTree("", SourceOffer($0)) })
    let isNew = !found.content.hasSameRoot(as: current?.content)
    if objection == nil, isNew, found.content.version > 0 { writing.now = true }
    return objection
  }

  /// - Parameter skipped: describes the entries that the copy has had to skip.
  package mutating func copied(skipped: String?) {
    // The rest of the destination has the source's content, so its history counts in both cases.
    source.accept(hasOrigin: false)
    if let skipped { return phase = .finished(retries.skip(skipped, of: offer?.content)) }
    phase = .finished(.pulled)
    retries.accept(offer?.content, needsExec: false)
    current = offer
    writing.now = false
    isGone = false
  }

  package mutating func failed(_ cause: FailureCause, _ detail: String) {
    if RetrySchedule.isHold(cause) { writing.now = writing.atStart }
    phase = .finished(retries.fail(offer?.content, in: phase, for: cause, detail))
  }

  package mutating func noteDestination(exists: Bool) { isGone = !exists }

  package func describe(in report: inout MachineReport) {
    let running = isGone ? nil : current
    let drift: MachineReport.Failure? = isGone ? .drift("the destination is gone", at: current) : nil
    report.running = running?.content
    report.isPartial = running?.isPartial ?? false
    report.failure = retries.obstacle ?? retries.failure ?? drift
    report.isChanging = writing.now
  }
}
