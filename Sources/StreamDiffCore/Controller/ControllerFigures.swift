/// How the data of one transfer was sent, and what limited it.
package struct ControllerFigures: Hashable, Sendable {
  package enum Encoding: Hashable, Sendable {
    case plain, snappy
    /// The levels are unknown for a stored patch.
    case patches(levels: ClosedRange<Int32>?)
    /// The levels are unknown if the transfer has ended before the sender's first report.
    case zstd(levels: ClosedRange<Int32>?)

    package var text: String {
      switch self {
      case .plain: "not compressed"
      case .snappy: "snappy"
      case .patches(nil): "in patches"
      case .patches(let levels?): "in a patch, \(Self.zstd(levels: levels).text)"
      case .zstd(nil): "zstd"
      case .zstd(let levels?): "zstd \(levels.text { "\($0)" })"
      }
    }
  }

  /// A transfer that has sent for less time has shown no limit.
  static let leastSeconds: Double = 0.5

  /// What the receiver has made of the payload.
  package let contentBytes: UInt64
  /// The size of the chunks and patches.
  package let payloadBytes: UInt64
  package internal(set) var encoding: Encoding = .plain
  /// Whether any of the payload was in patches.
  package internal(set) var hasPatches: Bool = false
  /// Plain bytes of the chunks; `nil` if none has travelled.
  package internal(set) var chunkSizes: ClosedRange<Int>?
  /// The time for which data was sent.
  package var seconds: Double = 0
  /// What has limited the speed for the longest time; `nil` if nothing has for long.
  package var limit: SpeedLimit.Part?
  /// The shortest round trip.
  package internal(set) var roundTrip: Duration?
  /// The share of bytes that were lost, from 0 to 1.
  package internal(set) var loss: Double = 0
  var advice: Set<LinkAdvice> = []

  package init(contentBytes: UInt64 = 0, payloadBytes: UInt64 = 0) {
    self.contentBytes = contentBytes
    self.payloadBytes = payloadBytes
  }

  package var bytesPerSecond: UInt64 { seconds > 0 ? UInt64(min(1e15, Double(payloadBytes) / seconds)) : 0 }

  /// One line for a summary; `nil` if too little was sent to say anything.
  package var text: String? {
    guard seconds >= Self.leastSeconds else { return nil }
    var figures = ["\(readable(bytes: bytesPerSecond))/s"]
    if let roundTrip { figures.append(Self.rounded(roundTrip.seconds * 1000, "ms")) }
    if loss > 0 { figures.append(Self.rounded(loss * 100, "% loss")) }
    return line(figures, withoutLimit: "")
  }

  /// One line that has every figure, for a user who has asked for it.
  package var fullText: String {
    guard payloadBytes > 0 else { return "no content was sent" }
    var figures = [
      "\(readable(bytes: bytesPerSecond))/s",
      "round trip \(roundTrip.map { Self.rounded($0.seconds * 1000, "ms") } ?? "not measured")",
      loss > 0 ? Self.rounded(loss * 100, "% loss") : "no loss",
    ]
    if let chunkSizes { figures.append("chunks of \(chunkSizes.text { readable(binary: $0) })") }
    return line(
      figures, withoutLimit: seconds < Self.leastSeconds ? "; too short to show a limit" : "; no single limit"
    )
  }

  private func line(_ figures: [String], withoutLimit: String) -> String {
    let cause = limit.map { "; \($0.subject(given: advice)) was the limit" } ?? withoutLimit
    return "\(readable(bytes: contentBytes)) as \(readable(bytes: payloadBytes)), \(encoding.text)\(cause) "
      + "(\(figures.joined(separator: ", ")))"
  }

  private static func rounded(_ number: Double, _ unit: String) -> String {
    "\(number < 0.95 ? ReasonText.tenths(number) : "\(Int(min(1e15, number).rounded()))") \(unit)"
  }
}

extension ClosedRange {
  fileprivate func text(_ format: (Bound) -> String) -> String {
    let (lower, upper) = (format(lowerBound), format(upperBound))
    return lower == upper ? lower : "\(lower) to \(upper)"
  }
}
