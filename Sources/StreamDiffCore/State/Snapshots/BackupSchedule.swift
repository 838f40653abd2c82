/// Tracks a replica's backups, and decides when the snapshot hook needs a snapshot for the next one.
///
/// A backup dates from the moment of the state that it holds, not from the moment when it was written.
///
/// The leader keeps the schedule, and each member runs its own hook. A backup is overdue after two intervals plus the
/// hook's timeout. The hook of a replayed snapshot counts only if the log ends there.
package struct BackupSchedule: Sendable {
  package enum Problem: Hashable, Sendable {
    /// The last attempt failed for this reason.
    case failed(String)
    case overdue(age: Duration)

    init?(failure: String?, age: Duration, interval: Duration?, timeout: Duration) {
      if let failure {
        self = .failed(failure)
      } else {
        guard let interval, age > interval * 2 + timeout else { return nil }
        self = .overdue(age: age)
      }
    }
  }

  /// The wait before a request is repeated that has produced no snapshot, for example because the leader changed.
  package static let requestTimeout = Duration.seconds(60)

  private let start: Duration
  package private(set) var lastBackup: Duration?
  private var lastRun: Duration?
  private var pendingRequest: Duration?
  private var isRunning = false
  package private(set) var failure: String?

  /// - Parameter lastBackup: that of an earlier process. A time after `now` is ignored, because the clock has moved back.
  package init(now: Duration, lastBackup: Duration? = nil) {
    start = now
    self.lastBackup = lastBackup.flatMap { $0 <= now ? $0 : nil }
  }

  /// Counts from the start until there is a backup.
  package func age(now: Duration) -> Duration { now - (lastBackup ?? start) }

  /// The first backup is due as soon as there is data, so that a broken hook is noticed at once.
  package func isDue(every interval: Duration, hasData: Bool, now: Duration) -> Bool {
    if isRunning { return false }
    if let pendingRequest, now - pendingRequest < min(interval, Self.requestTimeout) { return false }
    guard let last = lastRun ?? lastBackup else { return hasData || now - start >= interval }
    return now - last >= interval
  }

  /// - Parameters:
  ///   - interval: `nil` without a schedule.
  ///   - timeout: the longest time that the hook may take.
  package func problem(every interval: Duration?, timeout: Duration, now: Duration) -> Problem? {
    Problem(failure: failure, age: age(now: now), interval: interval, timeout: timeout)
  }

  package mutating func snapshotRequested(now: Duration) { pendingRequest = now }

  package mutating func hookStarted(now: Duration) {
    lastRun = now
    pendingRequest = nil
    isRunning = true
  }

  /// - Parameter failure: `nil` if the hook succeeded.
  package mutating func hookEnded(failure: String?) {
    isRunning = false
    self.failure = failure
  }

  /// - Returns: whether this is the newest backup.
  package mutating func backedUp(stateAt time: Duration) -> Bool {
    guard lastBackup.map({ time > $0 }) ?? true else { return false }
    lastBackup = time
    return true
  }
}
