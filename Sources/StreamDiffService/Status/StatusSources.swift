import StreamDiffCore
import Synchronization

/// The parts of a server that contribute metrics, tables and alarms to its status.
final class StatusSources: Sendable {
  /// Runs on any thread and must not block. The replica is `nil` while the group forms and while a repair reopens it.
  typealias Source = @Sendable (inout StatusReport, Replica?) -> Void

  private let sources = Mutex<[Source]>([])

  func add(_ source: @escaping Source) { sources.withLock { $0.append(source) } }

  /// Releases what the sources have captured.
  func removeAll() { sources.withLock { $0 = [] } }

  func report(on replica: Replica?) -> StatusReport {
    var report = StatusReport()
    for source in sources.withLock({ $0 }) { source(&report, replica) }
    return report
  }
}
