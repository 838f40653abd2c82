import StreamDiffCore

/// The way back.
extension ReleaseMachine {
  /// The most tags whose moves a rollback reads to tell channels from the names of releases.
  private static let maximumOtherTags: Int = 16

  mutating func rollBack(to selector: VersionSelector?, if condition: TagChange.Condition) -> Action {
    let position = position(of: target)
    let namesCandidate =
      position.rollout.map { condition == .version(VersionNumber($0.content.version)) } ?? false
    guard condition == .any || condition == position.condition || namesCandidate else {
      return .finish(.refused(.unexpectedVersion(target, expected: condition, found: position.version)))
    }
    // A move would create a channel whose name is mistyped, and leave the real one as it is.
    guard let current = position.current else { return .finish(.refused(.noChannel(target))) }
    if let rollout = position.rollout, rollout.phase == .halted, !rollout.isFix, !hasChosenPace,
      selector.map({ position.find($0)?.root == current.root }) ?? true
    {
      return .finish(.refused(.haltedRollback(to: current.number)))
    }
    if let selector { return rollBack(to: selector, from: position) }
    if let droppedCandidate {
      let unfinished = reports?.unfinishedReturns.first { $0.rollout.content.version == droppedCandidate }
      if let unfinished { return .finish(.refused(.notReturned(unfinished))) }
      return .finish(.refused(.alreadyDropped(droppedCandidate, for: current.number)))
    }
    // Both the fix and the version before it may stop every machine.
    if position.rollout?.isFix == true { return .finish(.refused(.unfinishedFix(current.number))) }
    let kind: Move.Kind = position.rollout?.isRollback == true ? .ordinary : .rollback
    if let ending = endRollout(on: target, as: kind) { return ending }
    let isRepeated = position.isRolledBack || position.wasRolledBack(since: start[target] ?? position)
    guard !isRepeated else { return .finish(.refused(.alreadyRolledBack(to: current.number))) }
    // If a running job has moved the channel just now, the user still wants to go before the version that was live.
    rollback = rollback ?? position.rollbackTarget(by: census)
    guard let version = rollback?.version else {
      return .finish(.refused(position.previous == nil ? .neverMoved : .noGoodVersion))
    }
    guard position.find(version) != nil else {
      return .finish(.refused(.noVersion(.number(VersionNumber(version.number)))))
    }
    candidate = version
    return move(to: version, as: version.number == position.previous ? .rollback : .skippingRollback)
  }

  private mutating func rollBack(to selector: VersionSelector, from position: ChannelPosition) -> Action {
    guard let version = position.find(selector) else { return .finish(.refused(.noVersion(selector))) }
    guard version != position.current else {
      // The kind tells the server that a person withdraws the candidate.
      if let ending = endRollout(on: target, as: .skippingRollback) { return ending }
      stay(awaiting: version, on: target, .unchanged)
      return wait()
    }
    candidate = version
    // The hint that undoes a release names the version if it skips others.
    rollback = position.rollbackTarget(by: census).flatMap {
      $0.version == version && $0.skipsVersions ? $0 : nil
    }
    return move(to: version, as: rollback == nil ? .ordinary : .skippingRollback)
  }

  /// After a rollback, the other tags that name the content which it has withdrawn.
  var tagsOfWithdrawnContent: [VersionTag] {
    let position = position(of: channel)
    guard let stage, let previous = stage.previous, previous > stage.version.number,
      let root = position.find(.number(VersionNumber(previous)))?.root, root != stage.version.root
    else { return [] }
    let names = position.versions.filter { $0.root == root }.flatMap(\.tagsWithoutMarks)
    return names.sorted().prefix(Self.maximumOtherTags).compactMap { VersionTag($0) }.filter { $0 != channel }
  }

  func isChannel(_ position: ChannelPosition) -> Bool {
    let isFollowed = reports?.groups.contains { $0.position.channel == position.channel.description } ?? false
    return isFollowed || !position.moves.isEmpty
  }
}
