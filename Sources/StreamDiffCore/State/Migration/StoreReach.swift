/// Which stores of the running migrations a member could reach at its last attempt. A migration is named by the low half
/// of its id.
///
/// Members probe only on demand: a leader while one of its migrations has a problem, and the others while their leader
/// reports a missed store.
package struct StoreReach: Hashable, Sendable {
  package var reached: Set<UInt64>
  /// Only a leader reports these.
  package var missed: Set<UInt64>

  package init(reached: Set<UInt64> = [], missed: Set<UInt64> = []) {
    self.reached = reached
    self.missed = missed
  }

  /// Whether this member reaches a store that the leader misses, and all that the leader reaches. Each transfer then
  /// adds a store, so leadership cannot circle while the network stays as it is.
  func improves(on leader: Self) -> Bool {
    reached.isSuperset(of: leader.reached) && !reached.isDisjoint(with: leader.missed)
  }
}
