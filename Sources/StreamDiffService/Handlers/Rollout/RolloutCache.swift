import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport

/// The rollouts of the whole group, for scrapes and the page.
///
/// The cache limits how often the members are asked, and answers with older values while one of them hangs.
final class RolloutCache: Sendable {
  typealias Overview = [(fleet: RolloutSurvey.Fleet, waysOut: [String: [WayOut]])]

  private struct State {
    var overview: Overview = []
    var isRefreshing: Bool = false
    var nextRefresh: ContinuousClock.Instant = .now
  }

  private static let timeout: Duration = .milliseconds(500)
  /// A refresh that takes longer is followed by a pause of `pauseFactor` times the excess.
  private static let cheapRefresh: Duration = .milliseconds(10)
  private static let pauseFactor: Int = 20
  private static let longestPause: Duration = .seconds(5)
  /// For each keyspace on the page.
  private static let listedMachines: Int = 50
  /// Stands for all channels whose tags do not exist, so that clients cannot choose labels.
  private static let missingChannel: String = "(missing)"

  private let survey: RolloutSurvey
  private let state: AsyncCondition<State> = AsyncCondition(State())

  init(_ survey: RolloutSurvey) { self.survey = survey }

  /// The object of `rollout status --json` for each keyspace that the caller may read, with its verdict and its ways out.
  func json(for rights: Rights) async -> [JSON] {
    await overview().filter { rights.maySee($0.fleet.keyspace.description) }.map { fleet, waysOut in
      func list(_ ways: [WayOut]) -> (String, JSON) {
        ("ways_out", .array(ways.map { $0.json(in: fleet.keyspace) }))
      }
      let channels: [JSON] = waysOut.sorted { $0.key < $1.key }.map { channel, ways in
        .object([("channel", channel.isEmpty ? .null : .string(channel)), list(ways)])
      }
      let verdict: JSON = .object(fleet.verdict.fields + [list(fleet.verdict.waysOut)])
      let warnings: JSON = .array(fleet.status.machineWarnings.map(JSON.string))
      return .object(
        fleet.status.fields(of: fleet.keyspace) + [
          ("channels", .array(channels)), ("verdict", verdict), ("machine_warnings", warnings),
        ])
    }
  }

  func report(to report: inout StatusReport) async {
    for (fleet, _) in await overview() {
      Self.report(fleet.status, of: fleet.keyspace, to: &report)
      Self.report(verdictOf: fleet, to: &report)
    }
  }

  private static func report(verdictOf fleet: RolloutSurvey.Fleet, to report: inout StatusReport) {
    let name = fleet.keyspace.description
    report.add(
      .gauge("rollout_needs_attention", "1 if the keyspace needs a person, as `health NAME` judges it."),
      !fleet.verdict.isHealthy, ["keyspace": name])
    let existing = Set(fleet.status.groups.filter { $0.position.target > 0 }.map(\.position.channel))
    var sizes: [String: [FleetProblem.Kind: Int]] = [:]
    for problem in fleet.verdict.problems {
      let channel = problem.channel ?? ""
      let isMissing = problem.machines > 0 && !channel.isEmpty && !existing.contains(channel)
      sizes[isMissing ? missingChannel : channel, default: [:]][problem.kind, default: 0] += max(
        1, problem.machines)
    }
    for (channel, kinds) in sizes.sorted(by: { $0.key < $1.key }) {
      for (kind, size) in kinds.sorted(by: { $0.key.rawValue < $1.key.rawValue }) {
        report.add(
          .gauge("rollout_problems", "Machines with a problem, or 1 for another problem. Absent without it."),
          size,
          ["keyspace": name, "channel": channel, "problem": kind.rawValue])
      }
    }
  }

