import Logging
import StreamDiffCore
import Synchronization

/// Logs and counts refusals. Anyone who reaches the port can cause them, so the number of lines is limited.
final class AccessLog: Sendable {
  /// Each kind has its own limit: failed handshakes of strangers cannot hide the refused calls of a known caller.
  enum Kind { case connection, call }

  /// Within one interval, a line is logged once, and at most so many different lines of a kind.
  private static let interval = Duration.seconds(10)
  private static let linesPerInterval = 100

  private struct Window {
    var start = ContinuousClock.now
    var lines: Set<String> = []
    var omitted = 0
    var total: UInt64 = 0

    /// - Returns: the number of lines omitted since the last logged one; `nil` if this line is omitted too.
    mutating func admit(_ line: String) -> Int? {
      total += 1
      if start.duration(to: .now) >= AccessLog.interval {
        start = .now
        lines = []
      }
      if lines.count < AccessLog.linesPerInterval, lines.insert(line).inserted {
        return exchange(&omitted, with: 0)
      }
      omitted += 1
      return nil
    }
  }

  let logger: Logger
  private let windows = Mutex<[Kind: Window]>([:])
  private let cleartextCalls = Atomic<UInt64>(0)

  init(_ logger: Logger) { self.logger = logger }

  func refused(_ kind: Kind, _ line: String) {
    guard let omitted = windows.withLock({ $0[kind, default: Window()].admit(line) }) else { return }
    logger.warning("\(line)", metadata: omitted > 0 ? ["lines_omitted": "\(omitted)"] : nil)
  }

  func countCleartextCall() { cleartextCalls.add(1, ordering: .relaxed) }

  func report(to report: inout StatusReport) {
    let totals = windows.withLock { $0.mapValues(\.total) }
    report.add(
      .counter("tls_connections_refused", "Connections refused or closed by a TLS check."),
      totals[.connection] ?? 0)
    report.add(.counter("tls_calls_denied", "Calls that lacked a role."), totals[.call] ?? 0)
    report.add(
      .counter("tls_cleartext_calls", "Cleartext calls while TLS is optional."),
      cleartextCalls.load(ordering: .relaxed))
  }
}
