import StreamDiffCore

/// What has happened since the service last worked, on whichever trees. It tells a machine that was already down from one that
/// the way back has taken down.
///
/// Only the machine knows when its trouble began. One that was already down switches without a turn, and the leader
/// neither waits for it nor counts its failure.
struct ServiceOutage: Sendable {
  /// Checks that fail for this long are more than the failover of a database.
  private static let lastingTime: Duration = .seconds(30)
  /// The checks of a normal start fail for some seconds, which is worth no report.
  private static let noticeTime: Duration = .seconds(5)
  /// Limits the reports of a check that prints something else each time.
  private static let longestNoticeInterval: Duration = .seconds(60)

  /// What the report says about the failing check.
  private(set) var notice: (since: Duration, output: String)?
  /// The time from the start of the first failed check to the end of the last one.
  private(set) var checkFailureTime: Duration = .zero

  private var firstFailedCheck: Duration?
  private var failedChecks: Int = 0
  private var nextNotice: Duration = ServiceOutage.noticeTime
  /// The phase in which `--exec` first ran, and whether it has interrupted a working service.
  private var firstStart: (phase: LogIndex, wasServing: Bool)?
  private var hasFailedStart: Bool = false
  /// The phase that an operator has started while the checks were failing.
  private var commandedPhase: LogIndex?

  private var isUnhealthy: Bool { failedChecks >= RolloutLimits.checkFailures }

  /// Whether the service is down for a reason other than the switch of this phase.
  func isAlreadyDown(in phase: LogIndex) -> Bool {
    let hasStartedInPhase = firstStart?.phase == phase
    if hasStartedInPhase, firstStart?.wasServing == true { return false }
    if hasFailedStart, !hasStartedInPhase { return true }
    return commandedPhase == phase || checkFailureTime >= Self.lastingTime
  }

  mutating func note(_ failure: ServiceHealth.CheckFailure, began: Duration, now: Duration) {
    let since = firstFailedCheck ?? began
    firstFailedCheck = since
    failedChecks += 1
    checkFailureTime = now - since
    guard checkFailureTime >= nextNotice else { return }
    notice = (since, failure.output)
    nextNotice = checkFailureTime + min(checkFailureTime, Self.longestNoticeInterval)
  }

  /// - Parameter phase: zero outside a rollout.
  mutating func noteStart(in phase: LogIndex) {
    if firstStart == nil { firstStart = (phase, wasServing: !isUnhealthy) }
  }

  mutating func noteFailedStart() { hasFailedStart = true }

  mutating func noteCommand(starting phase: LogIndex) {
    if isUnhealthy { commandedPhase = phase }
  }
}
