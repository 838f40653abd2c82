/// Sums up what the controller did during one transfer, for a line of its summary.
package struct ControllerSummary: Sendable {
  /// A transfer that has sent for less time has shown no limit.
  private static let leastSeconds: Double = 0.5
  /// A report describes at most so much of the time before it.
  private static let longestReport: Duration = .seconds(2)

  private var levels: ClosedRange<Int32>?
  private var reportedLevel: Int32?
  private var hasSnappy: Bool = false
  private var hasChunks: Bool = false
  private var lastReport: Duration?
  private var seconds: Double = 0
  private var limitSeconds: [SpeedLimit.Part: Double] = [:]
  private var wireBytes: Double = 0
  private var lostBytes: Double = 0
  private var roundTrip: Duration?

  package init() {}

  /// Notes a chunk that has travelled. Its header does not tell its level, which is taken from the latest report.
  package mutating func add(chunk codec: Codec) {
    hasChunks = true
    hasSnappy = hasSnappy || codec == .snappy
    guard codec == .zstd, let level = reportedLevel else { return }
    levels = min(level, levels?.lowerBound ?? level)...max(level, levels?.upperBound ?? level)
  }

  package mutating func add(_ report: AdaptationReport, now: Duration) {
    let length = min(Self.longestReport, now - (lastReport ?? now)).seconds
    lastReport = now
    if report.encoding.codec == .zstd { reportedLevel = report.encoding.level }
    if report.minRTT > .zero { roundTrip = min(report.minRTT, roundTrip ?? report.minRTT) }
    guard report.wireRate > 0 else { return }
    seconds += length
    wireBytes += Double(report.wireRate) * length
    lostBytes += Double(report.wireRate) * length * report.loss
    if let limit = report.limit { limitSeconds[limit, default: 0] += length }
  }

  /// - Parameters:
  ///   - contentBytes: what the receiver has made of the payload.
  ///   - payloadBytes: the size of the chunks and patches.
  /// - Returns: `nil` if too little was sent to say anything.
  package func text(contentBytes: UInt64, payloadBytes: UInt64) -> String? {
    guard seconds >= Self.leastSeconds, payloadBytes > 0 else { return nil }
    var figures = ["\(readable(bytes: UInt64(min(1e15, wireBytes / seconds))))/s"]
    if let roundTrip { figures.append(Self.rounded(roundTrip.seconds * 1000, "ms")) }
    if lostBytes >= wireBytes / 1000 { figures.append(Self.rounded(lostBytes / wireBytes * 100, "% loss")) }
    let parts = SpeedLimit.Part.allCases.filter { limitSeconds[$0] != nil }
    let limit = parts.max { limitSeconds[$0, default: 0] < limitSeconds[$1, default: 0] }
    return "\(readable(bytes: contentBytes)) as \(readable(bytes: payloadBytes)), \(encodings)"
      + "\(limit.map { "; \($0.subject) was the limit" } ?? "") (\(figures.joined(separator: ", ")))"
  }

  private var encodings: String {
    guard let levels else { return hasSnappy ? "snappy" : hasChunks ? "not compressed" : "in patches" }
    return levels.count == 1
      ? "zstd \(levels.lowerBound)" : "zstd \(levels.lowerBound) to \(levels.upperBound)"
  }

  private static func rounded(_ number: Double, _ unit: String) -> String {
    "\(number < 0.95 ? ReasonText.tenths(number) : "\(Int(min(1e15, number).rounded()))") \(unit)"
  }
}
