/// The steps of a release whose channel has a rollout in batches. The group owns the rollout, and the job only watches it.
extension ReleaseMachine {
  /// Asks the group to let the machines of a move switch in batches.
  package struct Pacing: Hashable, Sendable {
    package let policy: BatchPolicy
    /// `false` if the version is a candidate until all machines run it.
    package let movesFirst: Bool
    /// The labels of the connected machines that cannot take turns.
    package let unpaced: [String]
  }

  /// How long `wait` has to watch the canaries once they run the version, because no rollout has baked it there.
  package var dueBake: Duration? {
    guard goal.pushes, channel != target, stage?.rollout == nil, let bake = batches?.bake, bake > .zero else {
      return nil
    }
    let position = position(of: target)
    let isPromoted = [position.current?.root, position.rollout?.candidate?.root].contains(candidate?.root)
    return isPromoted ? nil : bake
  }

  /// The followers of a channel that are connected, or may be after a restart of their member.
  private func followers(of channel: VersionTag) -> [MachineReport]? {
    guard let reports, reports.hasAllSavedReports else { return nil }
    let machines = reports.machines.map(\.held).filter { $0.report.channel == channel.description }
    return machines.filter { [.connected, .reconnecting].contains(reports.presence(of: $0)) }.map(\.report)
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
    let unpaced = (machines ?? []).filter { $0.turn == nil }.map(\.label)
    return Pacing(policy: policy, movesFirst: movesFirst, unpaced: unpaced)
  }

  /// Why the machines of a channel cannot switch in batches.
  func batchRefusal(on channel: VersionTag) -> ReleaseRefusal? {
    guard let pacing = pacing(on: channel, movesFirst: false) else { return nil }
    let position = position(of: channel)
    let isAhead = { (report: MachineReport) in report.running?.version ?? 0 > position.version ?? 0 }
    let holding = (followers(of: channel) ?? []).filter { $0.failure?.stage == .held && isAhead($0) }
    // A dropped candidate would take such machines to the restored version, which no operator has chosen.
    if !holding.isEmpty, !position.isRolledBack, position.rollout == nil {
      return .holding(holding.map(\.label), on: channel)
    }
    if let obstacle = reports?.batchObstacle { return .noBatches(obstacle) }
    return pacing.unpaced.count == followers(of: channel)?.count ? .noTurns(pacing.unpaced, on: channel) : nil
  }

  /// Watches the channel's rollout if it has this content, and otherwise waits for its end.
  /// - Returns: `nil` if the job can move the channel now.
  mutating func joinRollout(of version: Version) -> Action? {
    let position = position(of: channel)
    guard batches != nil, let rollout = position.rollout, rollout.isRunning else { return nil }
    guard rollout.content.root == version.root, let own = position.candidate else {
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
    return .move(
      Move(
        channel: channel, version: current.number, kind: kind, condition: position.condition,
        readIndex: position.index, pacing: pacing(on: channel, movesFirst: true)))
  }

  /// Goes on after a move, which may have started a rollout, or dropped a candidate.
  mutating func moved(by move: Move) -> Action {
    let position = position(of: channel)
    guard let rollout = position.rollout, let current = position.current else {
      // The machines that have halted a rollback try again with the others.
      let failed = (followers(of: channel) ?? []).filter { $0.standing == .failed }.map(\.label)
      return stage?.ended?.isRollback == true && !failed.isEmpty ? .retry(failed, on: channel) : settle()
    }
    if move.kind == .rollback, rollout.isDropped, stage?.previous == current.number {
      // The rollout may have begun since the job read the channel.
      stay(awaiting: current, on: channel, .unchanged)
      stage?.ended = rollout
    }
    let isOwn = rollout.content.version == move.version || rollout.id == stage?.ended?.id
    guard isOwn else { return settle() }
    stage?.rollout = rollout
    return rollout.isRunning ? .watch(rollout, isOwn: true) : settle()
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

  /// Goes on after the wait for another job's rollout. Its move is no reason to refuse a promotion.
  mutating func dequeue(after rollout: BatchRollout) -> Action {
    let position = position(of: channel)
    if position.moves(since: start[channel] ?? position).map(\.to) == [rollout.candidate?.version] {
      start[channel] = position
    }
    return decide()
  }
}

extension ChannelPosition {
  /// The version of the rollout, while the server retains it.
  var candidate: VersionLog.Version? {
    rollout.flatMap { find(.number(VersionNumber($0.content.version))) }
  }

  /// The drop of a candidate with this content, which counts as a rollback until the channel moves.
  func drop(of root: Digest) -> VersionLog.Move? {
    guard let rollout, rollout.isDropped, rollout.content.root == root, let version else { return nil }
    var move = VersionLog.Move(from: rollout.content.version, to: version)
    move.isRollback = true
    if let halt = rollout.halt, halt.cause == .rollback {
      move.writer = halt.name
      move.message = halt.detail
    } else {
      move.writer = "the server"
      move.message = rollout.haltReason ?? ""
    }
    return move
  }
}