  /// No metric names a single machine. The channel moves last in a release in batches, so machines that already run the
  /// candidate count as `behind`: an alert should use the problem `stalled`, and not that state.
  private static func report(
    _ status: RolloutStatus, of keyspace: KeyspaceName, to report: inout StatusReport
  ) {
    var channels: [String: RolloutStatus.Counts] = [:]
    for group in status.groups {
      let isMissing: Bool = group.position.target == 0 && !group.position.channel.isEmpty
      let channel: String = isMissing ? missingChannel : group.position.channel
      for state in RolloutStatus.State.allCases {
        channels[channel, default: RolloutStatus.Counts()][state] += group.counts[state]
      }
    }
    for (channel, counts) in channels.sorted(by: { $0.key < $1.key }) {
      for state in RolloutStatus.State.allCases {
        report.add(
          .gauge("rollout_machines", "Machines that report to any member of the group."), counts[state],
          ["keyspace": keyspace.description, "channel": channel, "state": state.rawValue])
      }
    }
    report.add(
      .gauge("rollout_ended", "Silent machines that have stopped deploying cleanly."), status.ended,
      ["keyspace": keyspace.description])
    report.add(
      .gauge("rollout_certificates_expiring", "Machines whose certificates expire soon."),
      status.expiringCertificates,
      ["keyspace": keyspace.description])
    report.add(
      .gauge("rollout_complete", "0 while rollout_machines may lack the machines of some member."),
      status.isComplete, ["keyspace": keyspace.description])
    report.add(
      .gauge("rollout_unhealthy", "Connected machines whose health check fails."), status.unhealthy,
      ["keyspace": keyspace.description])
    for progress in status.batches { Self.report(progress, of: keyspace, to: &report) }
  }

  private static func report(
    _ progress: BatchProgress, of keyspace: KeyspaceName, to report: inout StatusReport
  ) {
    let rollout = progress.rollout
    let name = keyspace.description
    let channel = rollout.channel.description
    for phase in BatchRollout.Phase.allCases {
      report.add(
        .gauge("rollout_phase", "1 for the phase of a channel's rollout in batches."), phase == rollout.phase,
        ["keyspace": name, "channel": channel, "phase": phase.rawValue])
    }
    report.add(
      .gauge("rollout_batch", "The batch whose turn it is, from 1 in each phase."), rollout.cursor.batch,
      ["keyspace": name, "channel": channel])
    report.add(
      .gauge("rollout_batches", "The expected number of batches in this phase."), rollout.cursor.batches,
      ["keyspace": name, "channel": channel])
    report.add(
      .gauge("rollout_baking", "Machines that run the candidate, and have not finished their bake."),
      progress.counts[.baking] ?? 0, ["keyspace": name, "channel": channel])
    report.add(
      .gauge("rollout_halted", "1 if the group has halted the rollout, until the next release or move."),
      rollout.needsPerson,
      ["keyspace": name, "channel": channel])
  }

  /// Keeps `listedMachines` machines, in their order. The problems and states take turns, so that the many machines that are
  /// behind during a rollout do not displace the silent ones.
  private static func shortened(_ status: RolloutStatus) -> RolloutStatus {
    var seen: [FleetProblem.Kind?: RolloutStatus.Counts] = [:]
    var candidates: [(turn: Int, index: Int)] = []
    for (index, machine) in status.machines.enumerated() {
      let problem = status.problem(of: machine)
      let turn = (seen[problem]?[machine.state] ?? 0) + 1
      seen[problem, default: RolloutStatus.Counts()][machine.state] = turn
      if turn <= listedMachines { candidates.append((turn, index)) }
    }
    let kept: [Int] = candidates.sorted { $0 < $1 }.prefix(listedMachines).map(\.index)
    var shortened: RolloutStatus = status
    shortened.machines = kept.sorted().map { status.machines[$0] }
    return shortened
  }

  private func overview() async -> Overview {
    refreshIfDue()
    _ = try? await withDeadline(.now + Self.timeout) { [state] in
      try await state.waitUnlessCancelled { $0.isRefreshing ? nil : true }
    }
    return state.withLock { $0.overview }
  }

  private func refreshIfDue() {
    let start: ContinuousClock.Instant = .now
    guard state.withLock({ start >= $0.nextRefresh && !exchange(&$0.isRefreshing, with: true) }) else {
      return
    }
    Task { [survey, state] in
      let overview = try? await survey.overview(asksMembers: survey.mayHaveRollouts())
      var shortened: Overview = []
      for var fleet in overview ?? [] {
        let waysOut = try? await survey.waysOut(in: fleet.keyspace, by: fleet.status)
        fleet.status = Self.shortened(fleet.status)
        shortened.append((fleet, waysOut ?? [:]))
      }
      let excess: Duration = start.duration(to: .now) - Self.cheapRefresh
      state.update { [shortened] state in
        state.overview = shortened
        state.isRefreshing = false
        state.nextRefresh = .now + min(excess * Self.pauseFactor, Self.longestPause)
      }
    }
  }
}
