/// The one choice of what an operator should do in an incident. The verbs, `status` and the status page only print it.
///
/// A tired operator pastes the first command. So that one never stops more serving machines than a batch has, and does not
/// take most machines away from a version that works.
extension ChannelPosition {
  /// - Parameters:
  ///   - status: lists at least the channel's machines that are not current.
  ///   - batch: the size that the operator has just used.
  ///   - other: the version of another channel that has dropped or withdrawn this one's content, or has not got it.
  /// - Returns: the best first; none if the channel needs no attention.
  package func waysOut(by status: RolloutStatus, batch: BatchSize? = nil, rejectedFor other: UInt64? = nil)
    -> [WayOut]
  {
    let fleet = IncidentFleet(of: channel.description, in: status, batch: pace(by: status, after: batch))
    guard let current else {
      let creation = WayOut("To create the channel", .publish(channel, batch: nil, bake: .zero))
      return (fleet.isEmpty ? [] : [creation]) + fleet.remedies
    }
    if let rollout, rollout.holdsMachines { return ways(outOf: rollout, on: current, fleet) + fleet.remedies }
    let other = other ?? status.replacement(forDropped: current.root, besides: channel)
    guard other != nil || fleet.isFailing(on: current) else { return fleet.remedies }
    let good = goodVersion(by: status, or: other, fleet.batch)
    // The operator has chosen this version, or a dropped candidate has left the machines on it.
    if other == nil, isRolledBack { return ways(afterFailureOf: current, trying: [], fleet) + fleet.remedies }
    return (other == nil && rollout != nil ? [fix(fleet.batch)] : []) + good + fleet.remedies
  }

  /// The choices if the channel has no good version: a fix, or one of the latest versions that it has named.
  package func waysWithoutGoodVersion(batch: BatchSize?) -> [WayOut] {
    guard let current else { return [] }
    let earlier = standing(before: current).compactMap { find(.number(VersionNumber($0))) }
    return [fix(batch)]
      + earlier.filter { $0.root != current.root }.prefix(3).map {
        move(to: $0.number, "To go back to \($0.name) anyway", batch)
      }
  }

  /// What follows a failed candidate, after all machines have left it. Its own job need not say so.
  func fixAfterDrop(by status: RolloutStatus) -> WayOut? {
    hasFailedCandidate ? fix(pace(by: status, after: nil)) : nil
  }

  /// The size of the batches in which the channel's machines should switch; `nil` for all at once.
  package func pace(by status: RolloutStatus?, after requested: BatchSize?) -> BatchSize? {
    if let size = requested ?? rollout?.policy.size, size != .all { return size }
    // A finished rollout leaves no record of its size.
    return status?.pacedChannels.contains(channel.description) == true ? .machines(1) : nil
  }

  private func ways(outOf rollout: BatchRollout, on current: VersionLog.Version, _ fleet: IncidentFleet)
    -> [WayOut]
  {
    if let candidate = rollout.candidate {
      let effect = "To drop \(candidate.name), and go back to \(current.name)"
      return [WayOut(effect, .rollback(channel, to: nil, batch: nil), destination: current.number)]
    }
    guard rollout.isHalted else { return [] }
    let again = move(
      to: current.number, "To try \(current.name) again, in batches", fleet.batch ?? rollout.policy.size)
    guard !rollout.hasHaltedReturn, !rollout.isFix else {
      // The machines that still serve run a version that has failed, and a move to it has no bake.
      let kept = servedVersion(by: fleet).map {
        move(to: $0, "To keep the dropped v\($0) after all", fleet.batch)
      }
      return [fix(fleet.batch)] + (rollout.isFix ? [] : [again]) + (kept.map { [$0] } ?? [])
    }
    return ways(afterFailureOf: current, trying: [again], fleet)
  }

  /// The ways out of a rollback whose version fails.
  private func ways(
    afterFailureOf current: VersionLog.Version, trying again: [WayOut], _ fleet: IncidentFleet
  )
    -> [WayOut]
  {
    let forward = again + [fix(fleet.batch)]
    let served = servedVersion(by: fleet)
    if let served, fleet.serving(version: served) >= fleet.servingChannel {
      return [move(to: served, "To stay on v\(served), which still serves", fleet.batch)] + forward
    }
    guard let left = served ?? previous, find(.number(VersionNumber(left))) != nil else { return forward }
    return forward + [move(to: left, "To return to the withdrawn v\(left)", fleet.batch)]
  }

  /// The retained version, other than the channel's, on which most machines serve.
  private func servedVersion(by fleet: IncidentFleet) -> UInt64? {
    let served = versions.map(\.number).filter { $0 != version && fleet.serving(version: $0) > 0 }
    return served.max { (fleet.serving(version: $0), $0) < (fleet.serving(version: $1), $1) }
  }

