package import StreamDiffCore

/// What one round deploys, and what the source has said about it.
package struct RoundTarget: Sendable {
  package internal(set) var offer: SourceOffer?
  package private(set) var isWithdrawn: Bool = false
  /// Whether the source has gone on to another version.
  var isOvertaken: Bool = false
  /// Whether the target was a rollout's candidate when the round resolved it.
  var isCandidate: Bool = false
  /// Whether an operator has asked for this round.
  var isRetried: Bool = false
  /// Whether the running version has its number from another history than the target, so that the two have no order.
  package var isRenumbered: Bool = false
  /// How the tag came to its version; `nil` if the follower has watched it get there.
  package var tagState: TagState?
  /// The channel's version, if the target is the last good one before it.
  package private(set) var substituted: ReleasedContent?
  /// The version of a kept tree that has the target's content.
  package var keptVersion: UInt64?

  /// Whether `migrate` has succeeded in this round.
  var hasMigrated: Bool = false

  package var content: ReleasedContent? { offer?.content }

  mutating func observe(_ tag: TagState, _ live: LiveTree) {
    guard let content else { return }
    if isCandidate, tag.named != nil { return }
    // A revert to what the machine runs leaves nothing to deploy.
    let isReverted = live.isRunning(tag.named) && !live.isRunning(content)
    if tag.hasWithdrawn(content) || isReverted { isWithdrawn = true }
    isOvertaken = tag.named?.version != content.version
  }

  mutating func withdrawIfDropped(from channel: ChannelView?) {
    guard isCandidate, let channel else { return }
    if ![channel.named, channel.goal].contains(content) { isWithdrawn = true }
  }

  mutating func substitute(_ good: ReleasedContent) {
    substituted = content
    offer = SourceOffer(good)
  }

  // MARK: The target beside the live tree

  /// Whether a switch moves forward, so that the machine may spread it.
  func advances(from live: LiveTree) -> Bool {
    guard let running = live.content, let content, !live.isRunning(content) else { return false }
    return isRenumbered ? tagState?.isRolledBack != true : content.version >= running.version
  }

  /// Whether the machine has yet to migrate to the target. Each machine may have its own database, so it skips the command only
  /// if it has run that content or a later version.
  func needsMigration(from live: LiveTree) -> Bool {
    guard live.settings.commands.contains(.migrate), !hasMigrated, let content else { return false }
    guard live.current != nil else { return true }
    let hasRunLater = !isRenumbered && content.version > 0 && content.version <= live.failures.highestVersion
    return advances(from: live) && !hasRunLater && !live.runs.contains(content)
  }

  /// Whether the target may end the sharing of a path. After a rollback or a revert, the application must still find its data.
  package func mayEndSharing(of live: LiveTree) -> Bool {
    let isRevert = live.runs.contains(content) && content?.version ?? 0 > live.failures.highestVersion
    return advances(from: live) && !isRevert
  }

  /// Whether a kept tree has the target, and is older than the live one.
  func hasEarlierTree(than live: LiveTree) -> Bool {
    guard let keptVersion, let running = live.content else { return false }
    // The kept tree may have its number from a former history.
    let isEarlier = !isRenumbered && keptVersion < running.version || !advances(from: live)
    return isEarlier && !live.isRunning(content)
  }

  /// Whether the target is a rollback, or content that the machine has run under any number. No hold for the application's
  /// files applies to it.
  package func isKnown(to live: LiveTree) -> Bool {
    guard live.current != nil, let content, !live.isRunning(content) else { return false }
    // A lower number alone may come from another keyspace.
    let isRollback =
      live.settings.source != .newest && !advances(from: live) && tagState?.isRolledBack != false
    return isRollback || keptVersion != nil || live.runs.contains(content)
  }

  /// The tree from which a web server may still serve the assets of open pages after the switch to the target.
  ///
  /// It is the live tree, unless its version has failed or is withdrawn.
  func previousTree(_ live: LiveTree) -> String? {
    guard let current = live.current, let content else { return nil }
    // A repair replaces an edited tree.
    if live.isRunning(content) { return nil }
    if live.needsExec || live.isRunning(live.savedRejection?.content) { return nil }
    if live.service.failure != nil || live.service.checkFailureStart != nil { return nil }
    // A candidate that the channel names is no longer on trial.
    if live.isOnTrial { return nil }
    if isRenumbered { return keptVersion == nil && advances(from: live) ? current.name : nil }
    // A revert gives earlier content a new number.
    let earliestVersion = min(content.version, keptVersion ?? .max)
    return earliestVersion < current.offer.content.version ? nil : current.name
  }
}
