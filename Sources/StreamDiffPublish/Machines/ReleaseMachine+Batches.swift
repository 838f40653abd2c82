package import StreamDiffCore

/// The steps of a release whose channel has a rollout in batches. The group owns the rollout, and the job only watches it.
extension ReleaseMachine {
  /// Asks the group to let the machines of a move switch in batches.
  package struct Pacing: Hashable, Sendable {
    package let policy: BatchPolicy
    /// `false` if the version is a candidate until all machines run it.
    package let movesFirst: Bool
    /// The labels of the connected machines that cannot take turns.
    package let unpaced: [String]
    /// For a candidate, the labels of the machines whose service is down already, and is likely to fail the rollout.
    package internal(set) var unhealthy: [String] = []
    /// Whether the policy has a bake, and no machine has a health check to watch during it.
    package internal(set) var bakesWithoutChecks: Bool = false
    /// Whether a release has to move first, because a return that has halted lets no candidate start.
    package internal(set) var endsHaltedReturn: Bool = false
  }

  /// How long `wait` has to watch the canaries once they run the version, because no rollout has baked it there.
  package var dueBake: Duration? {
    let hasBaked = stage?.rollout?.isRollback == false
    guard goal.pushes, channel != target, !hasBaked, let bake = batches?.bake, bake > .zero else {
      return nil
    }
    let position = position(of: target)
    let isPromoted = [position.current?.root, position.rollout?.candidate?.root].contains(candidate?.root)
    return isPromoted ? nil : bake
  }

  /// - Returns: `nil` without a complete list.
  private func fleet(of channel: VersionTag) -> ChannelFleet? {
    guard let reports, reports.hasAllSavedReports else { return nil }
    return ChannelFleet(of: channel, in: reports)
  }

  private func followers(of channel: VersionTag) -> [MachineReport]? { fleet(of: channel)?.followers }

  /// What a release in batches has to do before its first switch. It never holds up a rollback.
  /// - Returns: `nil` if the machines are ready.
  mutating func checkFleet() -> Action? {
    guard batches != nil, !goal.isRollback else { return nil }
    if position(of: channel).current != nil, let fleet = fleet(of: channel), fleet.isAllSilent {
      if awaitedFleets.insert(channel).inserted { return .awaitFleet(channel) }
      return .finish(.refused(.silentFleet(fleet.overdue.map(\.label), on: channel)))
    }
    guard position(of: target).current != nil, let fleet = fleet(of: target), !fleet.isAllSilent,
      fleet.followers.count < expectedMachines
    else { return nil }
    return .finish(.refused(.tooFewMachines(fleet.followers.count, expected: expectedMachines)))
  }

  /// The pacing of a move to another version, with what its publisher should know.
  func pacingOfMove() -> Pacing? {
    if goal.isRollback { return pacing(on: channel, movesFirst: true) }
    let endsHaltedReturn = position(of: channel).rollout?.hasHaltedReturn == true
    guard var pacing = pacing(on: channel, movesFirst: endsHaltedReturn) else { return nil }
    pacing.endsHaltedReturn = endsHaltedReturn
    guard !endsHaltedReturn, let machines = followers(of: channel) else { return pacing }
    pacing.unhealthy = machines.filter {
      $0.isHealthy == false || $0.hasFailedStart || $0.failingCheck != nil
    }.map(\.label)
    // A check that has no result yet is not in the report.
    let mayHaveCheck = machines.contains { $0.isHealthy != nil || $0.isChanging }
    pacing.bakesWithoutChecks = pacing.policy.bake > .zero && !mayHaveCheck && pacing.unhealthy.isEmpty
    return pacing
  }

  /// - Returns: `nil` if the channel moves at once, because it has no version or no machines.
  func pacing(on channel: VersionTag, movesFirst: Bool) -> Pacing? {
    let machines = followers(of: channel)
    guard var policy = batches, position(of: channel).current != nil, machines?.isEmpty != true else {
      return nil
    }
    if channel != target {
      // Every canary must run the version.
      policy.maximumFailures = 0
      policy.nextChannel = target
    }
    if movesFirst, !goal.isRollback, let rollout = position(of: channel).rollout,
      rollout.hasHaltedReturn || rollout.isFix
    {
      policy.nextChannel = target
    }
    let unpaced = (machines ?? []).filter { $0.turn == nil }.map(\.label)
    return Pacing(policy: policy, movesFirst: movesFirst, unpaced: unpaced)
  }

  /// Why the machines of a channel cannot switch in batches.
  func batchRefusal(on channel: VersionTag) -> ReleaseRefusal? {
    guard requiresTurns, let pacing = pacing(on: channel, movesFirst: false) else { return nil }
    return pacing.unpaced.count == followers(of: channel)?.count ? .noTurns(pacing.unpaced, on: channel) : nil
  }

