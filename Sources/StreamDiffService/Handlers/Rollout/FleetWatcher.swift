import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import Synchronization

/// Turns the moves of channels and the changes of verdicts into events, while this replica leads.
///
/// The member that has proposed a move announces it, so a leader that dies at that moment announces nothing. Nothing
/// about events is stored: a new leader repeats the standing problems, but does not know of one that has ended during
/// the election.
final class FleetWatcher: Sendable {
  private let survey: RolloutSurvey
  private let logger: Logger
  private let deliver: @Sendable (FleetEvent) -> Void
  /// For each keyspace, the first entry that may have changed a channel and has not been looked at.
  private let unread: AsyncCondition<[KeyspaceName: LogIndex]> = AsyncCondition([:])
  /// Counts those entries, because a verdict also depends on the channels.
  private let channelChanges: Count = Count()
  private var replica: Replica { survey.replica }

  /// - Parameter deliver: must not block.
  init(survey: RolloutSurvey, logger: Logger, deliver: @escaping @Sendable (FleetEvent) -> Void) {
    self.survey = survey
    self.logger = logger
    self.deliver = deliver
  }

  /// Watches until the task is cancelled. It misses no entry that is applied after this returns.
  func start() -> Task<Void, any Error> {
    replica.ownVersionCommand.set { [unread, channelChanges] command, index in
      switch command.action {
      case .publish, .tag, .untag, .move, .batches:
        channelChanges.add(1)
        unread.update { $0[command.keyspace] = $0[command.keyspace] ?? index }
      default: break
      }
    }
    replica.onRemoval.set { [weak self] event in self?.announce(event) }
    return Task {
      async let _ = watchChannels()
      try await watchVerdicts()
    }
  }

  private func announce(_ event: FleetEvent) {
    logger.log(level: event.isWarning ? .warning : .notice, "\(event.text)")
    var dated = event
    dated.time = UnixTime.milliseconds / 1000
    deliver(dated)
  }

  // MARK: Channels

  private struct Reading: Sendable {
    let index: LogIndex
    let rollouts: [BatchRollout]
  }

  private func watchChannels() async throws {
    var readings: [KeyspaceName: Reading] = [:]
    while true {
      let changed = try await unread.waitUnlessCancelled { $0.isEmpty ? nil : exchange(&$0, with: [:]) }
      for (keyspace, first) in changed.sorted(by: { $0.value < $1.value }) {
        do {
          let (events, reading) = try await survey.pool.run { [replica, last = readings[keyspace]] in
            try Self.events(in: keyspace, of: replica.view(), since: first, after: last)
          }
          readings[keyspace] = reading
          events.forEach(announce)
        } catch {
          try Task.checkCancellation()
          logger.warning("cannot read the channels of keyspace \(keyspace): \(error)")
        }
      }
      if readings.count > changed.count {
        readings = readings.filter { replica.store.keyspace(named: $0.key) != nil }
      }
    }
  }

  /// Blocks.
  /// - Parameter last: its view may have included `first` already.
  private static func events(
    in keyspace: KeyspaceName, of view: StateView, since first: LogIndex, after last: Reading?
  ) throws -> ([FleetEvent], Reading) {
    let since = max(first, last.map { $0.index + 1 } ?? first)
    let versions = try view.versions(of: keyspace) ?? []
    var dated: [(index: LogIndex, event: FleetEvent)] = []
    for channel in versions.flatMap(\.tags) where ChannelMark(channel.description) == nil {
      for move in try view.moves(of: channel, in: keyspace) where move.index >= since {
        let message = versions.version(.number(move.to))?.note.message ?? ""
        dated.append((move.index, FleetEvent(move, of: channel, in: keyspace, versionMessage: message)))
      }
    }
    let rollouts = try view.rollouts(of: keyspace)
    for rollout in rollouts {
      let known = last?.rollouts.first { $0.channel == rollout.channel }
      dated += FleetEvent.events(of: rollout, in: keyspace, since: since, after: known).map {
        (rollout.revision, $0)
      }
    }
    return (dated.sorted { $0.index < $1.index }.map(\.event), Reading(index: view.index, rollouts: rollouts))
  }

  // MARK: Verdicts

  private func watchVerdicts() async throws {
    var announcers: [KeyspaceName: VerdictAnnouncer] = [:]
    var surveyed: (term: Term, changes: UInt64, next: Duration)?
    var reports = 0
    var hasWarned = false
    while true {
      try await Task.sleep(for: RolloutPace.verdictPause(reports: reports))
      guard replica.refusalToLead == nil else { continue }
      let term = replica.raft.term
      let changes = survey.store.revisions.total &+ channelChanges.value
      if let surveyed, surveyed.term == term {
        if changes == surveyed.changes, survey.store.now < surveyed.next { continue }
      } else {
        // This member does not know what other leaders have announced, so it repeats the standing problems.
        announcers = [:]
      }
      do {
        let fleets = try await survey.overview(
          asksMembers: !survey.store.withLedger { ledger, _ in ledger.isEmpty })
        guard replica.refusalToLead == nil else { continue }
        reports = fleets.reduce(0) { $0 + $1.status.counts.total }
        judge(fleets, &announcers)
        hasWarned = false
      } catch {
        try Task.checkCancellation()
        if !exchange(&hasWarned, with: true) { logger.warning("cannot check the machines: \(error)") }
      }
      let idleEnd = survey.store.now + RolloutPace.idleVerdictPause(reports: reports)
      surveyed = (term, changes, announcers.values.compactMap(\.nextCheck).reduce(idleEnd, min))
    }
  }

  private func judge(_ fleets: [RolloutSurvey.Fleet], _ announcers: inout [KeyspaceName: VerdictAnnouncer]) {
    let problems = Dictionary(uniqueKeysWithValues: fleets.map { ($0.keyspace, $0.verdict.problems) })
    for keyspace in Set(problems.keys).union(announcers.keys).sorted() {
      // A keyspace that was dropped has not become healthy.
      guard replica.store.keyspace(named: keyspace) != nil else {
        announcers[keyspace] = nil
        continue
      }
      var announcer = announcers[keyspace] ?? VerdictAnnouncer()
      if let news = announcer.observe(problems[keyspace] ?? [], now: survey.store.now) {
        announce(FleetEvent(news, in: keyspace))
      }
      announcers[keyspace] = announcer.isIdle ? nil : announcer
    }
  }
}
