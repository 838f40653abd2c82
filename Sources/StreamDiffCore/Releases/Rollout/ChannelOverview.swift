/// What the channels of a keyspace name, which machines need attention, and how the channels have moved.
package struct ChannelOverview: Sendable {
  package struct Channel: Sendable {
    /// Empty for the machines that pull the newest version.
    package let name: String
    /// `nil` if machines follow a channel that does not exist.
    package let version: VersionLog.Version?
    /// The newest first.
    package let moves: [VersionLog.Move]
    package let groups: [RolloutStatus.Group]

    /// When the channel got its version, in seconds since 1970.
    package var since: UInt64? { moves.first?.time ?? version?.created }
  }

  package struct Move: Sendable {
    package let channel: String
    package let move: VersionLog.Move
    /// The machines of the channel that now report a failure of the version to which the move has led.
    package let failures: Int
    /// The move's message, or else that of the version that it has released.
    package let message: String

    package var isRollback: Bool { move.withdraws }
  }

  package static let listedMoves: Int = 5
  package static let listedMachines: Int = 10
  /// The most tags whose moves a client reads, because each takes a call.
  package static let inspectedTags: Int = 128
  /// The most reports that a client reads at first. The server sends those of current machines last.
  private static let inspectedReports: Int = 1000

  package let channels: [Channel]
  package let verdict: FleetVerdict
  private let log: VersionLog
  private let reports: RolloutStatus

  /// Asks for current machines too, whose reports may still show the failure of a withdrawn version.
  /// - Parameter shortened: an earlier answer for which `listsAllButCurrent` does not hold.
  package static func query(for channel: VersionTag?, after shortened: RolloutStatus? = nil) -> RolloutQuery {
    var query = RolloutQuery()
    query.channel = channel?.description
    query.listsAll = true
    query.limit = inspectedReports + (shortened.map { $0.counts.total - $0.counts[.current] } ?? 0)
    return query
  }

  /// The tags that may be channels, the certain ones first. Only its moves tell whether one of the others is.
  package static func candidates(in log: VersionLog, _ reports: RolloutStatus) -> [String] {
    let known = knownChannels(in: log, reports)
    let tags = log.versions.flatMap(\.tagsWithoutMarks)
    return tags.filter(known.contains) + tags.filter { !known.contains($0) }
  }

  /// - Parameters:
  ///   - moves: those of each tag, the newest first.
  ///   - selected: the only tag to show, for which `reports` were asked.
  package init(
    _ log: VersionLog, moves: [String: [VersionLog.Move]], _ reports: RolloutStatus,
    only selected: VersionTag?, mirrorLag: Duration? = nil, lagLimit: Duration = FleetVerdict.defaultLagLimit
  ) {
    let lacksStable = log.defaultVersion == .removed && (selected ?? .stable) == .stable
    verdict = FleetVerdict(reports, lacksStable: lacksStable, mirrorLag: mirrorLag, lagLimit: lagLimit)
    let known = Self.knownChannels(in: log, reports)
    let tags = Self.candidates(in: log, reports).filter { tag in
      if let selected { return tag == selected.description }
      return known.contains(tag) || moves[tag]?.isEmpty == false
    }
    let groups = Dictionary(grouping: reports.groups, by: \.position.channel)
    func rank(_ name: String) -> (Int, Int, String) {
      (name == ChannelHints.usualChannel ? 0 : 1, groups[name] == nil ? 1 : 0, name)
    }
    channels = Set(tags).union(groups.keys).sorted { rank($0) < rank($1) }.map { name in
      let version = log.versions.first { name.isEmpty || $0.tags.contains(name) }
      return Channel(name: name, version: version, moves: moves[name] ?? [], groups: groups[name] ?? [])
    }
    self.log = log
    self.reports = reports
  }

  /// The counts of all machines, and the first ones that have a problem, are not up to date or have a warning.
  package var status: RolloutStatus {
    var status = reports
    let others = notable.filter { reports.problem(of: $0) == nil }
    status.machines = Array((attention.machines + others).prefix(Self.listedMachines))
    return status
  }

  package var failedCommands: [(failure: MachineReport.Failure, machines: [String])] {
    reports.failedCommands
  }

  /// The first machines that the verdict counts.
  package var attention: (machines: [RolloutStatus.Machine], unlisted: Int) {
    Self.shortened(notable.filter { reports.problem(of: $0) != nil })
  }

  /// The first machines that need no attention, but are not up to date or have a warning. Those that only bake or wait are left to
  /// the counts of their rollout.
  package var others: (machines: [RolloutStatus.Machine], unlisted: Int) {
    Self.shortened(
      notable.filter { machine in
        let onlyWaits = [.ready, .baking, .done].contains(machine.held.report.standing)
        return reports.problem(of: machine) == nil && (!onlyWaits || Self.hasWarning(machine))
      })
  }

  private static func shortened(_ machines: [RolloutStatus.Machine]) -> ([RolloutStatus.Machine], Int) {
    (Array(machines.prefix(listedMachines)), max(0, machines.count - listedMachines))
  }

  private var notable: [RolloutStatus.Machine] {
    reports.machines.filter { Self.hasWarning($0) || [.failed, .behind, .silent].contains($0.state) }
  }

  private static func hasWarning(_ machine: RolloutStatus.Machine) -> Bool {
    let held = machine.held
    return held.isNameShared || held.report.certificate?.isNear == true || held.failingCheck != nil
  }

  /// The newest first. Each channel's moves keep their order, even if a clock has gone back.
  package var latestMoves: [Move] {
    var queues = channels.map { $0.moves[...] }
    var latest: [Move] = []
    while latest.count < Self.listedMoves {
      let heads = queues.indices.compactMap { index in queues[index].first.map { (index: index, move: $0) } }
      let newest = heads.max { ($0.move.time, $0.move.to) < ($1.move.time, $1.move.to) }
      guard let (index, move) = newest else { break }
      queues[index].removeFirst()
      var message = move.message
      if message.isEmpty, !move.withdraws { message = version(move.to)?.message ?? "" }
      let name = channels[index].name
      latest.append(
        Move(channel: name, move: move, failures: failures(of: move.to, on: name), message: message))
    }
    return latest
  }

  /// The ways out of the first channels that need any. Those that concern the whole keyspace come once.
  package var waysOut: [WayOut] { waysOut(among: channels) }

  /// As `waysOut`, for only the channels that the verdict names.
  package var remedies: [WayOut] {
    let troubled = Set(verdict.problems.map(\.channel))
    return waysOut(among: channels.filter { troubled.contains($0.name) })
  }

  package func waysOut(of channel: Channel) -> [WayOut] { channelWays(of: [channel]) }

  private func waysOut(among channels: [Channel]) -> [WayOut] {
    let ways: [WayOut] = channelWays(of: channels)
    return ways + verdict.waysOut.filter { !ways.contains($0) }
  }

  /// A fix comes last, because machines that still need a command are more urgent.
  private func channelWays(of channels: [Channel]) -> [WayOut] {
    let positions = channels.map(position)
    let ways = positions.map { $0?.waysOut(by: reports) ?? reports.waysOutWithoutChannel }
    let fixes = positions.compactMap { $0?.fixAfterDrop(by: reports) }
    let listed = ways.filter { !$0.isEmpty }.prefix(ChannelHints.listed).flatMap(\.self)
    var seen: Set<WayOut> = []
    return (listed + fixes.prefix(ChannelHints.listed)).filter { seen.insert($0).inserted }
  }

  /// - Returns: `nil` for the machines that pull the newest version.
  private func position(of channel: Channel) -> ChannelPosition? {
    guard let tag = VersionTag(channel.name) else { return nil }
    var history = log
    history.moves = channel.moves
    history.rollout = reports.batches.map(\.rollout).first { $0.channel == tag }
    return ChannelPosition(of: tag, in: history)
  }

  private func failures(of number: UInt64, on channel: String) -> Int {
    reports.machines.count { machine in
      let report = machine.held.report
      guard machine.position.channel == channel,
        let root = version(number)?.root ?? report.failure?.content?.root
      else { return false }
      return report.hasFailed(at: VersionLog.Version(number: number, root: root))
    }
  }

  private func version(_ number: UInt64) -> VersionLog.Version? { log.versions.first { $0.number == number } }

  private static func knownChannels(in log: VersionLog, _ reports: RolloutStatus) -> Set<String> {
    let followed = reports.groups.map(\.position.channel)
    return Set([ChannelHints.usualChannel] + followed + log.versions.flatMap(\.formerTags))
  }
}
