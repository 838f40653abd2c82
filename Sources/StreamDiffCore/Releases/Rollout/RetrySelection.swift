/// The machines that `rollout retry` asks to try again.
package struct RetrySelection: Hashable, Sendable {
  package struct Machines: Hashable, Sendable {
    package var count: Int = 0
    /// The labels of the first `RolloutLimits.listedNames`.
    package var names: [String] = []

    package init() {}

    fileprivate mutating func add(_ report: MachineReport) {
      count += 1
      if names.count < RolloutLimits.listedNames { names.append(report.label) }
    }
  }

  /// rollout.proto describes the fields.
  package struct Outcome: Hashable, Sendable {
    package var asked: Machines = Machines()
    package var singlePulls: Machines = Machines()
    package var offline: Int = 0
    package var unknownNames: [String] = []

    package init() {}

    /// Whether every name has selected a machine, and every selected machine was asked.
    package var isComplete: Bool { unknownNames.isEmpty && singlePulls.count == 0 }
  }

  /// Names or labels; empty for all.
  package var names: Set<String>
  /// `nil` for all channels.
  package var channel: String?

  package init(names: Set<String>, channel: String?) {
    self.names = names
    self.channel = channel
  }

  package var query: RolloutQuery {
    var query = RolloutQuery()
    query.channel = channel
    return query
  }

  /// - Parameter status: the answer to `query`.
  package func select(from status: RolloutStatus) -> (machines: [HeldReport], outcome: Outcome) {
    let selected = status.machines.filter { $0.needsRetry && $0.held.report.isNamed(by: names) }.map(\.held)
    var outcome = Outcome()
    outcome.unknownNames = names.unknown(among: selected)
    for held in selected {
      if held.report.takesRetries {
        outcome.asked.add(held.report)
        if !held.isLiveFollower { outcome.offline += 1 }
      } else {
        outcome.singlePulls.add(held.report)
      }
    }
    return (selected.filter(\.report.takesRetries), outcome)
  }
}

extension RolloutStatus.Machine {
  fileprivate var needsRetry: Bool {
    held.report.failure != nil && (state == .failed || state == .silent || held.report.isRetrying)
  }
}

/// A follower's side of `rollout retry`. It tries again only after the group has recorded that it takes the retry, so a version
/// that takes the machine down is not tried in a loop.
package struct RetryProgress: Hashable, Sendable {
  private enum Phase { case idle, announced, due, requested, running }

  private var phase: Phase = .idle
  private var number: UInt64 = 0

  package init() {}

  /// Sets the fields that describe the retry.
  package func describe(in report: inout MachineReport) {
    report.retry = number
    report.isRetrying = phase != .idle
    // The failure of an earlier process must not come back during the retry.
    if number > 0 { report.isStarting = false }
  }

  /// Takes the server's answer to `report`.
  /// - Parameter retry: the number in the answer; 0 for none.
  package mutating func acknowledged(_ report: MachineReport, retry: UInt64) {
    if retry > number {
      number = retry
      phase = .announced
    } else if phase == .announced, report.retry == number {
      phase = .due
    }
  }

  /// - Returns: whether the caller has to call `DeploymentMachine.retry` now.
  package mutating func take() -> Bool {
    guard phase == .due else { return false }
    phase = .requested
    return true
  }

  /// Takes the machine's state after each step. The retry is over with the first round that begins after it.
  package mutating func observe(isRequested: Bool, hasFinishedRound: Bool) {
    if phase == .requested, isRequested { phase = .running }
    if phase == .running, !isRequested, hasFinishedRound { phase = .idle }
  }
}