  /// Watches the channel's rollout if it has this content, and otherwise waits for its end.
  /// - Returns: `nil` if the job can move the channel now.
  mutating func joinRollout(of version: Version) -> Action? {
    let position = position(of: channel)
    guard batches != nil, let rollout = position.rollout else { return nil }
    if rollout.hasHaltedReturn, !isFix(version, of: rollout) {
      if awaitedHalts.insert(rollout.phaseStart).inserted { return .awaitReturn(rollout) }
      return .finish(.refused(.haltedReturn(channel, version: version.number)))
    }
    guard rollout.isInProgress else { return nil }
    guard !rollout.isDropped, rollout.content.root == version.root, let own = position.candidate else {
      return .watch(rollout, isOwn: false)
    }
    stay(awaiting: own, on: channel, .rollingOut)
    stage?.rollout = rollout
    return .watch(rollout, isOwn: true)
  }

  /// The candidate that was dropped on its way to `target`, there or at its canaries, if no newer version has arrived since.
  var droppedCandidate: UInt64? {
    let position = position(of: target)
    if let rollout = position.rollout { return rollout.isDropped ? rollout.content.version : nil }
    let canaries = (reports?.batches ?? []).map(\.rollout).filter {
      $0.isDropped && $0.policy.nextChannel == target
    }
    return canaries.map(\.content.version).first { $0 > position.version ?? 0 }
  }

  /// Ends the channel's rollout in favour of the version that the channel names.
  /// - Parameter kind: `rollback` lets the machines of a candidate return in the rollout's own batches.
  /// - Returns: `nil` if no rollout holds the machines.
  mutating func endRollout(on channel: VersionTag, as kind: Move.Kind = .ordinary) -> Action? {
    let position = position(of: channel)
    guard let rollout = position.rollout, rollout.holdsMachines, let current = position.current else {
      return nil
    }
    stay(awaiting: current, on: channel, .unchanged)
    stage?.ended = rollout
    endedRollouts.insert(rollout.id)
    return .move(
      Move(
        channel: channel, version: current.number, kind: kind, condition: position.condition,
        readIndex: position.index, pacing: pacing(on: channel, movesFirst: true)))
  }

  /// Goes on after a move, which may have started a rollout, or dropped a candidate.
  mutating func moved(by move: Move) -> Action {
    let position = position(of: channel)
    if let ended = stage?.ended, ended.isRollback || ended.isHalted, position.rollout?.holdsMachines != true {
      // The machines that have halted the way back try again with the others.
      let failed = (followers(of: channel) ?? []).filter { $0.standing == .failed }.map(\.label)
      if !failed.isEmpty { return .retry(failed, on: channel) }
    }
    guard let rollout = position.rollout, let current = position.current else { return settle() }
    if move.kind == .rollback, rollout.isDropped, stage?.previous == current.number {
      // The rollout may have begun since the job read the channel.
      stay(awaiting: current, on: channel, .unchanged)
      stage?.ended = rollout
    }
    let isOwn = rollout.content.version == move.version || rollout.id == stage?.ended?.id
    guard isOwn else { return settle() }
    stage?.rollout = rollout
    return rollout.isInProgress ? .watch(rollout, isOwn: true) : settle()
  }

  /// Decides from the latest read what has become of the job's rollout.
  mutating func settle() -> Action {
    let position = position(of: channel)
    if let rollout = position.rollout, rollout.id == stage?.rollout?.id { stage?.rollout = rollout }
    guard let version = stage?.version, stage?.change == .rollingOut else { return continuePlan() }
    let named = position.moves(since: start[channel] ?? position).map(\.to)
    if position.current?.root == version.root || named.contains(version.number) {
      stage?.change = .moved
      return continuePlan()
    }
    stage?.change = .dropped(for: position.version)
    plan = MovePlan(dropping: version, from: position)
    return continuePlan()
  }

  /// Refuses the job if an operator has dropped this rollout since the job began. Whatever the job ships was built before that
  /// decision, and is likely to have the same fault.
  /// - Parameter version: what the rollout's channel names.
  func refusal(afterDropOf rollout: BatchRollout, for version: UInt64?) -> ReleaseRefusal? {
    guard rollout.isDropped, rollout.isOperatorsWayBack, !endedRollouts.contains(rollout.id) else {
      return nil
    }
    let atStart = start[rollout.channel]?.rollout
    if atStart?.id == rollout.id, atStart?.isDropped == true { return nil }
    guard let number = candidate?.number, let version else { return nil }
    return .rolledBackMeanwhile(rollout.channel, version: number, by: rollout.drop(for: version))
  }

  /// Only a fix may move the channel before its machines have proved it. The dropped content is none, and neither is a version
  /// whose job began before the halt.
  private func isFix(_ version: Version, of halted: BatchRollout) -> Bool {
    let atStart = start[channel]?.rollout
    return version.root != halted.content.root && atStart?.id == halted.id && atStart?.hasHaltedReturn == true
  }

  /// Goes on after the wait for another job's rollout. Its move is no reason to refuse a promotion.
  mutating func dequeue(after rollout: BatchRollout) -> Action {
    let position = position(of: channel)
    if position.moves(since: start[channel] ?? position).map(\.to) == [rollout.candidate?.version] {
      start[channel] = position
    }
    return decide()
  }
}
