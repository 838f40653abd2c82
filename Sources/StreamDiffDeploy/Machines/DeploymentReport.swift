import StreamDiffCore

/// What the driver has found out about the live tree's files. It changes only the report: a repair would undo an emergency
/// fix, or fill the disk below a lost mount.
struct TreeFindings: Sendable {
  var audit: SiteAudit = .intact(other: nil)
  /// The content for which `--check` has succeeded before the latest switch.
  var checked: ReleasedContent?
  /// The edits for which the latest rollback had to pull its version again.
  var repairedEdits: TreeEdits?
  /// The latest version for which `migrate` has succeeded.
  var migratedVersion: UInt64 = 0
  /// The commands that have failed last, with their output. A way back may add one for the good tree.
  private var outputs: [MachineReport.Failure] = []

  mutating func note(_ output: String, of stage: MachineReport.Failure.Stage, at content: ReleasedContent?) {
    var failure = MachineReport.Failure(stage, at: content, message: "")
    failure.output = output
    outputs = outputs.filter { $0.content != content || $0.stage != stage }.suffix(3) + [failure]
  }

  func addingOutput(to failure: MachineReport.Failure) -> MachineReport.Failure {
    // A start includes the first health check.
    let stages = failure.stage == .exec ? [.exec, .health] : [failure.stage]
    var failure = failure
    failure.output = outputs.last { $0.content == failure.content && stages.contains($0.stage) }?.output ?? ""
    return failure
  }

  /// What DEST holds by the latest audit.
  func audited(_ live: LiveTree) -> (running: SourceOffer?, drift: MachineReport.Failure?) {
    let (own, link) = (live.current?.offer, live.settings.link)
    switch audit {
    case .intact(let other): return (other ?? own, nil)
    case .edited(let edits, let other):
      let problem = "files in \(link) were edited or removed (\(edits.advice)); `rollout retry` repairs them"
      return (other ?? own, .drift(problem, at: other ?? own))
    case .gone: return (nil, .drift("\(link) or its tree is gone", at: own))
    }
  }
}

/// Describes a deployment to its server. It reads the parts of a `DeploymentMachine`, and changes none.
struct DeploymentReport {
  let activation: Activation
  let rules: TurnRules

  private var live: LiveTree { activation.live }

  func describe(in report: inout MachineReport) {
    let (running, drift) = activation.findings.audited(live)
    report.running = running?.content
    report.isPartial = running?.isPartial ?? false
    report.isChecked = running != nil && activation.findings.checked == running?.content
    report.isExecuted =
      running != nil && live.settings.hasExec && live.settings.restartsService && !live.needsExec
    report.failure = (failure(running: running?.content) ?? drift).map(addingExecFailure).map(
      activation.findings.addingOutput)
    report.deployFile = live.settings.obeysDeployFile ? .obeyed : .declined
    report.migratedVersion = activation.findings.migratedVersion
    let hasExecFailed = report.failure?.stage == .exec && report.failure?.content == running?.content
    report.isChanging = live.needsExec && (rules.action == .exec || !hasExecFailed)
    if rules.trialFailure != nil { report.isChanging = true }
    // The leader gives the next batch its turn only after this machine is back.
    if case .goBack = rules.action, rules.turns.rollout != nil { report.isChanging = true }
    report.isHealthy = live.settings.hasHealth ? live.service.health?.isHealthy : nil
    // The sender sets the duration, so that it is no change of the report.
    report.failingCheck = live.service.outage.notice.map { .init(duration: .zero, output: $0.output) }
    report.turn = rules.report
  }

  private func failure(running: ReleasedContent?) -> MachineReport.Failure? {
    let retries = rules.retries
    if let failure = retries.obstacle ?? retries.postponed ?? retries.failure { return failure }
    if let rejection {
      return .init(.exec, at: rejection.content, fitting: activation.message(for: rejection))
    }
    return live.service.failure.map { .init(.health, at: running, fitting: $0) }
  }

  /// Includes the rejection of the channel's version while the machine takes the last good one.
  private var rejection: DeploymentRecord.Rejection? {
    guard live.rejection == nil, !live.isOnTrial, rules.turns.rollout == nil else { return live.rejection }
    return live.failures.rejection(of: rules.target.substituted ?? rules.turns.channel?.named)
  }

  /// A report has one failure, and that of a newer version must not hide that the service is down.
  private func addingExecFailure(to failure: MachineReport.Failure) -> MachineReport.Failure {
    guard failure.stage != .exec, let reason = live.liveExec?.failure, let running = live.content else {
      return failure
    }
    let text =
      "\(live.settings.execSubject) fails for the live \(running.name) (\(reason)); \(failure.message)"
    return .init(failure.stage, at: failure.content, fitting: text)
  }
}
