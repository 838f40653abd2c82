/// Counts the machines of a channel by the content that they have started, and by the content at which they have failed.
package struct FleetCensus: Sendable {
  /// The connected followers, and the other machines that have tried the channel's version.
  private var voters: Int = 0
  private var started: [Digest: Int] = [:]
  private var failed: [Digest: Int] = [:]
  /// Those of `started` whose health check fails.
  private var unhealthy: [Digest: Int] = [:]
  /// What the machines that do not vote were running when they last reported.
  private var runningElsewhere: Set<Digest> = []
  /// The labels of the machines that hold the channel's version back.
  package private(set) var holding: [String] = []
  /// Those of `holding` that run no earlier version of this history, as after a restore.
  package private(set) var holdingOtherContent: [String] = []

  /// - Parameters:
  ///   - status: `nil` if the server has not answered. Machines that it only counts are judged by their state.
  ///   - process: a machine to leave out, because it is the one that asks.
  package init(of position: ChannelPosition, in status: RolloutStatus?, without process: UInt64? = nil) {
    guard let status, let current = position.current else { return }
    let channel = position.channel.description
    let listed = status.machines.filter { $0.position.channel == channel }
    let candidate = position.rollout.flatMap { $0.isRollback ? nil : $0.content.root }
    let earlier = Set(position.versions.filter { $0.number < current.number }.map(\.root))
    for machine in listed where machine.held.report.process != process {
      let isConnected = status.presence(of: machine.held) == .connected
      count(
        machine.held.report, isConnected: isConnected, on: current.root, after: earlier, candidate: candidate)
    }
    let groups = status.groups.filter { $0.position.channel == channel }
    func unlisted(_ state: RolloutStatus.State) -> Int {
      max(0, groups.reduce(0) { $0 + $1.counts[state] } - listed.count { $0.state == state })
    }
    voters += unlisted(.current) + unlisted(.failed) + unlisted(.behind)
    // The channel may have moved between the two reads.
    guard let target = position.versions.first(where: { $0.number == groups.first?.position.target }) else {
      return
    }
    started[target.root, default: 0] += unlisted(.current)
    failed[target.root, default: 0] += unlisted(.failed)
  }

  private mutating func count(
    _ report: MachineReport, isConnected: Bool, on current: Digest, after earlier: Set<Digest>,
    candidate: Digest?
  ) {
    // A machine that has left the channel's version for a candidate does not speak against that version.
    let triesCandidate =
      candidate != nil && [report.running?.root, report.failure?.content?.root].contains(candidate)
    let startedRoot = triesCandidate ? current : report.startedRoot
    // A failure beside a successful start, such as an edited file, is no fault of the version.
    let failedRoot = report.failure?.content?.root.flatMap { $0 == startedRoot ? nil : $0 }
    if failedRoot == current, report.failure?.stage == .held {
      holding.append(report.label)
      // A machine that is ahead of a restored server says nothing about that server's version.
      if let running = report.running?.root, !earlier.contains(running) {
        if isConnected { holdingOtherContent.append(report.label) }
        return
      }
    }
    let hasTried = report.running?.root == current || failedRoot == current
    guard isConnected || hasTried else {
      if let startedRoot { runningElsewhere.insert(startedRoot) }
      return
    }
    voters += 1
    if let startedRoot { started[startedRoot, default: 0] += 1 }
    if let failedRoot { failed[failedRoot, default: 0] += 1 }
    if let startedRoot, startedRoot == report.running?.root, report.isHealthy == false {
      unhealthy[startedRoot, default: 0] += 1
    }
  }

  var isEmpty: Bool { voters == 0 }
  var knowsNoMachine: Bool { isEmpty && holding.isEmpty && runningElsewhere.isEmpty }
  var mostAreAhead: Bool { holdingOtherContent.count >= max(1, voters) }

  func mostRun(_ version: VersionLog.Version) -> Bool { 2 * started[version.root, default: 0] > voters }

  func mostFailed(at version: VersionLog.Version) -> Bool { 2 * failed[version.root, default: 0] > voters }

  func mostAreUnhealthy(on version: VersionLog.Version) -> Bool {
    2 * unhealthy[version.root, default: 0] > voters
  }

  func isRunByAbsentMachine(_ version: VersionLog.Version) -> Bool { runningElsewhere.contains(version.root) }
}

extension MachineReport {
  /// The root of the live tree, unless its `--exec` is running or has failed.
  fileprivate var startedRoot: Digest? {
    let hasExecFailed = failure?.stage == .exec && failure?.content?.root == running?.root
    return isChanging || hasExecFailed ? nil : running?.root
  }
}
