/// How the data of one transfer was sent, and what limited it.
package struct ControllerFigures: Hashable, Sendable {
  package enum Encoding: Hashable, Sendable {
    case plain, snappy
    /// The levels are unknown for a stored patch.
    case patches(levels: ClosedRange<Int32>?)
    case zstd(levels: ClosedRange<Int32>)

    package var text: String {
      switch self {
      case .plain: "not compressed"
      case .snappy: "snappy"
      case .patches(nil): "in patches"
      case .patches(let levels?): "in a patch, \(Self.zstd(levels: levels).text)"
      case .zstd(let levels) where levels.count == 1: "zstd \(levels.lowerBound)"
      case .zstd(let levels): "zstd \(levels.lowerBound) to \(levels.upperBound)"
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
  /// The time for which data was sent.
  package internal(set) var seconds: Double = 0
  /// What has limited the speed for the longest time; `nil` if nothing has for long.
  package internal(set) var limit: SpeedLimit.Part?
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
    let cause = limit.map { "; \($0.subject(given: advice)) was the limit" } ?? ""
    return "\(readable(bytes: contentBytes)) as \(readable(bytes: payloadBytes)), \(encoding.text)\(cause) "
      + "(\(figures.joined(separator: ", ")))"
  }

  private static func rounded(_ number: Double, _ unit: String) -> String {
    "\(number < 0.95 ? ReasonText.tenths(number) : "\(Int(min(1e15, number).rounded()))") \(unit)"
  }
}
