/// Decides from one status whether a wait for a version is over.
package struct RolloutGate: Sendable {
  package enum Goal: Hashable, Sendable {
    case count(Int)
    /// Every known follower, and at least one.
    case all
  }

  package enum Verdict: String, Sendable { case done, failed, timeout }

  /// Failures that a wait for a count lists.
  private static let listedFailures: Int = 20

  package let goal: Goal
  package let status: RolloutStatus
  package private(set) var running: Int = 0
  package private(set) var failed: Int = 0
  package private(set) var failures: [RolloutStatus.Machine] = []
  /// For `all`, the followers that are not known to run the version, and have not failed at it.
  package private(set) var pending: [RolloutStatus.Machine] = []
  /// For `all`, the followers that have ended cleanly.
  package private(set) var ended: [RolloutStatus.Machine] = []
  /// How many machines must run the version.
  package private(set) var required: Int = 0

  /// Whether the channel names older content, or nothing. Machines that run the version are then about to leave it.
  package var isWithheld: Bool = false

  /// The client judges all machines itself, so that a member of release 0.4.0 can answer too.
  package static func query(for goal: Goal, awaiting awaited: MachineReport.Content, on channel: String?)
    -> RolloutQuery
  {
    var query = RolloutQuery()
    query.channel = channel
    if goal == .all {
      query.listsAll = true
    } else {
      (query.awaited, query.limit) = (awaited, listedFailures)
    }
    return query
  }

  /// - Parameter status: the answer to `query`.
  package init(_ goal: Goal, awaiting awaited: MachineReport.Content, _ status: RolloutStatus) {
    (self.goal, self.status) = (goal, status)
    if case .count(let count) = goal {
      (required, running, failed, failures) = (
        count, status.awaitedRunning, status.awaitedFailed, status.machines
      )
      return
    }
    for machine in status.machines {
      let report = machine.held.report
      // Stopping a failed canary does not open the gate.
      if report.failure?.content == awaited, report.isRetrying {
        pending.append(machine)
      } else if report.failure?.content == awaited, report.hasEnded || !machine.held.isOverdue {
        failures.append(machine)
      } else if report.hasEnded, !(report.isChanging && awaited.hasSameRoot(as: report.running)) {
        ended.append(machine)
      } else if report.follows, machine.state != .silent, !machine.held.isNameShared, report.runs(awaited) {
        running += 1
      } else if report.isOfFollower || machine.held.hidesFollower {
        pending.append(machine)
      }
    }
    failed = failures.count
    required = max(1, running + pending.count + failures.count(where: \.held.report.isOfFollower))
  }

  /// The result if the wait ends now. It goes on while that is `timeout`.
  package var verdict: Verdict {
    if failed > 0 { return .failed }
    return running >= required && !isWithheld && (goal != .all || status.isComplete) ? .done : .timeout
  }
}

extension HeldReport {
  /// A restart of the follower or of its member does not interrupt a failure.
  func hasFailed(at content: MachineReport.Content) -> Bool {
    !isOverdue && !report.isRetrying && report.failure?.content == content
  }
}

extension MachineReport {
  func runs(_ content: Content) -> Bool {
    content.hasSameRoot(as: running) && !content.hasSameRoot(as: failure?.content) && !isChanging
      && !hasStopped
  }
}
