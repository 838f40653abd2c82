/// Stops a migration from copying a wipe that spared its guard key, such as `etcdctl del --prefix`.
package struct MassDeletionGuard: Sendable {
  /// Deletions within this time add up, since a script deletes keys in many requests.
  private static let window = Duration.seconds(60)

  private var start: Duration?
  private var deleted = 0
  private var peak = 0

  package init() {}

  /// Refuses when direct deletions have taken more than half of the keys: ten or more, or all of at least two.
  /// Keys that are created at the same rate, as in a queue, make up for them.
  package mutating func allows(deleting count: Int, leaving remaining: Int, now: Duration) -> Bool {
    if start.map({ now - $0 > Self.window }) ?? true {
      self = Self()
      start = now
    }
    deleted += count
    peak = max(peak, count + remaining)
    let lost = min(deleted, peak - remaining)
    return lost <= remaining || lost < (remaining == 0 ? 2 : 10)
  }
}
