/// Decides when a client parses its TLS files again, which takes milliseconds. Pure: time is an argument.
struct ReloadSchedule {
  /// How long a change must last, so that a half-written file is not used.
  static let settlingTime: Duration = .milliseconds(500)
  /// Rejected files are parsed again, because a certificate can become valid with time.
  private static let retryInterval: Duration = .seconds(5)

  /// The bytes of each file; `nil` for one that could not be read.
  private var contents: [[UInt8]?]?
  /// When to parse the files even if they stay the same.
  private(set) var due: Duration?

  mutating func needsReload(finding found: [[UInt8]?], now: Duration) -> Bool {
    if found != contents {
      contents = found
      due = now + Self.settlingTime
    }
    guard let due else { return false }
    return now >= due
  }

  /// - Parameter validity: the time until the certificate in use expires.
  mutating func reloaded(isRejected: Bool, validity: Duration?, now: Duration) {
    if isRejected {
      due = now + Self.retryInterval
    } else if let validity, validity >= .zero {
      due = now + validity + .seconds(1)
    } else {
      due = nil
    }
  }
}
