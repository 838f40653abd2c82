/// Derives the rate and the time left of an activity from its recent readings.
package struct ProgressEstimate: Sendable {
  package enum Pace: Equatable, Sendable {
    /// The activity counts no bytes, or has not yet counted enough for a rate.
    case unknown(for: Duration)
    /// `left` is `nil` if the total is unknown or has been reached.
    case moving(bytesPerSecond: Double, left: Duration?)
    case stalled(for: Duration)
  }

  private typealias Sample = (time: Duration, done: UInt64)

  /// Keeps the estimate for a huge total at a tiny rate within what `Duration` holds. It is about 100 days.
  private static let longestSeconds: Double = 9e6

  package private(set) var reading: ProgressReading
  /// The rate is the mean over this time. After a third of it without progress, the activity counts as stalled.
  private let window: Duration
  private var began: Duration
  /// The readings that have advanced within the window, and the last one before it.
  private var samples: [Sample]
  private var now: Duration

  /// The bytes of the first reading do not count for the rate: an earlier run may have done them.
  package init(_ reading: ProgressReading, window: Duration, now: Duration) {
    (self.reading, self.window, self.now, began) = (reading, window, now, now)
    samples = [(now, reading.done)]
  }

  /// Another activity begins another estimate, and so does one that starts over.
  package mutating func add(_ next: ProgressReading, now: Duration) {
    guard next.activity == reading.activity, next.done >= reading.done else {
      self = Self(next, window: window, now: now)
      return
    }
    if next.done > reading.done { samples.append((now, next.done)) }
    samples.removeFirst(samples.dropFirst().dropLast().count { $0.time <= now - window })
    (reading, self.now) = (next, now)
  }

  package var pace: Pace {
    let (first, last) = (samples[0], samples[samples.count - 1])
    guard reading.done > 0 || reading.total > 0 else { return .unknown(for: now - began) }
    guard now - last.time < window / 3 else { return .stalled(for: now - last.time) }
    guard last.done > first.done, now > first.time else { return .unknown(for: now - began) }
    let rate = Double(last.done - first.done) / (now - first.time).seconds
    guard reading.done < reading.total else { return .moving(bytesPerSecond: rate, left: nil) }
    let seconds = min(Double(reading.total - reading.done) / rate, Self.longestSeconds)
    return .moving(bytesPerSecond: rate, left: .seconds(Int(seconds.rounded(.up))))
  }
}
