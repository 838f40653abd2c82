/// The time from a write until its key expires.
package struct TimeToLive: Hashable, Sendable {
  /// About 100 years, which keeps every deadline far below `KeyDeadline.latest`.
  private static let longestDays = 36_500
  /// For error messages.
  package static let limits = "a TTL is from 1ms to \(longestDays)d"

  package let milliseconds: UInt64

  /// Rounds up to a whole millisecond, so that no key expires early.
  /// - Returns: `nil` outside `limits`.
  package init?(_ duration: Duration) {
    guard .milliseconds(1) ... .seconds(Self.longestDays * 86_400) ~= duration else { return nil }
    let whole = duration.wholeMilliseconds
    milliseconds = duration > .milliseconds(whole) ? whole + 1 : whole
  }

  package var duration: Duration { .milliseconds(milliseconds) }
}
