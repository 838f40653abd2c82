/// What the machine tells its server about the destination.
extension DeploymentMachine {
  /// Sets the fields that describe the destination.
  package func describe(in report: inout MachineReport) {
    let (running, drift) = audited
    report.running = running?.content
    report.warnings = warnings.all
    report.isPartial = running?.isPartial ?? false
    report.isChecked = running != nil && checked == running?.content
    report.isExecuted = running != nil && settings.hasExec && !needsExec
    report.failure =
      obstacle ?? round.targetFailure ?? failure ?? reportedRejection.map {
        .init(.exec, at: $0.content, fitting: message(for: $0))
      }
      ?? healthFailure.map { .init(.health, at: running?.content, fitting: $0) } ?? drift
    report.failure = report.failure.map(addingExecFailure)
    let hasExecFailed = report.failure?.stage == .exec && report.failure?.content == running?.content
    report.isChanging = isWriting || needsExec && (action == .exec || !hasExecFailed)
    if trialFailure != nil { report.isChanging = true }
    report.isHealthy = settings.hasHealth ? health?.isHealthy : nil
    // The sender sets the duration, so that it is no change of the report.
    report.failingCheck = outage.notice.map { .init(duration: .zero, output: $0.output) }
    report.turn = turnReport
    // The leader gives the next batch its turn only after this machine is back.
    if case .goBack = action, turns.rollout != nil { report.isChanging = true }
  }

  /// Includes the rejection of the channel's version while the machine takes the last good one.
  private var reportedRejection: DeploymentRecord.Rejection? {
    guard rejection == nil, !isOnTrial, turns.rollout == nil else { return rejection }
    return site.record.failures.rejection(of: round.substituted ?? turns.channel?.named)
  }

  /// What messages call the step after a switch.
  package var execSubject: String { settings.hasHealth ? "the service" : "--exec" }

  func execProblem(_ reason: String) -> String { settings.hasHealth ? reason : "--exec failed (\(reason))" }

  /// A report has one failure, and that of a newer version must not hide that the service is down.
  private func addingExecFailure(to failure: MachineReport.Failure) -> MachineReport.Failure {
    guard failure.stage != .exec, let reason = liveExec?.failure, let running = site.current?.offer.content
    else { return failure }
    let text = "\(execSubject) fails for the live \(running.name) (\(reason)); \(failure.message)"
    return .init(failure.stage, at: failure.content, fitting: text)
  }

  /// What DEST holds by the latest audit.
  package var audited: (running: Offer?, drift: MachineReport.Failure?) {
    let own = site.current?.offer
    func drift(_ problem: String, at offer: Offer?) -> MachineReport.Failure {
      .init(.pull, at: offer?.content, fitting: "\(problem); restart the follower, or deploy another version")
    }
    switch audit {
    case .intact(let other): return (other ?? own, nil)
    case .edited(let edits, let other):
      let problem = "files in \(settings.link) were edited or removed (\(edits.advice))"
      return (other ?? own, drift(problem, at: other ?? own))
    case .gone:
      let lost = settings.isAtomic ? "\(settings.link) or its tree" : "the destination"
      return (nil, drift("\(lost) is gone", at: own))
    }
  }

  /// Changes only the report. A repair would undo an emergency fix, or fill the disk below a lost mount.
  package mutating func note(_ found: Audit) { audit = found }

  func cause(of rejection: DeploymentRecord.Rejection) -> String {
    settings.hasHealth
      ? rejection.reason : "--exec failed for \(rejection.content.name) (\(rejection.reason))"
  }

  func message(for rejection: DeploymentRecord.Rejection) -> String {
    let cause = cause(of: rejection)
    guard !mustGoBack, let running = site.current?.offer.content else { return cause }
    let text = "\(cause), so this machine switched back to \(running.name) and waits for another version"
    if case .edited(let edits, _) = audit { return "\(text). It runs an edited tree (\(edits.advice))" }
    guard let repairedEdits else { return text }
    return "\(text). It had to pull \(running.name) again (\(repairedEdits.advice))"
  }
}
