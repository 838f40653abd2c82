import StreamDiffCore
package import StreamDiffSync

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
  package mutating func runOnce() async throws {
    try await firstRound(every: nil)
    try await prune()
  }

  /// Starts a round every `interval` until the task is cancelled.
  /// - Throws: the failure of the first round, or a later one that no further round could overcome.
  package mutating func follow(every interval: Duration) async throws {
    var began = ContinuousClock.now
    try await firstRound(every: interval)
    var nextPrune = began
    var outage: (since: ContinuousClock.Instant, reason: String)?
    var backoff = Backoff(from: min(interval, .seconds(1)), to: max(min(interval, .seconds(60)), .seconds(5)))
    var random = SystemRandomNumberGenerator()
    var sawDamage = false
    while true {
      if outage == nil, .now >= nextPrune {
        do { try await prune() } catch {
          try Task.checkCancellation()
          warn("the prune failed, and backups continue: \(ClientFailure(error).detail)")
        }
        nextPrune = .now + min(interval * Self.pruneRounds, Self.longestPrunePeriod)
      }
      try await Task.sleep(until: outage == nil ? began + interval : .now + backoff.next(using: &random))
      began = .now
      do {
        try await round(every: interval)
        if let since = outage.take()?.since {
          warn("the backup is current again after \(Int(since.duration(to: .now).seconds)) s")
        }
        backoff.reset()
        sawDamage = false
      } catch {
        let failure = try await report(error, every: interval)
        if failure.kind == .refused, !failure.isResumable { throw failure }
        // A directory that was mounted again just after a round failed looks damaged once, so the next round must agree.
        let isDamage = await isDamage(failure)
        if isDamage, sawDamage { throw failure }
        sawDamage = isDamage
        if outage?.reason != failure.detail { warn("the backup failed: \(failure.detail); trying again") }
        outage = (outage?.since ?? began, failure.detail)
      }
    }
  }

  /// Damage needs an operator, as a refusal does. Anything else may pass, such as a full disk or a directory that is not mounted.
  private func isDamage(_ failure: ClientFailure) async -> Bool {
    guard failure.kind == .verification, !failure.isResumable else { return false }
    return await backup.writer.canReachHead()
  }

  private mutating func firstRound(every interval: Duration?) async throws {
    var backoff = Backoff.reconnect
    var random = SystemRandomNumberGenerator()
    while true {
      do { return try await round(every: interval) } catch {
        // The storage's requests have been repeated already.
        guard (error as? ClientFailure)?.isTransient == true, !backoff.isExhausted else {
          throw try await report(error, every: interval)
        }
      }
      try await Task.sleep(for: backoff.next(using: &random))
    }
  }

  private mutating func round(every interval: Duration?) async throws {
    let result = try await backup.run()
    await tellGroup {
      try await $0.current(through: result.index, age: .now - result.readAt, every: interval)
    }
    onBackup(result)
  }

  private mutating func report(_ error: any Error, every interval: Duration?) async throws -> ClientFailure {
    try Task.checkCancellation()
    let failure = ClientFailure(error)
    // A single run shows its failure to whoever started it. A mistyped URL must not leave an alarm behind.
    guard backup.hasSucceeded else { return failure }
    await tellGroup { try await $0.failed(failure.detail, every: interval) }
    return failure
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

  private func prune() async throws {
    guard let pruner else { return }
    try await backup.writer.maintain { catalog, now in
      let result = try await pruner.prune(catalog, now: now, onlyIfDue: true)
      if result.changedHead { onPrune(result) }
      return result.catalog
    }
  }
}
