/// Pauses the patches for a follower that keeps missing them, for example because it no longer applies entries.
///
/// A miss costs two round trips, and everything in flight is sent again. All misses of one window count as one.
package struct EntryPatchBackoff: Sendable {
  /// A follower that only lags misses once or twice in a row.
  private static let toleratedMisses = 2
  private static let firstPause = Duration.seconds(1)
  private static let longestPause = Duration.seconds(60)

  /// The end of the oldest patched append that the follower has not answered.
  private var unanswered: LogIndex?
  /// The end of the missed append, until the follower has accepted it without patches.
  private var missed: LogIndex?
  private var misses = 0
  private var pause = Duration.zero
  private var pausedUntil = Duration.zero

  package init() {}

  package func isPaused(now: Duration) -> Bool { now < pausedUntil }

  /// Notes a patched append that ends with this entry.
  package mutating func sent(through last: LogIndex) {
    if missed == nil, unanswered == nil { unanswered = last }
  }

  package mutating func accepted(through last: LogIndex) {
    if let missed, last >= missed { self.missed = nil }
    if let unanswered, last >= unanswered { (self.unanswered, misses, pause) = (nil, 0, .zero) }
  }

  /// Notes that the follower could not rebuild the append that ends with this entry.
  package mutating func missed(through last: LogIndex, now: Duration) {
    guard missed == nil else { return }
    (missed, unanswered) = (last, nil)
    misses += 1
    guard misses > Self.toleratedMisses else { return }
    pause = min(Self.longestPause, max(Self.firstPause, pause * 2))
    pausedUntil = now + pause
  }
}