  private func goodVersion(by status: RolloutStatus, or other: UInt64?, _ batch: BatchSize?) -> [WayOut] {
    let target = rollbackTarget(by: FleetCensus(of: self, in: status))
    guard let version = target?.version ?? other.flatMap({ find(.number(VersionNumber($0))) }),
      version.root != current?.root
    else { return [] }
    // After a drop, here or at the canaries, a plain `rollback` does nothing. The status may lack the canaries.
    let mayHaveDrop = rollout != nil || batch != nil || status.batches.contains(where: \.rollout.isDropped)
    let isPlain = target?.skipsVersions == false && !isRolledBack && !mayHaveDrop
    let effect =
      channel == .stable ? "To go back to \(version.name)" : "To take \(channel) back to \(version.name)"
    return [
      WayOut(
        effect, .rollback(channel, to: isPlain ? nil : version.number, batch: batch),
        destination: version.number)
    ]
  }

  private func move(to number: UInt64, _ effect: String, _ batch: BatchSize?) -> WayOut {
    WayOut(effect, .rollback(channel, to: number, batch: batch), destination: number)
  }

  private func fix(_ batch: BatchSize?) -> WayOut {
    WayOut("To go forward with a fix", .publish(channel, batch: batch, bake: rollout?.policy.bake ?? .zero))
  }
}

extension RolloutStatus {
  /// The ways out for the machines that pull the newest version.
  var waysOutWithoutChannel: [WayOut] { IncidentFleet(of: "", in: self, batch: nil).remedies }

  /// What another channel names that has dropped this content.
  fileprivate func replacement(forDropped root: Digest, besides channel: VersionTag) -> UInt64? {
    let dropping = batches.map(\.rollout).first {
      $0.isDropped && $0.channel != channel && $0.content.root == root
    }
    return groups.first { $0.position.channel == dropping?.channel.description }?.position.target
  }
}

/// The machines of one channel, by what an operator can do for them.
private struct IncidentFleet {
  let batch: BatchSize?
  private let channel: VersionTag?
  private let groups: [RolloutStatus.Group]
  private let machines: [RolloutStatus.Machine]
  private let hasRollout: Bool
  private var servingElsewhere: [UInt64: Int] = [:]

  init(of name: String, in status: RolloutStatus, batch: BatchSize?) {
    self.batch = batch
    channel = VersionTag(name)
    hasRollout = status.batches.contains {
      $0.rollout.holdsMachines && $0.rollout.channel.description == name
    }
    groups = status.groups.filter { $0.position.channel == name }
    machines = status.machines.filter { $0.position.channel == name && $0.state != .silent }
    for machine in machines where machine.held.report.isServing && !machine.position.isOtherContent {
      if !machine.runsChannel { servingElsewhere[machine.position.version, default: 0] += 1 }
    }
  }

  var isEmpty: Bool { groups.isEmpty }
  var servingChannel: Int { count(.current) }

  func serving(version: UInt64) -> Int { servingElsewhere[version] ?? 0 }

  func isFailing(on version: VersionLog.Version) -> Bool {
    machines.contains { $0.held.report.hasFailed(at: version) }
  }

  /// What helps single machines, and leaves the channel where it is.
  var remedies: [WayOut] {
    let isHeld = machines.contains(where: \.isHeld)
    return (retry.map { [$0] } ?? []) + (isHeld ? [WayOut("To lift a hold", .releaseHold)] : [])
      + (forgetting.map { [$0] } ?? [])
  }

  private var forgetting: WayOut? {
    guard count(.silent) > 0 else { return nil }
    let haveAllStopped = groups.allSatisfy { $0.counts[.silent] == $0.ended }
    return WayOut("To forget \(haveAllStopped ? "stopped" : "silent") machines", .forgetSilent)
  }

  private var retry: WayOut? {
    // A rollout in batches has its own way to try again.
    guard !hasRollout else { return nil }
    let failed = machines.filter { machine in
      let report = machine.held.report
      let target = machine.position.target
      guard let failure = report.failure, target > 0, failure.content?.version ?? target == target else {
        return false
      }
      return machine.state == .failed && machine.held.isLiveFollower && report.takesRetries
        && ![.held, .health].contains(failure.stage)
    }
    guard !failed.isEmpty else { return nil }
    // A retry takes no turns.
    guard batch != nil, failed.count(where: \.held.report.isServing) > 1 else {
      return WayOut("To try again", .retry(channel, machine: nil))
    }
    return failed.map(\.held.report.label).first { !$0.hasPrefix("-") }.map {
      WayOut("To try again on one machine", .retry(channel, machine: $0))
    }
  }

  private func count(_ state: RolloutStatus.State) -> Int { groups.reduce(0) { $0 + $1.counts[state] } }
}
