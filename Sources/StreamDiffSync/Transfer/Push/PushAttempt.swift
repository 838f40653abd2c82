import StreamDiffCore

/// One push, or the comparison that says what a push would do.
struct PushAttempt {
  var local: LocalSource
  let observer: any TransferObserver
  let options: SyncOptions
  let isDryRun: Bool
  var onChange: (@Sendable (PullResult.Change) -> Void)?
  /// The session that began during the scan. This attempt continues it.
  var early: EarlyPush?
  /// Whether a dry run has compared with a version.
  var hasFoundVersion = false

  mutating func run(_ client: any PushClient) async throws -> PushResult {
    let log = early?.log ?? PlanSummary(local.kind, listsChanges: isDryRun)
    let meter = early?.options.meter ?? SyncMeter()
    var refusal: ClientFailure?
    var outcome: SyncOutcome
    var conflicts = 0
    var options = session(log, meter)
    if let early { options.continueSession(of: early.options) }
    do {
      let scanned = local
      let report: SyncReport
      (report, local) = try await observer.show(
        .sending(meter, of: UInt64(local.tree.bytes), log)
      ) {
        if let report = try await early?.report(sealing: scanned.tree.root) { return (report, scanned) }
        if early?.hasFoundEmptyKeyspace == true { options.deletionGuard.beganEmpty() }
        return try await Self.push(scanned, to: client, options, log)
      }
      (outcome, conflicts) = (report.outcome, report.conflicts)
    } catch let failure as ClientFailure where isDryRun && failure.reason == .tooManyDeletions {
      refusal = failure
      outcome = try await compare(log, client).outcome
    }
    if isDryRun {
      hasFoundVersion = meter.peer?.servedVersion != nil
      let run = DryRun(
        content: outcome.position.content, hasVersion: hasFoundVersion, sourceRoot: local.tree.root
      )
      refusal = try await client.refusal(ofDryRun: options, run) ?? refusal
      if hasFoundVersion || options.publish?.needsVersions == true, local.content.deadlines != nil,
        client.storesDeadlines
      {
        refusal = ClientFailure(.refused, VersionRefusal.deadlines.description(for: options.keyspace))
      }
    } else if options.resumeState.writesDraft, options.resumeState.published == nil {
      throw ClientFailure(.verification, "the draft still differs from SOURCE, so nothing was published")
    }
    var differing: [[UInt8]] = []
    var stillDiffers = false
    if case .differs = outcome {
      // The operations of the last round may have been applied: only another comparison shows what still differs.
      let last = PlanSummary(local.kind)
      outcome = try await compare(last, client).outcome
      (differing, stillDiffers) = (last.keys, !last.isEmpty)
    }
    let summary = TransferSummary(
      mode: outcome.mode(changed: log.changed, isFull: log.isFull), entriesTotal: local.entries,
      entriesChanged: log.changed, conflicts: conflicts, bytesLogical: local.bytes,
      bytesReused: meter.reusedBytes.value,
      root: outcome.position.content.root,
      deadlinesNotCarried: local.carriesDeadlines ? 0 : meter.peer?.deadlines?.count ?? 0,
      countsFiles: local.kind == .directory)
    return PushResult(
      summary: summary, deleted: log.deleted, comparedAt: log.comparedAt, index: outcome.position.index,
      differing: differing, stillDiffers: stillDiffers, unread: local.unread, refusal: refusal,
      version: options.resumeState.published, changes: log.changes)
  }

  /// A session for one push or comparison, over as many connections as it takes.
  private func session(_ log: PlanSummary, _ meter: SyncMeter) -> SyncOptions {
    options.reporting(to: log, meter, onChange: onChange)
  }

  /// Sends the source, and in the same session what has changed since it was scanned.
  /// - Returns: also the source as it was sent.
  private static func push(
    _ scanned: LocalSource, to client: any PushClient, _ options: SyncOptions, _ log: PlanSummary
  ) async throws -> (SyncReport, LocalSource) {
    var (local, options) = (scanned, options)
    while true {
      options.sparesOthers = !local.unread.isEmpty
      options.publish?.isIncomplete = !local.unread.isEmpty
      if options.publish?.needsVersions == true, !local.unread.isEmpty {
        throw ClientFailure(unpublished: local.unread)
      }
      do {
        let report = try await local.push(to: client, options: options)
        return (report, local)
      } catch {
        let writesDraft = options.resumeState.writesDraft
        if writesDraft, !local.unread.isEmpty { throw ClientFailure(unpublished: local.unread) }
        guard error.reason == .sourceChanged,
          let renewed = try await ClientFailure.readingSource(local.renewed)
        else { throw error }
        local = renewed
        log.beginAgain(without: local.unread.map(\.path))
        guard writesDraft, local.unread.isEmpty else { continue }
        try await checkDeletions(of: local, client, options)
        options.deletionGuard = DeletionGuard()
      }
    }
  }

  /// Runs the deletion guard against the newest version, before a draft continues with a source that has changed.
  private static func checkDeletions(of local: LocalSource, _ client: any PushClient, _ push: SyncOptions)
    async throws
  {
    guard push.deletions == .guarded else { return }
    var options = SyncOptions(keyspace: push.keyspace, kind: push.kind, session: .random())
    options.isCompareOnly = true
    options.exclusions = push.exclusions
    _ = try await local.push(to: client, options: options)
  }

  /// Compares without sending, and without limits for deletions.
  private func compare(_ log: PlanSummary, _ client: any PushClient) async throws -> SyncReport {
    var options = session(log, SyncMeter())
    options.isCompareOnly = true
    if options.deletions == .guarded { options.deletions = .allowed }
    options.sparesOthers = !local.unread.isEmpty
    log.clear()
    return try await local.push(to: client, options: options)
  }
}

extension SyncOptions {
  /// The options of a new session that reports what it plans and sends.
  func reporting(to log: PlanSummary, _ meter: SyncMeter, onChange: (@Sendable (PullResult.Change) -> Void)?)
    -> SyncOptions
  {
    var options = self
    options.session = .random()
    options.meter = meter
    options.onPlan = { log.add($1) }
    if let onChange { options.onSend = { log.firstSent($0).forEach(onChange) } }
    options.plansPathsOnly = true
    options.onCompare = { log.compares(at: $0) }
    return options
  }
}
