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
    return turns.channelRejection?.content == named || failure?.content == named
  }

  /// The record has one rejection, so that of the channel's version waits in memory while the machine tries a candidate.
  mutating func keepChannelRejection() {
    if round.isCandidate {
      if let rejection, rejection.content == turns.channel?.named { turns.channelRejection = rejection }
    } else if turns.channelRejection?.content != round.target?.content {
      turns.channelRejection = nil
    } else if !isOnTrial, !mustGoBack, let known = turns.channelRejection.take() {
      site.record.rejection = known
    }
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
