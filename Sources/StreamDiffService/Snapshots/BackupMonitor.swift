import Glibc
import Logging
import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Runs the snapshot hook, and reports the age and the failures of backups.
///
/// On a server with a snapshot hook, a backup is a successful run of the hook. On any other it is a completely sent export.
/// Backups in repositories are made by clients, which report them.
final class BackupMonitor: Sendable {
  /// Holds the Unix time of the last backup, in decimal, so that a restart neither hides nor postpones a late one.
  private static let recordName = "last-backup"
  /// The time that a round of a continuous repository backup may take, besides two intervals, before it is overdue.
  private static let roundTimeout = Duration.seconds(300)

  let repositories: RepositoryRecords
  private let start = ContinuousClock.now
  private let schedule = Mutex(BackupSchedule(now: .zero))
  /// The time in the record. The lock is held while the file is written.
  private let recorded = Mutex<UInt64>(0)
  private let path: String
  private let files: any FileSystem
  /// `nil` without a hook.
  private let hookTimeout: Duration?
  private let logger: Logger

  init(directory: String, files: any FileSystem, hookTimeout: Duration?, logger: Logger) {
    path = directory + "/" + Self.recordName
    repositories = RepositoryRecords(directory: directory, files: files, logger: logger)
    self.files = files
    self.hookTimeout = hookTimeout
    self.logger = logger
  }

  private var now: Duration { start.duration(to: .now) }

  /// The time since a Unix time; negative for one in the future.
  private static func age(of unixTime: UInt64) -> Duration { .seconds(time(nil) - Int(clamping: unixTime)) }

  /// Reads the record. A missing or damaged one counts as no backup. Blocks.
  func load() {
    repositories.load()
    guard let bytes = try? files.readFile(path, limit: 32),
      let time = UInt64(String(decoding: bytes.dropLast(), as: UTF8.self))
    else { return }
    let last = now - Self.age(of: time)
    schedule.withLock { $0 = BackupSchedule(now: now, lastBackup: last) }
  }

  private func interval(_ settings: SnapshotSettings) -> Duration? {
    hookTimeout == nil ? nil : settings.backupInterval
  }

  func isDue(_ settings: SnapshotSettings, hasData: Bool) -> Bool {
    guard let interval = interval(settings) else { return false }
    return schedule.withLock { $0.isDue(every: interval, hasData: hasData, now: now) }
  }

  func snapshotRequested() { schedule.withLock { $0.snapshotRequested(now: now) } }

  /// - Parameters:
  ///   - isDated: whether the manifest's time is that of the state. Otherwise the run leaves the backup's age as it is.
  ///   - isKept: whether the snapshot still exists. Otherwise the hook is not to blame for a failure.
  func runHook(for manifest: SnapshotManifest, isDated: Bool, isKept: Bool, _ hook: () async throws -> Void)
    async
  {
    guard hookTimeout != nil else { return }
    schedule.withLock { $0.hookStarted(now: now) }
    do {
      try await hook()
      if isDated { await record(manifest) }
      if schedule.withLock({ $0.failure }) != nil { logger.notice("the snapshot hook succeeds again") }
      schedule.withLock { $0.hookEnded(failure: nil) }
    } catch let error where !isKept {
      logger.notice("snapshot \(manifest.index.rawValue) was deleted before its hook ran: \(error)")
      schedule.withLock { $0.hookEnded(failure: $0.failure) }
    } catch {
      let reason = Task.isCancelled ? "the server stops, and has killed the snapshot hook" : "\(error)"
      let failure = "snapshot \(manifest.index.rawValue): \(reason)"
      logger.warning("\(failure)")
      schedule.withLock { $0.hookEnded(failure: failure) }
    }
  }

  func exportSent(_ manifest: SnapshotManifest) async {
    if hookTimeout == nil { await record(manifest) }
  }

