/// Decides when the follower of a tag needs a round.
///
/// It learns of the tag in two ways: from its watch, which may lag and may skip a short-lived move, and from the
/// linearizable reads that a round makes. The observation with the higher log index wins.
///
/// A version is withdrawn if the tag is removed or moved to a lower number, even if a fix follows at once, and the pull
/// then abandons it. After a move forward, the pull finishes the version that it has begun.
package struct TagFollowing: Sendable {
  /// What the tag names; `nil` before the first observation.
  package private(set) var target: TagTarget?
  private var rollout: BatchRollout?
  private var index = LogIndex.zero

  package init() {}

  /// `nil` before the first observation.
  package var channel: ChannelView? { target.map { ChannelView(naming: $0.content, rollout: rollout) } }

  /// - Returns: whether the tag names something else than was known, or its rollout is in another phase or has halted.
  @discardableResult
  package mutating func observe(_ observed: TagTarget, rollout: BatchRollout? = nil, at index: LogIndex)
    -> Bool
  {
    // A watch reads the record after it has taken its index.
    let index = max(index, rollout?.revision ?? .zero)
    guard index >= self.index else { return false }
    self.index = index
    let former = channel?.rollout
    self.rollout = rollout
    if exchange(&target, with: observed) != observed { return true }
    return channel?.rollout?.phaseStart != former?.phaseStart
      || channel?.rollout?.isHalted != former?.isHalted
  }
}
