import StreamDiffCore
import StreamDiffSync
import StreamDiffTransport

/// The rollouts of the whole group, for scrapes and the page.
///
/// The cache limits how often the members are asked, and answers with older values while one of them hangs.
final class RolloutCache: Sendable {
  typealias Overview = [(keyspace: KeyspaceName, status: RolloutStatus, waysOut: [String: [WayOut]])]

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

  /// The object of `rollout status --json` for each keyspace that the caller may read, with the ways out of its channels.
  func json(for rights: Rights) async -> [JSON] {
    await overview().filter { rights.maySee($0.keyspace.description) }.map { keyspace, status, waysOut in
      let channels: [JSON] = waysOut.sorted { $0.key < $1.key }.map { channel, ways in
        .object([
          ("channel", channel.isEmpty ? .null : .string(channel)),
          ("ways_out", .array(ways.map { $0.json(in: keyspace) })),
        ])
      }
      return .object(status.fields(of: keyspace) + [("channels", .array(channels))])
    }
  }

  func report(to report: inout StatusReport) async {
    for (keyspace, status, _) in await overview() { Self.report(status, of: keyspace, to: &report) }
  }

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
      rollout.isHalted || rollout.halt.map { $0.cause != .rollback } ?? false,
      ["keyspace": name, "channel": channel])
  }

  /// Keeps `listedMachines` machines, in their order. The states take turns, so that the many machines that are behind
  /// during a rollout do not displace the silent ones.
  private static func shortened(_ status: RolloutStatus) -> RolloutStatus {
    var seen: RolloutStatus.Counts = RolloutStatus.Counts()
    var candidates: [(turn: Int, index: Int)] = []
    for (index, machine) in status.machines.enumerated() where seen[machine.state] < listedMachines {
      seen[machine.state] += 1
      candidates.append((seen[machine.state], index))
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
      // A group that deploys nothing is spared the calls between its members.
      let overview = try? await survey.mayHaveRollouts() ? survey.overview(RolloutQuery()) : []
      var shortened: Overview = []
      for (keyspace, status) in overview ?? [] {
        let waysOut = try? await survey.waysOut(in: keyspace, by: status)
        shortened.append((keyspace, Self.shortened(status), waysOut ?? [:]))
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
