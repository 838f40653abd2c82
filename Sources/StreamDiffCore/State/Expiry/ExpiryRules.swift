/// The bounds within which a leader sets deadlines and deletes keys.
package struct ExpiryRules: Hashable, Sendable {
  /// Two clocks agree if they differ by at most this much.
  package var clockTolerance = Duration.seconds(2)
  /// How long clients may refresh their keys after an interruption, before the leader deletes any.
  package var refreshTime = Duration.seconds(6)
  /// The length of a period of `HeldExpiry`, in seconds. Leaders hold a due key back for at most two periods.
  package var heldSeconds: UInt64 = 12

  package init() {}
}
