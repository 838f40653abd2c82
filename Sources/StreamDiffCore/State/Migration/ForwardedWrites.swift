/// Counts the client writes that one epoch has in flight to the store, and decides when a cutover may compare roots.
package struct ForwardedWrites: Sendable {
  package let epoch: LogIndex
  package private(set) var inFlight = 0
  /// Set once a write may have reached the store without reaching the session table. Only a new epoch resolves that.
  package private(set) var isInDoubt = false

  package init(epoch: LogIndex) { self.epoch = epoch }

  /// Whether the store has every write of this epoch that it will ever get, provided that writes are frozen.
  package var isDrained: Bool { inFlight == 0 && !isInDoubt }

  /// - Parameter record: the latest applied record, read under the lock that guards this value.
  /// - Returns: whether the write may be sent. If so, `end` must follow.
  package mutating func begin(under record: MigrationRecord?) -> Bool {
    guard !isInDoubt, let record, record.epoch == epoch, record.writeRoute == .store else { return false }
    inFlight += 1
    return true
  }

  package mutating func end(isSettled: Bool) {
    inFlight -= 1
    if !isSettled { isInDoubt = true }
  }
}
