import StreamDiffCore

/// One session of a push.
package struct PushAttempt {
  package private(set) var local: LocalSource
  /// The choices from which each session starts. They may change until the first `run`.
  package var options: SenderOptions
  private let observer: any TransferObserver
  private let onChange: (@Sendable (PullResult.Change) -> Void)?
  /// The session that began during the scan. This attempt continues it.
  private var early: EarlyPush?
  let log: PlanSummary
  private let meter: SyncMeter
  /// `nil` before the first `run`.
  private var session: SenderOptions?
  /// The files that `local` lacks, and of which the receiver keeps its copies.
  private(set) var held: [HeldFile] = []

  init(
    _ local: LocalSource, options: SenderOptions, observer: any TransferObserver,
    onChange: (@Sendable (PullResult.Change) -> Void)?, early: EarlyPush? = nil
  ) {
    self.local = local
    self.options = options
    self.observer = observer
    self.onChange = onChange
    self.early = early
    log = early?.log ?? PlanSummary(local.kind)
    meter = early?.options.meter ?? SyncMeter()
    AdviceNotice.follow(meter, isSending: true, to: observer)
  }

  var hasBegun: Bool { session != nil }
  /// Whether the receiver may have a complete draft already, which the next hello would publish.
  var mayHaveDraft: Bool { hasBegun || early != nil }
  /// The size of all patches and chunks that it has sent.
  var payloadBytes: UInt64 { meter.payloadBytes.value }
  /// The root at which the latest connection has found the receiver.
  var receiverRoot: Digest? { meter.peer?.root }
  /// The dry run of this attempt.
  var preview: PushPreview { PushPreview(local: local, options: options, observer: observer) }

  /// An attempt with the same source and options that has not begun.
  func restarted() -> PushAttempt {
    PushAttempt(local, options: options, observer: observer, onChange: onChange)
  }

  /// Replaces the source by one that lacks the held files.
  mutating func hold(_ files: [HeldFile], sending source: DirectorySource) {
    held = files
    local = .directory(source)
  }

  /// Sends the source. A further call continues the same session.
  /// - Parameter damage: decides which checks for damage the session asks for.
  mutating func run(_ client: any PushClient, checking damage: InheritedDamage) async throws -> PushResult {
    var session = session ?? options.reporting(to: log, meter, onChange: onChange)
    let early = early.take()
    if let early { session.common.resumeState = early.options.resumeState }
    self.session = session
    session.publish = session.publish.map(damage.addChecks)
    let phase = TransferPhase.sending(meter, of: UInt64(local.tree.bytes), isToServer: client.sendsPatches)
    let report = try await observer.show(phase) {
      if let report = try await early?.report(sealing: local.tree.root) { return report }
      if early?.hasFoundEmptyKeyspace == true { session.rules.deletionGuard.beganEmpty() }
      return try await send(in: session, to: client)
    }
    if session.resumeState.writesDraft, session.resumeState.published == nil {
      throw ClientFailure(.verification, "the draft still differs from its source, so nothing was published")
    }
    // The operations of the last round may have been applied: only another comparison shows what still differs.
    var rest: ComparisonResult<PlanSummary>?
    if case .differs = report.outcome { rest = try await remainingDifferences(client) }
    var result = PushResult(of: local, planned: log, ending: rest?.outcome ?? report.outcome, meter)
    result.summary.conflicts = report.conflicts
    result.differing = rest?.differences.keys ?? []
    result.stillDiffers = rest?.differences.isEmpty == false
    result.version = session.resumeState.published
    return result
  }

  private func send(in session: SenderOptions, to client: any PushClient) async throws -> SyncReport {
    let complete = try session.sparing(for: local)
    do { return try await local.push(to: client, options: complete) } catch {
      guard session.resumeState.writesDraft, !local.unread.isEmpty else { throw error }
      throw ClientFailure(unpublished: local.unread)
    }
  }

  /// Reads the files again that have changed since they were scanned.
  /// - Returns: `false` if the session cannot continue with them.
  mutating func renew(_ client: any PushClient) async throws -> Bool {
    early?.abandon()
    guard let renewed = try await ClientFailure.readingSource(local.renewed) else { return false }
    local = renewed
    log.beginAgain(without: local.unread.map(\.path) + local.vanished)
    guard session?.resumeState.writesDraft == true, local.unread.isEmpty else { return true }
    // The session compares with its draft, so the guard runs against the newest version first.
    if options.rules.deletions == .guarded {
      var check = Comparison(keyspace: options.keyspace, kind: options.kind)
      check.rules = options.rules
      check.rules.deletionGuard = DeletionGuard()
      check.rules.deletionTally = nil
      if let refusal = try await local.compare(with: client, check).refusal { throw ClientFailure(refusal) }
    }
    session?.rules.deletionGuard = DeletionGuard()
    return true
  }

  /// Fails if the source cannot supply a value that the session would send.
  func readChangedValues(_ client: any PushClient) async throws {
    var question = Comparison(previewing: options)
    question.rules.liftGuard()
    let found = try await observer.show(.unmeasured(.comparing)) {
      try await local.compare(with: client, question, into: PlannedPuts())
    }
    for keys in found.differences.batches {
      try await FileThreads.run { [content = local.content] in try content.readValues(of: keys) { _, _ in } }
    }
  }

  /// The keys that only the receiver has.
  func extraKeys(_ client: any PushClient) async throws -> [[UInt8]] {
    var check = preview
    check.options.rules.deletions = .allowed
    check.options.publish = nil
    return try await check.run(client).result.changes.filter(\.isDeletion).map(\.path)
  }

  private func remainingDifferences(_ client: any PushClient) async throws -> ComparisonResult<PlanSummary> {
    var question = Comparison(previewing: options)
    question.rules.liftGuard()
    question.rules.skipped = local.skippedNames
    return try await observer.show(.unmeasured(.comparing)) { [kind = local.kind] in
      try await local.compare(with: client, question, into: PlanSummary(kind))
    }
  }
}

