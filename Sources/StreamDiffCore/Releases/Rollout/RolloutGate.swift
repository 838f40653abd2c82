/// Decides from one status whether a wait for a version is over.
///
/// A machine that is switched off must not block every release, so a job waits only for the connected ones. Just after
/// a server's start, it also waits for those that have yet to reconnect. It does not wait for machines to appear, even
/// with `--expect`. A mistyped channel has no machines, so only `--expect` makes such a job fail. A promotion needs
/// evidence, and so fails without canaries.
package struct RolloutGate: Sendable {
  package enum Goal: Hashable, Sendable {
    case count(Int)
    /// Every known follower, and at least one.
    case all
    /// The followers that are connected at any time during the wait, which may be none. It fails if one falls silent.
    case connected
    /// Every known follower, and at least one. It fails at once if there is none, or if one is silent.
    case canaries

    /// Whether the wait ends when its channel moves on, because the machines may then never run the version.
    package var endsWithChannel: Bool { self == .connected || self == .canaries }
  }

  package enum Verdict: String, Sendable { case done, failed, timeout }

  /// What a release adds to its goal.
  package struct Rules: Sendable {
    /// A rollout fails if it ends with fewer machines.
    package var minimum: Int = 0
    /// So many machines may fail, fall silent or time out.
    package var tolerated: Int = 0
    /// Whether a rollout in batches has halted, so that no further machine gets the version.
    package var isHalted: Bool = false

    package init() {}
  }

  private struct Follower: Hashable {
    let identity: ReporterIdentity
    let label: String
  }

  /// Failures that a wait for a count lists.
  private static let listedFailures: Int = 20

  package let goal: Goal
  package let status: RolloutStatus
  package private(set) var running: Int = 0
  package private(set) var failed: Int = 0
  package private(set) var failures: [RolloutStatus.Machine] = []
  /// Except for `count`, the followers that are not known to run the version, and have not failed at it.
  package private(set) var pending: [RolloutStatus.Machine] = []
  /// Except for `count`, the followers that have ended cleanly.
  package private(set) var ended: [RolloutStatus.Machine] = []
  /// For `connected` and `canaries`, the followers that have been silent since before the wait.
  package private(set) var silent: [RolloutStatus.Machine] = []
  /// For `connected` and `canaries`, the followers that have fallen silent during the wait.
  package private(set) var lost: [RolloutStatus.Machine] = []
  /// The followers that have been connected during the wait.
  private var expected: Set<Follower> = []
  /// How many machines must run the version.
  package private(set) var required: Int = 0

  /// Whether the channel names older content, or nothing. Machines that run the version are then about to leave it.
  package var isWithheld: Bool = false
  package var rules: Rules = Rules()
  private let isLast: Bool
  /// The rollout in batches of the awaited version, if the wait counts no other channel.
  package var rollout: BatchRollout? {
    status.batches.map(\.rollout).first { rollout in
      rollout.content == awaited
        && status.groups.allSatisfy { $0.position.channel == rollout.channel.description }
    }
  }
  private let awaited: MachineReport.Content

  /// The client judges all machines itself, unless the goal is a count.
  package static func query(for goal: Goal, awaiting awaited: MachineReport.Content, on channel: String?)
    -> RolloutQuery
  {
    var query = RolloutQuery()
    query.channel = channel
    if case .count = goal {
      (query.awaited, query.limit) = (awaited, listedFailures)
    } else {
      query.listsAll = true
    }
    return query
  }

  /// - Parameters:
  ///   - status: the answer to `query`.
  ///   - earlier: the gate for the previous status of the same wait.
  ///   - isLast: whether the wait's time is over, so that no follower has time to restart.
  package init(
    _ goal: Goal, awaiting awaited: MachineReport.Content, _ status: RolloutStatus,
    after earlier: RolloutGate? = nil, isLast: Bool = false
  ) {
    (self.goal, self.status) = (goal, status)
    self.isLast = isLast
    self.awaited = awaited
    if goal == .connected || goal == .canaries {
      expected = earlier?.expected ?? []
      for machine in status.machines { judge(machine, awaiting: awaited, isLast: isLast) }
      failed = failures.count
      required = running + pending.count + failed + lost.count
      return
    }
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

  private mutating func judge(
    _ machine: RolloutStatus.Machine, awaiting awaited: MachineReport.Content, isLast: Bool
  ) {
    let held = machine.held
    let report = held.report
    guard report.isOfFollower || held.hidesFollower else { return }
    let presence = status.presence(of: held)
    // A follower that has ended while it tried the version has until its next report is due to start again.
    let isGone = presence == .silent || presence == .stopped || presence == .ended && held.isOverdue
    let hasFailed = report.failure?.content == awaited && !report.isRetrying
    let hasTried = hasFailed || report.isChanging && awaited.hasSameRoot(as: report.running)
    // Stopping a machine does not hide what the version has done to it.
    let hasJustTried = hasTried && (goal == .canaries || held.age < report.silence)
    let follower = Follower(identity: held.identity, label: report.label)
    if presence == .connected || hasJustTried { expected.insert(follower) }
    // A single pull, as for releasing a hold, replaces the report of a running service until that reports again.
    let mayReportAgain = held.hidesFollower && held.age < report.silence
    let mayRestart = !isLast && presence == .restarting
    // A failure from before a retry counts too, since the machine has never run the version.
    let hasLeftCleanly = report.hasEnded && !hasTried && report.failure?.content != awaited
    if presence == .reconnecting {
      pending.append(machine)
    } else if mayReportAgain, !hasFailed {
      pending.append(machine)
    } else if !expected.contains(follower) {
      if report.hasEnded { ended.append(machine) } else { silent.append(machine) }
    } else if hasFailed {
      failures.append(machine)
    } else if hasLeftCleanly, !mayRestart {
      ended.append(machine)
    } else if isGone {
      lost.append(machine)
    } else if held.isLiveFollower, !held.isNameShared, report.runs(awaited) {
      running += 1
    } else if goal == .connected, machine.position.target == awaited.version, triesNextCandidate(report) {
      running += 1
    } else {
      pending.append(machine)
    }
  }

  /// A release that has waited for this one may begin at once. Its machines take the channel's version first.
  private func triesNextCandidate(_ report: MachineReport) -> Bool {
    report.turn != nil
      && status.batches.contains { $0.rollout.candidate?.hasSameRoot(as: report.running) == true }
  }

  /// The result if the wait ends now. It goes on while that is `timeout`.
  package var verdict: Verdict {
    let lacksCanaries = goal == .canaries && (!silent.isEmpty || required == 0 && isListSufficient)
    if failed + lost.count > rules.tolerated || lacksCanaries || rules.isHalted { return .failed }
    if rollout?.isDropped == true, !status.hasStaleVersions { return .failed }
    let excused = isLast ? rules.tolerated : failed + lost.count
    guard running + excused >= required, !isWithheld, isListSufficient else { return .timeout }
    return running >= rules.minimum ? .done : .failed
  }

  private var isListSufficient: Bool {
    switch goal {
    case .count: true
    case .all: status.isComplete
    // A member that has just started has its saved reports. Waiting for more would delay the first version of every server.
    case .connected, .canaries: status.hasAllSavedReports
    }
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
