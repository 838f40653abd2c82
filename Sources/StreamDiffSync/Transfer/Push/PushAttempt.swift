import StreamDiffCore

/// One session of a push, or the comparison that says what a push would do.
struct PushAttempt {
  private(set) var local: LocalSource
  /// The choices from which each session starts. They may change until the first `run`.
  var options: SyncOptions
  private let observer: any TransferObserver
  private let onChange: (@Sendable (PullResult.Change) -> Void)?
  /// The session that began during the scan. This attempt continues it.
  private var early: EarlyPush?
  let log: PlanSummary
  private let meter: SyncMeter
  /// `nil` before the first `run`.
  private var session: SyncOptions?

  init(
    _ local: LocalSource, options: SyncOptions, observer: any TransferObserver,
    onChange: (@Sendable (PullResult.Change) -> Void)? = nil, early: EarlyPush? = nil
  ) {
    self.local = local
    self.options = options
    self.observer = observer
    self.onChange = onChange
    self.early = early
    log = early?.log ?? PlanSummary(local.kind, listsChanges: options.isCompareOnly)
    meter = early?.options.meter ?? SyncMeter()
    AdviceNotice.follow(meter, isSending: true, to: observer)
  }

  var hasBegun: Bool { session != nil }
  /// Whether the receiver may have a complete draft already, which the next hello would publish.
  var mayHaveDraft: Bool { hasBegun || early != nil }
  /// The size of all patches and chunks that it has sent.
  var payloadBytes: UInt64 { meter.payloadBytes.value }
  /// Whether a dry run has compared with a version.
  var hasFoundVersion: Bool { meter.peer?.servedVersion != nil }
  /// The root at which the latest connection has found the receiver.
  var receiverRoot: Digest? { meter.peer?.root }

  /// An attempt with the same source and options that has not begun.
  func restarted() -> PushAttempt {
    PushAttempt(local, options: options, observer: observer, onChange: onChange)
  }

  /// Sends the source. A further call continues the same session.
  /// - Parameter damage: decides which checks for damage the session asks for.
  mutating func run(_ client: any PushClient, checking damage: InheritedDamage? = nil) async throws
    -> PushResult
  {
    var session = session ?? options.reporting(to: log, meter, onChange: onChange)
    let early = early.take()
    if let early { session.continueSession(of: early.options) }
    self.session = session
    if let damage { session.publish = session.publish.map(damage.addChecks) }
    var refusal: ClientFailure?
    var outcome: SyncOutcome
    var conflicts = 0
    do {
      let phase = TransferPhase.sending(meter, of: UInt64(local.tree.bytes), isToServer: client.sendsPatches)
      let report = try await observer.show(phase) {
        if let report = try await early?.report(sealing: local.tree.root) { return report }
        if early?.hasFoundEmptyKeyspace == true { session.deletionGuard.beganEmpty() }
        return try await send(in: session, to: client)
      }
      (outcome, conflicts) = (report.outcome, report.conflicts)
    } catch let failure as ClientFailure where options.isCompareOnly && failure.reason == .tooManyDeletions {
      refusal = failure
      outcome = try await compare(log, client).outcome
    }
    if options.isCompareOnly {
      let run = DryRun(
        content: outcome.position.content, hasVersion: hasFoundVersion, sourceRoot: local.tree.root)
      refusal = try await client.refusal(ofDryRun: options, run) ?? refusal
      if hasFoundVersion || options.publish?.needsVersions == true, local.content.deadlines != nil,
        client.storesDeadlines
      {
        refusal = ClientFailure(.refused, VersionRefusal.deadlines.description(for: options.keyspace))
      }
    } else if session.resumeState.writesDraft, session.resumeState.published == nil {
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
      countsFiles: local.kind == .directory, controller: meter.controllerFigures,
      settings: meter.negotiatedSettings)
    return PushResult(
      summary: summary, deleted: log.deleted, comparedAt: log.comparedAt, index: outcome.position.index,
      differing: differing, stillDiffers: stillDiffers, unread: local.unread, refusal: refusal,
      version: session.resumeState.published, changes: log.changes)
  }

  private func send(in session: SyncOptions, to client: any PushClient) async throws -> SyncReport {
    let isIncomplete = !local.unread.isEmpty
    var session = session
    session.sparesOthers = isIncomplete
    session.publish?.isIncomplete = isIncomplete
    if session.publish?.needsVersions == true, isIncomplete { throw ClientFailure(unpublished: local.unread) }
    do { return try await local.push(to: client, options: session) } catch {
      throw session.resumeState.writesDraft && isIncomplete ? ClientFailure(unpublished: local.unread) : error
    }
  }

  /// Reads the files again that have changed since they were scanned.
  /// - Returns: `false` if the session cannot continue with them.
  mutating func renew(_ client: any PushClient) async throws -> Bool {
    early?.abandon()
    guard let renewed = try await ClientFailure.readingSource(local.renewed) else { return false }
    local = renewed
    log.beginAgain(without: local.unread.map(\.path))
    guard session?.resumeState.writesDraft == true, local.unread.isEmpty else { return true }
    // The session compares with its draft, so the guard runs against the newest version first.
    if options.deletions == .guarded {
      var check = SyncOptions(keyspace: options.keyspace, kind: options.kind, session: .random())
      check.isCompareOnly = true
      check.exclusions = options.exclusions
      check.succession = options.succession
      check.retainedSizes = options.retainedSizes
      _ = try await local.push(to: client, options: check)
    }
    session?.deletionGuard = DeletionGuard()
    return true
  }

  /// Compares without sending, and without limits for deletions.
  private func compare(_ log: PlanSummary, _ client: any PushClient) async throws -> SyncReport {
    var options = options.reporting(to: log, SyncMeter(), onChange: onChange)
    options.isCompareOnly = true
    if options.deletions == .guarded { options.deletions = .allowed }
    options.sparesOthers = !local.unread.isEmpty
    log.clear()
    return try await observer.show(.unmeasured(.comparing)) {
      try await local.push(to: client, options: options)
    }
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
    options.onPlan = { [onPlan] round, operations in
      log.add(operations)
      onPlan?(round, operations)
    }
    if let onChange { options.onSend = { log.firstSent($0).forEach(onChange) } }
    options.plansPathsOnly = true
    options.onCompare = { [onCompare] index in
      log.compares(at: index)
      onCompare?(index)
    }
    return options
  }
}