/// The keys that a push would put, in batches whose values fit in memory.
private struct PlannedPuts: Differences {
  private static let batchBytes: Int = 8 << 20

  private(set) var batches: [[[UInt8]]] = []
  private var spareBytes: Int = 0

  mutating func add(_ operations: [PlannedOperation]) {
    for operation in operations {
      guard case .put(let valueBytes) = operation.change else { continue }
      if spareBytes <= 0 {
        batches.append([])
        spareBytes = Self.batchBytes
      }
      batches[batches.count - 1].append(operation.key)
      spareBytes -= operation.key.count + valueBytes
    }
  }
}

extension SenderOptions {
  /// The options of a new session that reports what it plans and sends.
  func reporting(to log: PlanSummary, _ meter: SyncMeter, onChange: (@Sendable (PullResult.Change) -> Void)?)
    -> SenderOptions
  {
    var options = self
    options.session = .random()
    options.meter = meter
    options.onPlan = { _, operations in log.add(operations) }
    if let onChange { options.onSend = { log.firstSent($0).forEach(onChange) } }
    options.onCompare = log.compares
    return options
  }

  /// The options that leave the paths alone which a source has skipped.
  /// - Throws: if the push could not read them, and would have to publish a version.
  func sparing(for local: LocalSource) throws(ClientFailure) -> SenderOptions {
    let unread = local.unread
    if publish?.needsVersions == true, !unread.isEmpty { throw ClientFailure(unpublished: unread) }
    var options = self
    options.rules.skipped = local.skippedNames
    options.publish?.isIncomplete = !unread.isEmpty
    return options
  }
}

extension PushResult {
  /// What a push and its dry run both report.
  init(of local: LocalSource, planned log: PlanSummary, ending outcome: SyncOutcome, _ meter: SyncMeter) {
    let summary = TransferSummary(
      mode: outcome.mode(changed: log.changed, isFull: log.isFull), entriesTotal: local.entries,
      entriesChanged: log.changed, conflicts: 0, bytesLogical: local.bytes,
      bytesReused: meter.reusedBytes.value,
      root: outcome.position.content.root,
      deadlinesNotCarried: local.carriesDeadlines ? 0 : meter.peer?.deadlines?.count ?? 0,
      countsFiles: local.kind == .directory, controller: meter.controllerFigures,
      settings: meter.negotiatedSettings)
    self.init(
      summary: summary, deleted: log.deleted, comparedAt: log.comparedAt, index: outcome.position.index,
      unread: local.unread)
    receiverBytes = outcome.position.content.bytes
  }
}
