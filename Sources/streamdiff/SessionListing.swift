import StreamDiffCore
import StreamDiffService

/// The table of open sessions that `status --sessions` prints.
enum SessionListing {
  private static let heads = [
    "PEER", "KEYSPACE", "", "RTT", "MIN RTT", "LOSS", "WIRE", "PLAIN", "CHUNK", "CODEC", "IN FLIGHT",
    "CONGESTION",
    "REASON",
  ]
  private static let numbers: Set = [3, 4, 5, 6, 7, 8, 10]

  static func lines(_ sessions: [ServerStatus.Session]) -> [String] {
    TextTable.lines([heads] + sessions.map(row), right: numbers)
  }

  private static func row(_ session: ServerStatus.Session) -> [String] {
    let who = [
      printable(session.peer.utf8), printable(session.keyspace.utf8),
      session.isSending ? "sends" : "receives",
    ]
    // A peer sends the report: its text must not contain terminal escapes.
    guard let report = session.report else { return who + heads.dropFirst(3).map { _ in "-" } }
    let limit = "of \(readable(binary: report.bytesInFlight))"
    let inFlight = session.isSending ? "\(readable(binary: session.inFlight)) \(limit)" : limit
    let patch = report.level == nil ? "patch" : "patch, \(report.encoding)"
    return who + [
      time(report.rtt), time(report.minRTT), "\(fixed(report.loss * 100, digits: 2)) %",
      rate(report.wireRate), rate(report.plainRate),
      report.isPatch ? "-" : "\(ByteSize(UInt64(report.chunk)))",
      report.isPatch ? patch : "\(report.encoding)",
      report.isPatch ? "-" : inFlight,
      report.congestion.isEmpty ? "-" : printable(report.congestion.utf8),
      printable(ReasonExplanation.text(of: report.reason).utf8),
    ]
  }

  /// A sender measures nothing while a relay holds its bytes.
  private static func rate(_ bytes: UInt64) -> String { bytes > 0 ? "\(readable(bytes: bytes))/s" : "-" }

  /// Zero means unknown.
  private static func time(_ time: Duration) -> String {
    time > .zero ? readable(seconds: time.seconds) : "-"
  }
}
