/// The way back from a dropped candidate if the channel's version has failed too, as when the candidate was meant to fix it.
/// The machine neither keeps the candidate nor starts that version again, but returns to its good tree, in its turn.
extension DeploymentMachine {
  package var runsDroppedCandidate: Bool {
    guard isOnTrial, let channel = turns.channel else { return false }
    return !isRunning(channel.named) && !isRunning(channel.goal)
  }

  var owesReturn: Bool {
    guard isOnTrial, isServing, hasOtherGoodTree, turns.abandonedTree != site.current?.name else {
      return false
    }
    guard let channel = turns.channel, let named = channel.named, channel.goal == named, !isRunning(named)
    else {
      return false
    }
    return site.record.failures.rejection(of: named) != nil || failure?.content == named
  }

  /// `DeploymentRecord.rejection` is that of the target, so the channel's moves to the `FailureRecord` while a candidate or
  /// a substitute is tried.
  mutating func keepChannelRejection() {
    if round.isCandidate || round.substituted != nil {
      guard let rejection, rejection.content == round.substituted ?? turns.channel?.named else { return }
      site.record.failures.rejections = [rejection]
      return
    }
    let target = round.target?.content
    // The channel has moved to the candidate, which has failed in the same outage as its predecessor.
    if owesSecondChance, let rejection, rejection.content == target {
      site.record.attempts.secondChance = .init(content: rejection.content, isUsed: false)
    }
    site.record.failures.rejections.removeAll { $0.content != target }
    guard !isOnTrial, !mustGoBack, let known = site.record.failures.rejections.popLast() else { return }
    site.record.rejection = known
  }

  /// After the wait, another round confirms the turn.
  mutating func leaveDroppedCandidate() -> Action? {
    guard owesReturn, !round.isCandidate, let current = site.current else { return nil }
    round.isLeavingCandidate = true
    if awaitsTurn { return .awaitTurn }
    turns.abandonedTree = current.name
    if settings.rollsBack {
      site.record.trial?.hasStarted = false
      site.record.rejection = .init(
        content: current.offer.content, tree: current.name, reason: "its rollout has ended")
    }
    round.next = .finish(.withdrawn)
    return .goBack(.link)
  }
}
