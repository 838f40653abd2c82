/// What a round tries when it cannot build its target, usually because the disk is full.
///
///     build ─▶ reuseKeptTree ─▶ reuseEditedTree ─▶ freeSpace ─▶ build ─▶ wait for space
///
/// An operator's rollback thereby takes the same steps as the way back from a failed `--exec`.
extension DeploymentMachine {
  /// Notes that a kept tree has the target's content. The driver calls it before a build.
  package mutating func foundKeptTree(ofVersion version: UInt64) { round.keptVersion = version }

  /// Notes whether the running version has a higher number only because it comes from another history.
  package mutating func offered(isRenumbered: Bool) { round.isRenumbered = isRenumbered }

  /// Whether the target is a return to an earlier tree. What the live version has done to DEST must not block that.
  package var isReturning: Bool {
    guard settings.recovers, let kept = round.keptVersion, let current = site.current else { return false }
    // After a restore or a hold, an earlier version is a loss and no rollback.
    guard site.record.hold == nil, !site.record.preserved.contains(current.name) else { return false }
    return kept < current.offer.content.version && !isRunning(round.target?.content)
  }

  /// Whether a round that has failed for lack of disk space is worth repeating.
  package func hasGainedSpace(freeBytes: UInt64, now: Duration) -> Bool {
    guard case .finish(.refused(.diskFull, _)) = action else { return false }
    return failures[round.target?.content].shortage?.isOver(free: freeBytes, now: now) ?? false
  }

  func triesKeptTree(after cause: FailureCause) -> Bool {
    switch cause {
    case .diskFull: settings.isAtomic
    case .damage, .other: isReturning
    default: false
    }
  }

  mutating func tryKeptTree(after cause: FailureCause, _ detail: String, freeBytes: UInt64) -> Action {
    round.buildFailure = (cause, detail, freeBytes)
    return .reuseKeptTree
  }

  mutating func triedWithoutBuild(_ event: Event, _ now: Duration) -> Action {
    switch (action, event) {
    case (_, .built):
      return settings.hasCheck ? .check : delay(now)
    case (.reuseKeptTree, .treeEdited(let edits)) where isReturning:
      round.keptEdits = edits
      return .reuseEditedTree
    case (.freeSpace, .done):
      return round.rebuild.take() ?? giveUpBuild(now)
    case (.freeSpace, _):
      return giveUpBuild(now)
    default:
      round.keptEdits = nil
      let canFreeSpace = round.buildFailure?.cause == .diskFull && round.rebuild != nil
      return canFreeSpace ? .freeSpace : giveUpBuild(now)
    }
  }

  private mutating func giveUpBuild(_ now: Duration) -> Action {
    guard let (cause, detail, free) = round.buildFailure else { preconditionFailure("no build has failed") }
    guard cause == .diskFull, settings.follows, let target = round.target else {
      return failed(cause, detail, now)
    }
    let text = "\(detail); \(target.content.name) waits for more disk space"
    let earlier = failures[target.content].shortage
    failures[target.content].shortage = SpaceShortage(
      of: target, message: text, free: free, now: now, after: earlier)
    return finish(.refused(.diskFull, text), at: .pull, text)
  }
}
