/// What a machine does when the channel has withdrawn the version of its good tree.
///
/// If the service was unhealthy on that tree, going back to it would cure nothing, and would undo the operator's rollback. If it
/// was healthy, the tree is still the quickest way back to a working service, but the machine tries once to leave it.
extension DeploymentMachine {
  private var objections: FailureRecord.Objections {
    get { site.record.failures[objectionsTo: site.activated?.offer.content] }
    set { site.record.failures[objectionsTo: site.activated?.offer.content] = newValue }
  }

  /// Whether the machine must not go back to its good tree.
  var shunsGoodTree: Bool {
    guard objections.contains(.unhealthy), let good = site.activated?.offer.content else { return false }
    // The watch shows a rollback before the next round has recorded it.
    let hasJustFallen = turns.channel?.named.map { $0.version < good.version && !$0.hasSameRoot(as: good) }
    return objections.contains(.withdrawn) || hasJustFallen == true && !round.isRenumbered
  }

  /// Whether the live tree has the version to which an operator has rolled back from the good tree.
  var runsRollback: Bool {
    guard let good = site.activated, let current = site.current else { return false }
    return current.offer.content.version < good.offer.content.version
  }

  /// Records the health of the good tree while it is live.
  mutating func noteHealthOfGoodTree() {
    var updated = objections
    if isRunning(site.activated?.offer.content) {
      if health?.isFailing == true || liveExec?.failure != nil {
        updated.insert(.unhealthy)
      } else if health?.isHealthy == true {
        updated.remove(.unhealthy)
      }
    }
    objections = updated
  }

  /// Records what the source of this round says about the good tree.
  mutating func noteWithdrawal() {
    let named = round.isCandidate ? turns.channel?.named : round.substituted ?? round.target?.content
    guard settings.hasTag, let named, let good = site.activated else { return }
    guard !named.hasSameRoot(as: good.offer.content) else {
      return objections.subtract([.withdrawn, .triedRollback])
    }
    // After a restore or a failover, a missing or lower number is no decision against the version.
    guard !round.isRenumbered, !site.record.preserved.contains(good.name) else { return }
    let tag = round.tagState ?? TagState(naming: named)
    if tag.hasWithdrawn(good.offer.content) { objections.insert(.withdrawn) }
  }

  /// Call it after a switch.
  mutating func noteRollbackAttempt() {
    if objections.contains(.withdrawn), runsRollback || round.substituted != nil {
      objections.insert(.triedRollback)
    }
  }

  // MARK: A missed rollback

  /// Notes how the tag came to its version, if `resolve` has read that.
  package mutating func offered(_ tag: TagState?) { round.tagState = tag }

  /// Whether `resolve` has to offer the channel's last good version in place of its target, and then call `offeredSubstitute`.
  /// That holds if the target has failed here, and has left the machine on a withdrawn version.
  package var wantsSubstitute: Bool {
    guard settings.fallsBack, turns.rollout == nil, let named = round.target?.content,
      objections.contains(.withdrawn), !objections.contains(.triedRollback),
      isRunning(site.activated?.offer.content), !isRunning(named)
    else { return false }
    let hasFailedCheck = failure?.stage == .check && failure?.content == named
    return hasFailedCheck || rejection?.content == named || site.record.failures.rejection(of: named) != nil
  }

  /// - Parameter content: `nil` if the channel has no good version.
  package mutating func offeredSubstitute(_ content: Content?) {
    guard let content, !isRunning(content) else { return objections.formUnion(.triedRollback) }
    round.substituted = round.target?.content
    round.target = Offer(content)
  }

  /// The channel's version, if the round deploys the last good one in its place.
  package var substitutedVersion: Content? { round.substituted }
}
