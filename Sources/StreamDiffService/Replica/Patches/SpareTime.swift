import CLinux
import Glibc
import StreamDiffCore
import SwiftOverlayShims  // a debug build may take it for the origin of timespec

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
  static var threadTime: Duration { time(on: CLOCK_THREAD_CPUTIME_ID) }

  private static var othersTime: Duration { time(on: CLOCK_PROCESS_CPUTIME_ID) - threadTime }

  private static func time(on clock: clockid_t) -> Duration {
    var time = timespec()
    clock_gettime(clock, &time)
    return .seconds(time.tv_sec) + .nanoseconds(time.tv_nsec)
  }
}
