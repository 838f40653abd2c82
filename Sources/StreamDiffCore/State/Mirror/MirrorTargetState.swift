/// Decides whether a mirror would erase writes of its target that the source does not have.
///
/// Different roots alone cannot show which side is ahead. A first copy loses nothing if both keyspaces are equal, or if
/// the target's is missing or was never filled. Otherwise the target's history must show that the source has all of its
/// writes. The history cannot show that if clients have written to the target since a detach, or if the source is
/// unrelated, was restored or replaced by an older copy, or has created the keyspace anew.
package struct MirrorTargetState: Sendable {
  /// The loss of a target that has nothing to do with the source.
  package static let otherContent: String =
    "the target has other content, which did not come from this source"

  package let identity: MirrorIdentity
  package let epochs: EpochHistory
  package var record: MirrorRecord?
  /// The history as it is stored.
  package var history: MirrorHistory?
  /// The present root of the keyspace, including its deadlines.
  package var root: Digest
  package var hasDeadlines = false
  /// Set if the keyspace is versioned, and the mirror follows a channel. Its moves then count in place of `root`.
  package var channel: MirrorTargetChannel?

  package init(
    _ identity: MirrorIdentity, epochs: EpochHistory, record: MirrorRecord?, history: MirrorHistory?,
    root: Digest
  ) {
    self.identity = identity
    self.epochs = epochs
    self.record = record
    self.history = history
    self.root = root
  }

  /// Why copying from `origin` would lose writes; `nil` if nothing shows that it would.
  /// - Parameter rootsDiffered: whether the previous round ended with different roots.
  package func loss(copying origin: MirrorOrigin, rootsDiffered: Bool = false) -> String? {
    let history = MirrorHistory.current(self.history, record: record)
    if let record {
      let isContinuation = history.map(origin.continues) ?? false
      if let mismatch = origin.mismatch(with: record, isContinuation: isContinuation) { return mismatch }
      if let history, history.source == record.source, history.detachedRoot == nil {
        if let rollback = origin.rollback(since: history) { return rollback }
        if let undone = moveFromBeforeAttach(copying: origin) { return undone }
        guard rootsDiffered, record.position.index > .zero, origin.ancestry(of: history) != .shared else {
          return nil
        }
        return "the target differs from the source although it has all of the source's changes, as after a "
          + "rollback of the source"
      }
      // This mirror has not changed the keyspace yet, so the checks of a first copy still apply.
    }
    if channel?.isKnown(to: origin, of: identity) ?? (root == origin.content || wasReceived(by: origin)) {
      return nil
    }
    guard let history else {
      return lossOfFormerSource(copying: origin) ?? lossOfOtherContent(copying: origin)
    }
    guard let detachedRoot = history.detachedRoot else {
      return
        "the target was a mirror of group \(history.source), and has no record of its content at the detach, "
        + "so it may have writes that the source never received"
    }
    if let change = channel?.ownChange(after: history) { return Self.loss(of: change) }
    guard channel != nil || root == detachedRoot else {
      return
        "the target was written after it was detached from group \(history.source), and the source never "
        + "received these writes"
    }
    if let channel, channel.wasRemoved(afterCopyTo: origin, of: identity) {
      return Self.loss(of: "has removed channel \(channel.name)")
    }
    if let channel, channel.hasMove(ofGroupAfter: origin) {
      return Self.loss(of: "has a move of channel \(channel.name) from a third group")
    }
    if origin.isSource(of: history) {
      guard origin.keyspaceID == history.keyspaceID else { return MirrorOrigin.recreation }
      return origin.rollback(since: history)
    }
    if let theirs = origin.history, theirs.source == history.source {
      guard theirs.index < history.index else { return nil }
      return
        "the target mirrored group \(history.source) up to index \(history.index.rawValue), and the source only "
        + "up to index \(theirs.index.rawValue)"
    }
    return lossOfFormerSource(copying: origin) ?? loss(ofUnchangedCopy: history, copying: origin)
  }

  /// Whether a mirror from `origin` takes the keyspace from writers whose moves need `ChannelReceipts.guardMoves`.
  package func hasOwnWriters(before origin: MirrorOrigin) -> Bool {
    guard record == nil else { return false }
    return history != nil || channel != nil || isFormerSource(of: origin)
  }

  /// A mirror of one channel attaches the whole keyspace. That must not let the next mirror overwrite the other channels.
  private func moveFromBeforeAttach(copying origin: MirrorOrigin) -> String? {
    guard let channel, channel.isGuardedWhileAttached, !channel.isKnown(to: origin, of: identity) else {
      return nil
    }
    let isRemoved = channel.wasRemoved(afterCopyTo: origin, of: identity)
    return (isRemoved ? "has removed channel \(channel.name)" : channel.ownChange(after: nil)).map(
      Self.loss(of:))
  }

  private static func loss(of change: String) -> String {
    "the target \(change), and the source has not received that: this mirror would undo it"
  }

  /// Advances the first origin of a call to what a running mirror has copied from the same leader since the source sent it.
  /// Each round checks its index again.
  package func updated(_ origin: MirrorOrigin) -> MirrorOrigin {
    guard let record, record.position.index > .zero,
      let history = MirrorHistory.current(history, record: record),
      let epoch = origin.epoch, epoch == history.anchor?.epoch
    else { return origin }
    var updated = origin
    updated.index = max(origin.index, history.index)
    return updated
  }

  /// Whether the target's present content was handed over to the source, directly or through other groups.
  private func wasReceived(by origin: MirrorOrigin) -> Bool {
    // If the target was detached after that copy, its later writes only happen to restore the older content.
    let detachedAt = history?.detachedAt ?? .zero
    if let theirs = origin.history, theirs.detachedRoot == root {
      return !identity.matches(theirs.source) || theirs.index >= detachedAt
    }
    return origin.handovers.contains {
      identity.matches($0.group) && $0.root == root && $0.index >= detachedAt
    }
  }

  /// Checks a failback: the source was a mirror of the target, directly or through other groups.
  private func lossOfFormerSource(copying origin: MirrorOrigin) -> String? {
    guard isFormerSource(of: origin) else { return nil }
    if let channel { return channel.change(unknownTo: origin, of: identity).map(Self.loss(of:)) }
    // An operator can drop the keyspace to discard these writes.
    guard root != KeyspacePosition.empty.root else { return nil }
    let handover = origin.handovers.first { identity.matches($0.group) }
    let writes = (handover?.root ?? origin.history?.detachedRoot) == nil ? "may have" : "has"
    return
      "the source descends from a detached mirror of the target, and the target \(writes) writes that it "
      + "never received"
  }

  /// Checks a target whose content has not come from the source, nor gone to it.
  private func lossOfOtherContent(copying origin: MirrorOrigin) -> String? {
    if isFormerSource(of: origin) || root == KeyspacePosition.empty.root || root == origin.content {
      return nil
    }
    return Self.otherContent
  }

  private func isFormerSource(of origin: MirrorOrigin) -> Bool {
    origin.handovers.contains { identity.matches($0.group) } || epochs.contains(origin.history?.anchor?.epoch)
  }

  /// Checks a new source for a former target that has no writes of its own.
  private func loss(ofUnchangedCopy history: MirrorHistory, copying origin: MirrorOrigin) -> String? {
    let isRelated = history.sources.contains { origin.identity.matches($0) || origin.upstream.contains($0) }
    if isRelated { return nil }
    guard origin.index.followsRestore else { return lossOfOtherContent(copying: origin) }
    return "the source was restored from a backup, and may lack writes that the target received from group "
      + "\(history.source)"
  }
}

