/// The dates of a repository's versions, corrected for writers whose clocks were wrong.
///
/// One wrong clock must not make every backup look old, so a step of over 100 days counts as no time. A shorter jump
/// cannot be told from a real pause.
struct VersionClock {
  /// By how many seconds two clocks may differ.
  static let tolerance: UInt64 = 60
  /// A longer step between two dates may be a wrong clock as well as a pause, so it counts as no time.
  static let longestStep: UInt64 = 100 * 86_400
  /// More than a wrong time zone explains.
  private static let longestStepBack: UInt64 = 2 * 86_400

  /// For each version, the seconds that have passed since the oldest one. They never fall.
  let elapsed: [UInt64]
  /// The seconds from the oldest version to the present.
  let present: UInt64
  /// For each version, its date for the calendar, or `nil` if that is in the future, or long before an earlier version's.
  let dates: [UInt64?]

  /// - Parameter times: in the order in which the versions were written.
  init(_ times: [UInt64], now: UInt64) {
    var (latest, total): (UInt64, UInt64) = (times.first ?? now, 0)
    func advance(to time: UInt64) -> UInt64 {
      if max(time, latest) - min(time, latest) > Self.longestStep {
        latest = time
      } else if time > latest {
        total += time - latest
        latest = time
      }
      return total
    }
    var steps: [UInt64?] = times.map { Self.isFuture($0, now: now) ? nil : advance(to: $0) }
    present = advance(to: now)
    // A version from the future counts as no older than the next one.
    for position in steps.indices.reversed() where steps[position] == nil {
      steps[position] = position + 1 < steps.count ? steps[position + 1] : present
    }
    elapsed = steps.compactMap(\.self)
    var highest: UInt64 = 0
    dates = times.map { time in
      guard !Self.isFuture(time, now: now), time + Self.longestStepBack >= highest else { return nil }
      highest = max(highest, time)
      return time
    }
  }

  static func isFuture(_ time: UInt64, now: UInt64) -> Bool { time - min(time, now) > tolerance }

  static func isJump(from earlier: UInt64, to later: UInt64) -> Bool {
    later - min(later, earlier) > longestStep
  }
}
