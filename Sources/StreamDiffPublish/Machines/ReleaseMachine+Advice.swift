package import StreamDiffCore

/// What a finished job tells its operator to do next.
extension ReleaseMachine {
  /// The size of the batches for the command that undoes this release.
  package var undoBatch: BatchSize? { latest[target]?.pace(by: status(of: target), after: batches?.size) }

  /// The canaries' channel, if it keeps a version that has failed there or on the target, or has not been promoted.
  package var strandedCanaries: (channel: VersionTag, version: UInt64)? {
    guard let canaries = goal.canaries, gates[canaries] != nil, let current = latest[canaries]?.current,
      current.root == candidate?.root
    else { return nil }
    let isPromoted = stage?.channel == target && stage?.hasReachedChannel == true
    let hasFailed = gates[target].map { $0.verdict == .failed && $0.failed > 0 } ?? false
    return action != .finish(.done) || !isPromoted || hasFailed ? (canaries, current.number) : nil
  }

  package var waysOut: [WayOut] {
    if action == .finish(.refused(.noGoodVersion)) {
      return latest[target]?.waysWithoutGoodVersion(batch: undoBatch) ?? []
    }
    let stranded = strandedCanaries?.channel
    let others = (stranded.map { [$0] } ?? []) + (stage?.channelsLeft ?? [])
    let replacement = stage?.channelsLeft.isEmpty == false ? stage?.version.number : start[target]?.version
    let own = isInTrouble && channel != stranded ? waysOut(on: channel, rejectedFor: nil) : []
    var seen: Set<WayOut> = []
    return (own + others.flatMap { waysOut(on: $0, rejectedFor: replacement) }).filter {
      seen.insert($0).inserted
    }
  }

  /// The limit on tags that has refused the job, or that the keyspace is near.
  package var tagShortage: TagShortage? {
    guard hasReports, let versions = latest.values.max(by: { $0.index < $1.index })?.versions else {
      return nil
    }
    let table = TagTable(versions)
    var limit = table.nearLimit
    if case .finish(.refused(.tooManyTags(let exceeded))) = action { limit = exceeded }
    let own = [target, goal.canaries].compactMap(\.self)
    return limit.map { TagShortage(of: $0, in: table, besides: own) }
  }

  private var isInTrouble: Bool {
    switch action {
    case .finish(.refused(.notReturned)), .finish(.refused(.unfinishedFix)), .finish(.refused(.haltedReturn)),
      .finish(.refused(.alreadyRolledBack)), .finish(.refused(.alreadyDropped)),
      .finish(.refused(.haltedRollback)):
      true
    default: stage?.isHalted == true || gates[channel].map { $0.verdict != .done || $0.failed > 0 } ?? false
    }
  }

  private func waysOut(on channel: VersionTag, rejectedFor other: UInt64?) -> [WayOut] {
    latest[channel]?.waysOut(
      by: status(of: channel) ?? RolloutStatus(), batch: batches?.size, rejectedFor: other) ?? []
  }

  private func status(of channel: VersionTag) -> RolloutStatus? { gates[channel]?.status ?? reports }
}