extension MirrorOrigin {
  fileprivate func isSource(of history: MirrorHistory) -> Bool {
    identity.matches(history.source) || past?.epochs.contains(history.anchor?.epoch) == true
  }

  fileprivate func ancestry(of history: MirrorHistory) -> Ancestry {
    guard let past, let anchor = history.anchor else { return .unknown }
    return past.epochs.ancestry(of: anchor.index, in: anchor.epoch, applied: EntryID(index, term: past.term))
  }

  /// Whether the source's log begins with all that the target has received. A forced survivor has that under another id.
  fileprivate func continues(_ history: MirrorHistory) -> Bool {
    history.anchor?.index == history.index && ancestry(of: history) == .shared
  }

  /// Why the source may lack writes that the target received from it.
  fileprivate func rollback(since history: MirrorHistory) -> String? {
    let mirrored = "the mirrored index \(history.index.rawValue)"
    // The index of a forced group skips ahead, so it no longer shows what the survivor lacked.
    let hasSkipped = index.followsRestore && !history.index.followsRestore
    let isForced = hasSkipped || !identity.matches(history.source)
    switch index < history.index ? .ahead : ancestry(of: history) {
    case .unknown where isForced, .diverged where isForced:
      return
        "the source was forced into a new group, and cannot show that it has all writes up to \(mirrored)"
    case .shared, .unknown: return nil
    case .ahead: return "the source is at index \(index.rawValue), lower than \(mirrored), as after a restore"
    case .diverged:
      return
        "the source has another history: it was rolled back to before \(mirrored), and the target may hold "
        + "the only copy of later writes"
    case .forgotten:
      return
        "the source has had more than \(EpochHistory.capacity) leaders since \(mirrored), and cannot show "
        + "that it was not rolled back"
    }
  }
}
