/// A group's own clock, in milliseconds. The leader advances it and records it in log entries: it runs while there is
/// a leader, never moves back, and is unrelated to the time of day.
public struct LogTime: Hashable, Comparable, Sendable {
  public let milliseconds: UInt64
  public init(milliseconds: UInt64) { self.milliseconds = milliseconds }
  public static let zero = LogTime(milliseconds: 0)
  public static func < (lhs: Self, rhs: Self) -> Bool { lhs.milliseconds < rhs.milliseconds }

  /// Saturates instead of overflowing.
  public static func + (time: Self, duration: Duration) -> Self {
    let (sum, overflows) = time.milliseconds.addingReportingOverflow(duration.wholeMilliseconds)
    return Self(milliseconds: overflows ? .max : sum)
  }

  public static func - (time: Self, duration: Duration) -> Self {
    let count = duration.wholeMilliseconds
    return Self(milliseconds: time.milliseconds > count ? time.milliseconds - count : 0)
  }
}

extension Duration {
  /// Rounded down; 0 for a negative duration.
  var wholeMilliseconds: UInt64 {
    let (seconds, attoseconds) = components
    guard seconds >= 0, attoseconds >= 0 else { return 0 }
    return UInt64(seconds) * 1000 + UInt64(attoseconds / 1_000_000_000_000_000)
  }
}

extension Duration {
  public var seconds: Double {
    let (seconds, attoseconds) = components
    return Double(seconds) + Double(attoseconds) / 1e18
  }

  init(rounding seconds: Double) { self = .nanoseconds(Int64((seconds * 1e9).rounded())) }
}
