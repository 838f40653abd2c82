import StreamDiffCore
package import StreamDiffFiles
import StreamDiffTransport

/// Runs the rounds of a backup: tries again after outages, reports to the group, and prunes in between.
package struct BackupRunner {
  /// A prune lists the whole repository, so it runs after this many intervals, but at least this often.
  private static let pruneRounds = 30
  private static let longestPrunePeriod = Duration.seconds(300)

  private let backup: GroupBackup
  private let reporter: RepositoryBackupReporter
  private let pruner: Pruner?
  private let warn: @Sendable (String) -> Void
  private var hasFailedToReport = false
  /// Those of the last round.
  private var gaps = BackupGaps()
  private var nextPrune = ContinuousClock.now

  package var onBackup: (BackupResult) -> Void = { _ in }
  package var onPrune: (PruneResult) -> Void = { _ in }

  package init(
    _ backup: GroupBackup, reportingTo reporter: RepositoryBackupReporter, retention: RetentionPolicy?,
    warn: @escaping @Sendable (String) -> Void
  ) {
    self.backup = backup
    self.reporter = reporter
    pruner = retention.map { Pruner($0) }
    self.warn = warn
  }

  /// Makes one backup, and outlasts an election or a restart of the server.
  /// - Throws: `.verification` after a backup that lacks what the server could not read. It prunes nothing then.
  package mutating func runOnce() async throws {
    try await firstRound(every: nil)
    if !gaps.isEmpty { throw ClientFailure.incompleteBackup }
    try await prune()
  }

  /// Starts a round every `interval` until the task is cancelled.
  /// - Throws: the failure of the first round, or a later one that no further round could overcome.
  package mutating func follow(every interval: Duration) async throws {
    var began = ContinuousClock.now
    try await firstRound(every: interval)
    let pauses = Backoff(from: min(interval, .seconds(1)), to: max(min(interval, .seconds(60)), .seconds(5)))
    let loop = FollowLoop(.backup, pauses: pauses, warn: warn)
    loop.recovery = { "the backup is current again after \($0) s" }
    loop.succeeded()
    try await loop.run(waitingFirst: true) {
      // The uploads may have failed for lack of the space that a prune frees.
      if !loop.policy.attempts.isEmpty { try await pruneIfDue(every: interval) }
      began = .now
      try await round(every: interval)
      return .complete
    } waitForChange: { _ in
      try await pruneIfDue(every: interval)
      try await Task.sleep(until: began + interval)
    } classify: { error in
      let failure = ClientFailure(error)
      await tellGroup { try await $0.failed(failure.detail, every: interval) }
      if loop.policy.attempts.isEmpty { nextPrune = .now }
      // A directory that is not mounted has no head at all.
      guard failure.cause == .damage, await !backup.writer.canReachHead() else { return failure }
      return failure.caused(by: .storageFailed)
    }
  }

  /// A failure is not reported to the group: a mistyped URL must not leave an alarm behind.
  private mutating func firstRound(every interval: Duration?) async throws {
    var backoff = Backoff.reconnect
    while true {
      // The storage's requests have been repeated already.
      do { return try await round(every: interval) } catch let failure as ClientFailure
        where failure.isTransient && !backoff.isExhausted
      {
        try await backoff.wait()
      }
    }
  }

  private mutating func round(every interval: Duration?) async throws {
    let result = try await backup.run()
    let warnings = result.gaps.warnings(about: "the backup")
    await tellGroup { reporter in
      guard warnings.isEmpty else { return try await reporter.failed(warnings[0], every: interval) }
      try await reporter.current(through: result.index, age: .now - result.readAt, every: interval)
    }
    if exchange(&gaps, with: result.gaps) != result.gaps { warnings.forEach(warn) }
    onBackup(result)
  }

  private mutating func tellGroup(_ send: (RepositoryBackupReporter) async throws -> Void) async {
    do {
      try await send(reporter)
      hasFailedToReport = false
    } catch {
      guard !Task.isCancelled, !exchange(&hasFailedToReport, with: true) else { return }
      warn("`status` does not show this backup: \(ClientFailure(error).detail)")
    }
  }

  private mutating func pruneIfDue(every interval: Duration) async throws {
    guard .now >= nextPrune else { return }
    do { try await prune() } catch {
      try Task.checkCancellation()
      warn("the prune failed, and backups continue: \(ClientFailure(error).detail)")
    }
    nextPrune = .now + min(interval * Self.pruneRounds, Self.longestPrunePeriod)
  }

  /// While the backup is incomplete, an older version may have the only copy of what it lacks.
  private func prune() async throws {
    guard let pruner, gaps.isEmpty else { return }
    if backup.writer.remembered == nil { _ = try await backup.writer.read() }
    try await backup.writer.maintain { catalog, now in
      let result = try await pruner.prune(catalog, now: now, onlyIfDue: true)
      if let warning = result.warning { warn(warning) }
      if result.changedHead { onPrune(result) }
      return result.catalog
    }
  }
}
