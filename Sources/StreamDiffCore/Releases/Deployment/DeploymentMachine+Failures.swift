/// How a round ends when its source, its disk or a safeguard fails it.
extension DeploymentMachine {
  private static let longestGuardPause: Duration = .seconds(3600)

  /// The failure of the latest attempt.
  var failure: MachineReport.Failure? {
    get { failures.latest(\.attempt) }
    set {
      guard let newValue else { return failures.forget(\.attempt) }
      failures.replace(\.attempt, by: newValue, at: newValue.content)
    }
  }

  mutating func failed(_ cause: FailureCause, _ detail: String, _ now: Duration) -> Action {
    if settings.isUnattended, cause == .massDeletion {
      // The deletions of the last hour are forgotten with time, and at a restart.
      site.record.hold = .init(content: round.target?.content, message: site.record.hold?.message ?? detail)
    }
    if settings.isUnattended, cause == .massDeletion || cause == .deletionGuard {
      let text = "\(detail); \(settings.deletionAdvice)"
      let content = round.target?.content
      let since = failures[content].refusal?.since ?? now
      let pause = min((now - since) / 2, Self.longestGuardPause)
      failures[content].refusal = .init(message: text, since: since, retryTime: now + pause)
      return finish(.refused(cause, text), at: .held, text)
    }
    let isHeld = [.deletionGuard, .massDeletion, .switchHeld, .unfinishedPush].contains(cause)
    // A safeguard refuses a version before the first write.
    if isHeld { isWriting = round.wasWriting }
    if isReported(cause) {
      let noted = MachineReport.Failure(isHeld ? .held : .pull, at: round.target?.content, fitting: detail)
      if action == .resolve { obstacle = noted } else { failure = noted }
    }
    return .finish(.failed)
  }

  private func isReported(_ cause: FailureCause) -> Bool {
    switch cause {
    // An outage is no failure of this machine, unless it ends a pull that has begun.
    case .outage, .mismatch: !settings.follows && round.target != nil
    // The pull that holds the lock reports for this destination.
    case .destinationLocked: false
    case .missing: settings.isUnattended
    default: true
    }
  }

  mutating func finish(_ outcome: Outcome, at stage: MachineReport.Failure.Stage, _ message: String)
    -> Action
  {
    failure = .init(stage, at: round.target?.content, fitting: message)
    return .finish(outcome)
  }
}