  private func record(_ manifest: SnapshotManifest) async {
    let time = now - max(.zero, Self.age(of: manifest.created))
    guard schedule.withLock({ $0.backedUp(stateAt: time) }) else { return }
    do {
      try await FileThreads.run { () throws in
        try self.recorded.withLock { recorded in
          guard manifest.created > recorded else { return }
          try self.files.replaceFile(self.path, with: Array("\(manifest.created)\n".utf8))
          recorded = manifest.created
        }
      }
    } catch {
      logger.warning("the time of the last backup will not survive a restart: \(error)")
    }
  }

  func report(_ settings: SnapshotSettings, to report: inout StatusReport) {
    reportRepositories(to: &report)
    let schedule = schedule.withLock { $0 }
    let interval = interval(settings)
    if hookTimeout != nil || schedule.lastBackup != nil {
      report.add(
        .gauge("backup_age_seconds", "Age of the last backup; time since the start if there is none."),
        Int(schedule.age(now: now).seconds))
    }
    guard let hookTimeout else { return }
    report.add(
      .gauge("backup_failing", "1 if the last run of the snapshot hook failed."), schedule.failure != nil)
    if let interval {
      report.add(.gauge("backup_interval_seconds", "Time between scheduled backups."), Int(interval.seconds))
    }
    switch schedule.problem(every: interval, timeout: hookTimeout, now: now) {
    case .failed(let reason):
      report.alarm(
        .warning, "the last backup failed: \(reason)",
        remedy:
          "The server's log has the hook's output. Remove the cause, then run `streamdiff snapshot create` to try again.",
        topic: .own("backup")
      )
    case .overdue(let age):
      report.alarm(
        .warning, "the scheduled backup is overdue: there has been none for \(Int(age.seconds)) s",
        remedy:
          "Give every member the same --hook-snapshot and --snapshot-interval. `streamdiff snapshot create` makes a backup now, or says why it cannot.",
        topic: .group("overdue backup")
      )
    case nil: break
    }
  }

  private func reportRepositories(to report: inout StatusReport) {
    var rows: [StatusRow] = []
    for backup in repositories.all where !backup.isForgotten {
      let labels = ["repository": backup.repository]
      let age = UInt64(max(0, backup.age.seconds))
      report.add(
        .gauge(
          "repository_backup_age_seconds",
          "Age of the state in a repository; time since the first attempt if none has succeeded."), age,
        labels)
      report.add(
        .gauge("repository_backup_failing", "1 if the last backup to a repository failed."),
        backup.failure != nil, labels)
      if let interval = backup.interval {
        report.add(
          .gauge("repository_backup_interval_seconds", "Time between the rounds of repo backup --follow."),
          interval.seconds, labels)
      }
      let problem = backup.problem(timeout: Self.roundTimeout)
      let hasSucceeded = backup.index != .zero || backup.failure == nil
      rows.append(
        StatusRow(
          problem == nil ? .ok : .warning,
          [
            "repository": .text(backup.repository), "age_seconds": hasSucceeded ? .integer(age) : .unknown,
            "index": hasSucceeded ? .integer(backup.index.rawValue) : .unknown,
            "interval_seconds": backup.interval.map { .number($0.seconds) } ?? .unknown,
            "failing": .flag(backup.failure != nil),
          ]))
      let forget =
        "If the repository is no longer used, remove it with `streamdiff status --forget-repository`."
      switch problem {
      case .failed(let reason):
        // The reason may name any keyspace.
        report.alarm(
          .warning, "the last backup to \(backup.repository) failed: \(reason)",
          remedy: "Remove the cause, then run `streamdiff repo backup` again. \(forget)", keyspace: "(all)",
          topic: .group("failed backup to \(backup.repository)"))
      case .overdue:
        report.alarm(
          .warning, "the backup to \(backup.repository) is overdue: there has been none for \(age) s",
          remedy: "Check that `streamdiff repo backup --follow` is running. \(forget)",
          topic: .group("overdue backup to \(backup.repository)"))
      case nil: break
      }
    }
    report.table("repository_backups", rows)
  }
}
