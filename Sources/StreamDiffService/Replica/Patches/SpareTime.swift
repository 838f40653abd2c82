import CLinux
import Glibc
import StreamDiffCore
import StreamDiffFiles

/// Tells one thread whether the rest of its process is idle.
final class SpareTime {
  /// The least time over which the load is measured.
  private static let window: Duration = .milliseconds(100)

  private var mark: (time: ContinuousClock.Instant, others: Duration) = (.now, SpareTime.othersTime)
  private var wasIdle: Bool = false

  /// The answer for the last complete window; `false` before the first.
  func isAvailable() -> Bool {
    let now: ContinuousClock.Instant = .now
    guard now - mark.time >= Self.window else { return wasIdle }
    let others: Duration = Self.othersTime
    let budget: ThreadBudget = HostResources.budget
    wasIdle = FirstCopy.isIdle(
      load: (others - mark.others) / (now - mark.time),
      processors: min(Double(budget.processors), budget.quota ?? .infinity))
    mark = (now, others)
    return wasIdle
  }

  /// The processor time of the calling thread.
  static var threadTime: Duration { Duration(onClock: CLOCK_THREAD_CPUTIME_ID) }

  private static var othersTime: Duration { Duration(onClock: CLOCK_PROCESS_CPUTIME_ID) - threadTime }
}
