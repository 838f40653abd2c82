/// Decides when the follower of a tag needs a round.
///
/// It learns of the tag in two ways: from its watch, which may lag and may skip a short-lived move, and from the
/// linearizable reads that a round makes. The observation with the higher log index wins.
package struct TagFollowing: Sendable {
  /// What the tag names; `nil` before the first observation.
  package private(set) var target: TagTarget?
  private var index = LogIndex.zero

  package init() {}

  /// - Returns: whether the tag names something else than was known.
  @discardableResult
  package mutating func observe(_ observed: TagTarget, at index: LogIndex) -> Bool {
    guard index >= self.index else { return false }
    self.index = index
    return exchange(&target, with: observed) != observed
  }
}
