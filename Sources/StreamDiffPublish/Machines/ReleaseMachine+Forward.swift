import StreamDiffCore

/// The checks before a channel moves to a newer version.
extension ReleaseMachine {
  /// Refuses before the upload if the version could not be promoted after it.
  mutating func surveyed(_ status: RolloutStatus?) -> Action {
    // A server lists the canaries that wait for a new keyspace only after its first push.
    guard let status else { return push() }
    let gate = RolloutGate(.canaries, awaiting: .init(version: 0, root: nil), status)
    guard gate.verdict == .failed, gate.failed == 0 else { return push() }
    guard !gate.silent.isEmpty else { return .finish(.refused(.noCanary(channel))) }
    return .finish(.refused(.silentCanaries(gate.silent.map(\.held.report.label), on: channel)))
  }

  /// Checks that the version of `source` may be promoted, and then waits for the machines that run it there.
  mutating func admit(_ source: VersionTag, approved: UInt64?) -> Action {
    guard let version = start[source]?.current else { return .finish(.refused(.noChannel(source))) }
    if let approved, approved != version.number {
      let expected = TagChange.Condition.version(VersionNumber(approved))
      return .finish(.refused(.unexpectedVersion(source, expected: expected, found: version.number)))
    }
    candidate = version
    let position = position(of: target)
    if let current = position.current {
      guard version.number >= current.number else {
        return .finish(.refused(.older(version.number, than: current.number)))
      }
      // A repeated job only waits.
      let endsAlarm = position.hasFailedCandidate && version.number > current.number
      if version.root == current.root, !current.isUnusable, !endsAlarm {
        if let ending = endRollout(on: target) { return ending }
        stay(awaiting: current, on: target, .unchanged)
        return wait()
      }
      if target == .stable, approved == nil, version.message.hasPrefix(RestorePlan.olderMark) {
        return .finish(.refused(.older(version.number, than: current.number)))
      }
    }
    if !allowsWithdrawn, let withdrawal = position.withdrawal(of: version.root) {
      return .finish(.refused(.withdrawn(version.number, by: withdrawal)))
    }
    guard position.find(version) != nil else { return expired(version) }
    if let comparison = dueComparison(with: version) { return comparison }
    guard hasReports else {
      channel = target
      return advance()
    }
    stay(awaiting: version, on: source, .unchanged)
    return wait()
  }

  /// Decides from the latest read whether `channel` moves to the candidate.
  mutating func advance() -> Action {
    guard let candidate else { preconditionFailure("there is no version to release") }
    let position = position(of: channel)
    if let current = position.current, standsIn(current, for: candidate) {
      // If another job has brought this content meanwhile, a rollout that has begun since is the later decision.
      let isRepublished = start[channel]?.version == current.number
      if isRepublished, let ending = endRollout(on: channel) { return ending }
      stay(awaiting: current, on: channel, .unchanged)
      return hasReports ? .readNaming(channel) : wait()
    }
    if let refusal = interference(with: candidate) { return .finish(.refused(refusal)) }
    if let newer = position.version, newer > candidate.number {
      stay(awaiting: candidate, on: channel, .overtaken(by: newer))
      return wait()
    }
    guard let version = position.find(candidate) else { return expired(candidate) }
    if let joining = joinRollout(of: version) { return joining }
    if channel == target, let comparison = dueComparison(with: version) { return comparison }
    return move(to: version, as: .ordinary)
  }

  private func standsIn(_ current: Version, for candidate: Version) -> Bool {
    guard current.root == candidate.root else { return false }
    let needsNewerNumber = !current.standsForItsRoot || position(of: channel).hasFailedCandidate
    return current.number >= candidate.number || !needsNewerNumber
  }

  /// What other clients have done since the job began, if that must stop it.
  private func interference(with candidate: Version) -> ReleaseRefusal? {
    for watched in [target, goal.canaries].compactMap(\.self) {
      let position = position(of: watched)
      if let drop = position.drop(of: candidate.root), start[watched]?.drop(of: candidate.root) == nil {
        return .rolledBackMeanwhile(watched, version: candidate.number, by: drop)
      }
      if let rollout = position.rollout, let refusal = refusal(afterDropOf: rollout, for: position.version) {
        return refusal
      }
      // A repository shows only a channel's last move, so a fix can hide the rollback before it.
      let withdrawal: VersionLog.Move? = position.ledger.withdrawal(of: candidate.root, from: watched)
      if let withdrawal, ledger.withdrawal(of: candidate.root, from: watched) == nil {
        return .rolledBackMeanwhile(watched, version: candidate.number, by: withdrawal)
      }
      guard let start = start[watched], position.wasRolledBack(since: start) else { continue }
      let rollback = position.moves(since: start).first(where: \.withdraws)
      return .rolledBackMeanwhile(watched, version: candidate.number, by: rollback)
    }
    // The canaries have not run what another job has put on the target meanwhile, such as a hotfix.
    let isPromotion = channel == target && goal.canaries != nil
    guard isPromotion, let start = start[target], position(of: target).hasMoved(since: start) else {
      return nil
    }
    return .movedMeanwhile(version: candidate.number)
  }

  /// - Returns: `nil` if the guard has passed the version against what the target names now.
  private func dueComparison(with version: Version) -> Action? {
    guard guardsDeletions, let current = position(of: target).current, current.root != judgedRoot else {
      return nil
    }
    return .compare(from: current, to: version)
  }

  private mutating func expired(_ version: Version) -> Action {
    goal.pushes ? push() : .finish(.refused(.noVersion(.number(VersionNumber(version.number)))))
  }
}
