import StreamDiffCore
import Synchronization

/// The time that log entries carry: the time in the state when this replica began to lead, and what has passed since. Only
/// the leader counts it, so that it stands still while there is none.
final class GroupClock: Sendable {
  private struct Origin: Sendable {
    var time: LogTime
    var instant: Duration
  }

  private let origin = Mutex<Origin?>(nil)
  private let status: ReplicaStatus

  /// - Parameter status: is told when the clock starts and stops.
  init(status: ReplicaStatus) { self.status = status }

  var isRunning: Bool { origin.withLock { $0 != nil } }

  /// When this replica began to lead; `nil` if it does not.
  var runningSince: Duration? { origin.withLock { $0?.instant } }

  /// - Parameter now: time since the fixed instant that all calls share.
  func start(from time: LogTime, at now: Duration) {
    origin.withLock { $0 = Origin(time: time, instant: now) }
    status.setLeads(true)
  }

  func stop() {
    origin.withLock { $0 = nil }
    status.setLeads(false)
  }

  /// - Returns: `nil` when this replica does not lead, or not yet.
  func time(at now: Duration) -> LogTime? {
    origin.withLock { $0.map { $0.time + max(.zero, now - $0.instant) } }
  }
}
