/// The time of day at which a key expires, in milliseconds since 1970-01-01 UTC.
public struct KeyDeadline: Hashable, Comparable, Sendable, CustomStringConvertible {
  /// The end of the year 9999. Every deadline has an RFC 3339 form, and is exact as a JSON number.
  package static let latest = KeyDeadline(checked: 253_402_300_799_999)
  package static let byteCount = 8

  public let unixMilliseconds: UInt64

  private init(checked: UInt64) { unixMilliseconds = checked }

  /// - Returns: `nil` for zero, which messages use for no deadline, and for a time after the year 9999.
  public init?(unixMilliseconds: UInt64) {
    guard 1...Self.latest.unixMilliseconds ~= unixMilliseconds else { return nil }
    self.unixMilliseconds = unixMilliseconds
  }

  /// The valid deadline that is nearest to a time.
  package init(clamping unixMilliseconds: UInt64) {
    self.init(checked: min(max(1, unixMilliseconds), Self.latest.unixMilliseconds))
  }

  /// Big-endian, so that the bytes sort by time.
  package var bytes: [UInt8] {
    (0..<Self.byteCount).map { UInt8(truncatingIfNeeded: unixMilliseconds >> (56 - 8 * $0)) }
  }

  /// - Returns: `nil` unless these are the `bytes` of a deadline.
  package init?(bytes: Span<UInt8>) {
    guard bytes.count == Self.byteCount else { return nil }
    var time: UInt64 = 0
    for index in bytes.indices { time = time << 8 | UInt64(bytes[index]) }
    self.init(unixMilliseconds: time)
  }

  package init?(bytes: [UInt8]) { self.init(bytes: bytes.span) }

  public static func < (left: Self, right: Self) -> Bool { left.unixMilliseconds < right.unixMilliseconds }

  /// Saturates at the earliest and the latest deadline.
  package static func + (time: Self, duration: Duration) -> Self {
    let limit = Duration.milliseconds(latest.unixMilliseconds)
    let sum = Duration.milliseconds(time.unixMilliseconds) + min(max(duration, .zero - limit), limit)
    return Self(clamping: sum.wholeMilliseconds)
  }

  package static func - (end: Self, start: Self) -> Duration {
    .milliseconds(Int64(end.unixMilliseconds) - Int64(start.unixMilliseconds))
  }

  /// RFC 3339 in UTC, such as `2027-01-31T08:30:00.250Z`.
  public var description: String {
    let time = Int(unixMilliseconds)
    var (year, month, day) = (1970, 0, time / 86_400_000)
    var leapDay: Int { year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) ? 1 : 0 }
    while day >= 365 + leapDay {
      day -= 365 + leapDay
      year += 1
    }
    let lengths = [31, 28 + leapDay, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]
    while day >= lengths[month] {
      day -= lengths[month]
      month += 1
    }
    func two(_ number: Int) -> Substring { String(100 + number).dropFirst() }
    return
      "\(year)-\(two(month + 1))-\(two(day + 1))T\(two(time / 3_600_000 % 24)):\(two(time / 60_000 % 60)):"
      + "\(two(time / 1000 % 60)).\(String(1000 + time % 1000).dropFirst())Z"
  }
}
