/// A part of `Decision.reason`. One that cites figures ends when they are out of date.
struct Reason: Sendable {
  private static let lifetime: Duration = .seconds(5)
  /// The factor by which the path's rate may differ from the cited one.
  private static let tolerance: Double = 1.5

  private let text: String
  /// `nil` if the text has no figures.
  private let time: Duration?
  private let rate: Double?

  /// - Parameter rate: the path's, if the text cites it.
  init(_ text: String, measuredAt time: Duration? = nil, rate: Double? = nil) {
    self.text = text
    self.time = time
    self.rate = rate
  }

  /// - Parameter present: the path's rate, if it is full.
  /// - Returns: `nil` if its figures no longer hold.
  func text(at now: Duration, rate present: Double? = nil) -> String? {
    if let time, now - time > Self.lifetime { return nil }
    if let rate, let present, max(rate, present) > Self.tolerance * min(rate, present) { return nil }
    return text
  }
}

/// Formats the numbers in `Decision.reason`.
enum ReasonText {
  static func milliseconds(_ time: Duration) -> String { "\(tenths(time.seconds * 1000)) ms" }
  static func percent(_ share: Double) -> String { "\(tenths(share * 100)) %" }
  static func rate(_ bytesPerSecond: Double) -> String {
    bytesPerSecond < 1e6 ? "\(tenths(bytesPerSecond / 1e3)) kB/s" : "\(tenths(bytesPerSecond / 1e6)) MB/s"
  }

  /// Rounds to one decimal.
  static func tenths(_ number: Double) -> String {
    let scaled = Int(min(1e15, max(0, number * 10)).rounded())
    return "\(scaled / 10).\(scaled % 10)"
  }
}
