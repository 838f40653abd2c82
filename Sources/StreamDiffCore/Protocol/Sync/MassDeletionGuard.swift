/// Detects a wipe that reaches a migration or a continuous copy in many small steps, such as a script that deletes key by key.
///
/// The count lives in memory, so a following push or pull that is restarted may accept what it has just refused.
/// A deployment saves its refusal, and is always safe to restart.
package struct MassDeletionGuard: Sendable {
  package struct Loss: Hashable, Sendable {
    package let deleted: Int
    /// The most entries that there were within the window, without those that have expired since.
    package let peak: Int
  }

  private struct Interval {
    let start: Duration
    var deleted = 0
    var peak = 0
    /// Entries that have expired since the peak, and that no new ones have replaced.
    var expired = 0

    var unexpiredPeak: Int { peak - expired }
  }

  /// The window slides in this many steps, which bounds the memory.
  private static let steps = 60

  /// Deletions within this time add up.
  package let window: Duration
  private var intervals: [Interval] = []

  package init(window: Duration = .seconds(60)) { self.window = window }

  package mutating func allows(deleting count: Int, leaving remaining: Int, now: Duration) -> Bool {
    loss(deleting: count, leaving: remaining, now: now) == nil
  }

  /// Notes entries that have expired. They are not lost, and make up for no deletion that follows.
  package mutating func expire(_ count: Int) {
    for index in intervals.indices { intervals[index].expired += count }
  }

  /// Notes new entries. They replace expired ones first, so that steady expiry does not hide a slow wipe.
  package mutating func grow(by count: Int) {
    for index in intervals.indices { intervals[index].expired -= min(count, intervals[index].expired) }
  }

  /// Counts deletions, and reports when they have taken more than half of the entries: ten or more, or all of at least two.
  /// Entries that are created at the same rate, as in a queue, make up for them.
  package mutating func loss(deleting count: Int, leaving remaining: Int, now: Duration) -> Loss? {
    let step = window / Self.steps
    let oldest = now - window - step
    intervals.removeAll { $0.start <= oldest }
    if intervals.last.map({ now - $0.start >= step }) ?? true { intervals.append(Interval(start: now)) }
    let last = intervals.count - 1
    intervals[last].deleted += count
    if max(count + remaining, intervals[last].expired) > intervals[last].unexpiredPeak {
      (intervals[last].peak, intervals[last].expired) = (count + remaining, 0)
    }
    let deleted = intervals.reduce(0) { $0 + $1.deleted }
    // Entries that expired after a peak were not lost from it. A later peak lacks them, so they hide no later wipe.
    return intervals.compactMap { interval in
      let lost = min(deleted, interval.unexpiredPeak - remaining)
      return lost <= remaining + interval.expired || lost < (remaining == 0 ? 2 : 10)
        ? nil : Loss(deleted: lost, peak: interval.unexpiredPeak)
    }.max { $0.peak < $1.peak }
  }
}
