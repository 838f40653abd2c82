/// Keeps a target that cannot switch from leaving the live tree without its `--exec`.
///
/// A command that was ended halfway may have stopped the service, and not started it again. That is acceptable only if the next
/// version switches at once.
extension DeploymentMachine {
  /// Limits how often a failing command is repeated, since the rounds of an outage follow each other closely.
  private static let execRetryInterval: Duration = .seconds(30)
  private static let stepTimeLimit: Duration = .seconds(30)

  /// How long `action` may take before the driver stops it, and answers `overdue`.
  package var timeLimit: Duration? {
    guard isExecUnfinished, !isRunning(round.target?.content) else { return nil }
    switch action {
    case .build, .check: return Self.stepTimeLimit
    default: return nil
    }
  }

  /// Why the round runs `--exec` on the live tree in place of a switch.
  package var postponedFailure: String? { round.targetFailure?.message }

  var owesExec: Bool {
    guard settings.recovers, needsExec, !mustGoBack else { return false }
    return site.current?.offer.content.root != nil
  }

  /// How the command has ended on a live tree that still needs it.
  var liveExec: FailureMemory.UnsuccessfulExec? {
    guard needsExec, let exec = failures.latest(\.exec), exec.tree == site.current?.name else { return nil }
    return exec
  }

  /// Whether the command was ended without a result, by a newer version or by a restart.
  private var isExecUnfinished: Bool { owesExec && liveExec?.failure == nil }

  /// Runs the live tree's command first if the round is about to wait, or to end without a switch.
  mutating func resumingExec(before planned: Action, _ now: Duration) -> Action {
    guard owesExec, !round.hasRunExec else { return planned }
    switch planned {
    case .finish(.withdrawn):
      return planned
    case .delay where isExecUnfinished, .awaitTurn where isExecUnfinished:
      // Going back would replace the next tree, so another round continues the delay.
      round.next = .finish(.withdrawn)
    case .finish where isExecDue(now):
      round.next = planned
      if failure?.stage != .exec { round.targetFailure = failure }
    default:
      return planned
    }
    return .exec
  }

  private func isExecDue(_ now: Duration) -> Bool {
    guard let liveExec, liveExec.failure != nil else { return true }
    return now >= liveExec.time + Self.execRetryInterval
  }

  /// Brings the service up before a slow target continues. Going back comes first, because a command that hangs would hold the
  /// target back until its timeout.
  mutating func postponeTarget(_ now: Duration) -> Action {
    round.next = .finish(.withdrawn)
    guard liveExec != nil, canGoBack, let target = round.target?.content else { return .exec }
    let reason = "ended for \(target.name), which is not ready after \(TimeSpan(Self.stepTimeLimit))"
    let wayBack = execFailed(reason, mayGoBack: true, now)
    // The command still has no result, so it runs again if no way back works.
    failures.forget(\.exec)
    return wayBack
  }
}
