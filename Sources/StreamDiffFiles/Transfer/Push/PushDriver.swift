import StreamDiffCore
import StreamDiffWire

/// Performs the actions of a `PushMachine`.
struct PushDriver {
  private let transfer: PushTransfer
  private let client: any PushClient
  private let start: TransferStart
  private let exclusions: Exclusions
  private let purpose: PushPurpose
  /// The last round of a continuous push.
  private let previous: PushedRound?
  private var machine: PushMachine
  private var queue: WriterQueue
  private var format: SourceFormat
  /// Runs the session that may begin during a scan.
  private var earlySession: Task<Void, Never>?
  private let earlyCopy: EarlyCopy = EarlyCopy()
  private var choice: PushBases.Choice = PushBases.Choice()
  /// Known after the first scan; `nil` unless the push is that of a release.
  private var baseline: Baseline?
  private var release: ReleaseVersions?
  /// Whether a round of a continuous push only checks that the keyspace is still equal to its source.
  private var isRepeated: Bool = false
  private var attempt: PushAttempt?
  /// Set if the first look for writers runs beside the upload.
  private var writers: WriterCheck?
  private var progress: Progress = Progress()
  private var lastError: (any Error)?

  /// What the push has found since its last `plan`.
  private struct Progress {
    var verdicts: [PushPlan.Reference: ReleaseVersions.Verdict] = [:]
    var judged: PushResult?
    var sent: PushResult?
    /// What the review of a dry run refuses.
    var reviewRefusal: ClientFailure?
    var remainingDamage: ClientFailure?

    /// The version that a release has been compared with before it was sent.
    var donor: (root: Digest, difference: Restoration.Difference)? {
      for case (.version(let version), let verdict) in verdicts { return (version.root, verdict.files) }
      return nil
    }
  }

  private var options: PushOptions { transfer.options }
  private var observer: any TransferObserver { transfer.observer }
  private var sends: Bool { !options.isDryRun && !isRepeated }
  private var bases: PushBases {
    PushBases(
      keyspace: transfer.keyspace, options: options, exclusions: exclusions, observer: observer,
      client: client,
      channel: purpose.release?.channel, baseline: baseline)
  }

  static func run(_ transfer: PushTransfer, for purpose: PushPurpose, on client: any PushClient) async throws
    -> PushResult
  {
    var driver = try PushDriver(transfer, purpose, client)
    try await PatternCheck.run(
      driver.exclusions, reviewing: transfer.options.flagPatterns, in: transfer.source)
    // An unreachable server is reported before another database is read.
    if case .external = transfer.source { try await client.checkAccess() }
    do {
      let result = try await driver.run()
      await driver.endEarlySession()
      return result
    } catch {
      await driver.endEarlySession()
      // A build that is still running may be the cause of any other error, such as too many deletions.
      try await driver.writers?.passFirstLook()
      throw error
    }
  }

  private init(_ transfer: PushTransfer, _ purpose: PushPurpose, _ client: any PushClient) throws {
    let options = transfer.options
    self.transfer = transfer
    self.client = client
    start = TransferStart(client)
    exclusions = try options.exclusions(for: transfer.source)
    self.purpose = purpose
    previous = purpose.follow?.pushed
    queue = WriterQueue(patience: options.wait, client: client, observer: transfer.observer)
    format = purpose.follow?.tree.isArchive == true ? .archive : options.format
    var settings = PushMachine.Settings()
    settings.isDryRun = options.isDryRun
    settings.condition = options.ifRoot
    settings.refusesDamage = options.refusesDamage
    settings.asksForFormat = format == .automatic
    settings.hasDrafts = client.sendsPatches
    machine = PushMachine(settings)
  }

  private mutating func run() async throws -> PushResult {
    while true {
      if machine.action == .finish { return try await finish() }
      if case .fail(let cause) = machine.action { throw error(for: cause) }
      let event: PushMachine.Event
      do { event = try await perform(machine.action) } catch { event = .failed(note(error)) }
      machine.step(event)
    }
  }

  private mutating func perform(_ action: PushMachine.Action) async throws -> PushMachine.Event {
    if case .scan(let asArchive) = action { return try await scan(asArchive: asArchive) }
    guard var attempt else { preconditionFailure("\(action) precedes the scan") }
    // The session of a failed action may continue.
    defer { self.attempt = attempt }
    switch action {
    case .renew:
      guard try await attempt.renew(client) else { return .failed(.fatal) }
      await endEarlySession()
      writers = try await transfer.requireFinished(&attempt)
      return try await checkWriters(of: &attempt)
    case .plan(let needsNewSession):
      if needsNewSession { attempt = attempt.restarted() }
      return try await plan(&attempt)
    case .judge(let reference):
      let verdict = try await versions.compare(
        attempt, with: reference, isGuarded: baseline?.losesNoFile != true)
      progress.judged = verdict.result
      if !progress.verdicts.isEmpty {
        progress.judged?.refusal = verdict.result.refusal?.preceded(
          by: "a new channel must resemble stable or the newest version; in the newest one, ")
      }
      progress.verdicts[reference] = verdict
      return .judged(passes: verdict.result.refusal == nil)
    case .send(let delivery):
      progress.sent = try await send(&attempt, as: delivery)
      return .sent(receiverRoot: attempt.receiverRoot)
    case .heal(let delivery, let isAfterSending):
      progress.remainingDamage = try await heal(
        from: attempt.local, for: delivery, isAfterSending: isAfterSending)
      return .healed(isComplete: progress.remainingDamage == nil)
    case .wait:
      try await queue.wait(after: ClientFailure(error(for: .error)), for: attempt.options)
      return .done
    case .readFormat: return (try? await client.isArchive(transfer.keyspace)) == true ? .foundArchive : .done
    case .scan, .finish, .fail: preconditionFailure("\(action) is performed elsewhere")
    }
  }

  private var versions: ReleaseVersions {
    guard let release else { preconditionFailure("only the plan of a release names versions") }
    return release
  }

  // MARK: Before sending

  private mutating func scan(asArchive: Bool) async throws -> PushMachine.Event {
    await endEarlySession()
    attempt = nil
    if asArchive { format = .archive }
    let early = EarlyPush(
      options, for: purpose, format: format, session: transfer.session(.directory, exclusions), client: client
    )
    earlySession = early.map { early in Task { await early.run() } }
    let (unscanned, pending) = (self.bases, purpose.release)
    async let listing = unscanned.listing(for: pending)
    let local = try await transfer.scan(as: format, exclusions, beside: early, client) {
      [bases = self.bases, earlyCopy, purpose] found, location in
      if let release = purpose.release { bases.begin(earlyCopy, of: found, in: location, for: release) }
    }
    let hasBegun = early?.scanEnded(with: local) == true
    baseline = try await purpose.release?.baseline()
    try await purpose.series?.afterScan?()
    isRepeated = purpose.follow?.pushed?.isCurrent(local) == true
    if !isRepeated { purpose.follow?.pushed = nil }
    let continued = hasBegun && baseline?.hasVersion != true ? early : nil
    guard
      var scanned = try await transfer.prepare(local, as: format, exclusions, continuing: continued, client)
    else { return .foundArchive }
    if isRepeated { scanned.options.rules.deletionTally = nil }
    let (bases, format, needsBase) = (bases, format, sends)
    async let chosen = needsBase ? bases.choose(for: local, as: format, beside: early) : nil
    do {
      writers = try await transfer.requireFinished(
        &scanned, isUpdate: baseline?.hasVersion == true && client.sendsPatches)
    } catch {
      let refusal = await purpose.release?.reviewer.refusal(ofOpen: local, options)
      throw refusal ?? error
    }
    if let chosen = try await chosen {
      choice = chosen
      scanned.options.base = try? chosen.base.get()
      if scanned.options.base == nil {
        scanned.options.base = await bases.signatureBase(in: listing, for: local)
      }
      scanned.options.hasOwnLayout = chosen.hasOwnLayout
    }
    defer { attempt = scanned }
    return try await checkWriters(of: &scanned)
  }

  private mutating func endEarlySession() async {
    guard let session = earlySession.take() else { return }
    session.cancel()
    await session.value
  }

  /// Has finished files read once more, and holds those back whose copies would be incomplete. A release refuses them instead.
  private mutating func checkWriters(of attempt: inout PushAttempt) async throws -> PushMachine.Event {
    guard purpose.release == nil, case .directory(let source) = attempt.local else { return .done }
    let allowed = isRepeated ? options.allowed.union([.openFiles, .databases]) : options.allowed
    let mayPublish =
      purpose.follow != nil && (options.isAtomic || previous == nil || previous?.version != nil)
    let files = await FileThreads.run {
      IncompleteFiles(in: source, allowing: allowed, examinesAll: mayPublish)
    }
    // A watched tree has looked for the new names of vanished files already.
    let changed = files.changed + (purpose.follow == nil ? source.vanished : [])
    if machine.action != .renew, !changed.isEmpty {
      changed.forEach(source.noteChange)
      return .foundChangedFile
    }
    let (held, isVersioned) = try await files.judge(
      for: transfer.keyspace, on: client, isAtomic: options.isAtomic)
    if isVersioned {
      if try await transfer.waitsForWriter(among: files.unfinished, of: source) {
        return .foundUnfinishedFile
      }
      guard held.isEmpty else { throw IncompleteFiles.refusal(of: held) }
    }
    attempt.hold(held, sending: files.source(without: held))
    return .done
  }

  private mutating func plan(_ attempt: inout PushAttempt) async throws -> PushMachine.Event {
    progress = Progress()
    if !attempt.hasBegun {
      if baseline?.losesNoFile == true, attempt.options.rules.deletions == .guarded {
        attempt.options.rules.deletions = .allowed
      }
      try await transfer.limitDeletions(of: &attempt, onlyCompares: isRepeated, client)
    }
    if let baseline {
      release = ReleaseVersions(
        versions: try client.channelVersions(of: transfer.keyspace), options: options, observer: observer,
        client: client)
      guard options.isDryRun || attempt.local.unread.isEmpty else {
        throw ClientFailure(unpublished: attempt.local.unread)
      }
      progress.reviewRefusal = try await purpose.release?.reviewer.refusal(
        of: attempt, after: baseline, in: versions)
    } else if let tag = options.tag, !options.allowed.contains(.withdrawn) {
      let withdrawal = try await client.withdrawal(
        of: attempt.local.tree.root, from: tag, in: transfer.keyspace)
      progress.reviewRefusal = withdrawal.map { ClientFailure(.refused, $0.refusal) }
    }
    if let refusal = progress.reviewRefusal, !options.isDryRun {
      throw await refusal.following(guardRefusal(of: attempt))
    }
    if options.readsValuesFirst, sends, !attempt.hasBegun { try await attempt.readChangedValues(client) }
    let isDirectory = if case .directory = attempt.local { true } else { false }
    return .planned(source: attempt.local.tree.root, isDirectory: isDirectory, baseline)
  }

  /// What the deletion guard says about a release that the review has refused, so that one message names all that is needed.
  private func guardRefusal(of attempt: PushAttempt) async -> ClientFailure? {
    guard options.deletions == .guarded, let version = baseline?.version else { return nil }
    return try? await versions.compare(attempt, with: .version(version)).result.refusal
  }

  // MARK: Sending

  private func send(_ attempt: inout PushAttempt, as delivery: PushPlan.Delivery) async throws -> PushResult {
    switch delivery {
    case .ordinary: break
    case .onTop(let version): versions.place(&attempt, onTopOf: version)
    case .approved(let donor): try await versions.approve(&attempt, donor: donor, after: progress.verdicts)
    case .substitute(let version): return try await versions.confirm(version, for: attempt, machine.damage)
    }
    guard sends else { return try await attempt.preview.run(client).result }
    return try await attempt.run(client, checking: machine.damage)
  }

  /// - Returns: why damage remains; `nil` if none does.
  private func heal(from local: LocalSource, for delivery: PushPlan.Delivery, isAfterSending: Bool)
    async throws -> ClientFailure?
  {
    let repair = PushRepair(keyspace: transfer.keyspace, observer: observer)
    let problem: ClientFailure?
    if case .substitute(let version) = delivery {
      problem = try await versions.versions.comparing(with: version) {
        await repair.heal(from: local, on: $0)
      }
    } else {
      problem = await repair.heal(from: local, on: client)
    }
    guard let problem else { return nil }
    if isAfterSending {
      repair.warn(of: problem)
    } else if problem.reason == .sourceChanged {
      throw problem
    }
    return problem
  }

  // MARK: Ending

  private func finish() async throws -> PushResult {
    guard let attempt, var result = progress.sent ?? progress.judged else {
      preconditionFailure("a push finishes without a result")
    }
    if let judged = progress.judged {
      result.summary.entriesChanged = judged.summary.entriesChanged
      result.deleted = judged.deleted
    }
    if let refusal = progress.reviewRefusal { result.refusal = refusal.following(result.refusal) }
    result.held = attempt.held
    result.keptBack = options.keptBack
    if release != nil {
      // The publisher moves the channel next, even to content that has needed no seal.
      result.version?.missedChannels = []
      try await attempt.options.beforeSeal?()
    }
    if transfer.withholdsDeletions, result.summary.root != attempt.local.tree.root {
      result.kept = try await attempt.extraKeys(client)
      result.summary.entriesTotal += result.kept.count
      if sends { result.summary.bytesLogical = UInt64(result.receiverBytes) }
    }
    transfer.complete(&result, from: attempt.local, onlyCompares: isRepeated, after: previous, client)
    if format != .archive { transfer.bytecode.warn(observer) }
    await transfer.warnOfHistory(after: result.version, client)
    start.finish(&result.summary)
    guard sends else { return result }
    PatchExplanation(
      choice: choice, attempt: attempt, options: options, sendsPatches: client.sendsPatches,
      channel: progress.donor
    ).add(to: &result)
    if result.isComplete { try await bases.remember(attempt, choice, early: earlyCopy, in: &result) }
    return result
  }

  /// Keeps an error for `fail`, and classifies it for the machine.
  private mutating func note(_ error: any Error) -> PushMachine.Fault {
    lastError = error
    guard let failure = error as? ClientFailure else { return .fatal }
    if failure.statusReason == .knownDamage { return .knownDamage }
    switch failure.reason {
    case .sourceChanged: return .sourceChanged
    case .busy: return .busy
    case .conflict: return .conflict
    case nil where failure.kind == .refused: return .refused
    default: return .fatal
    }
  }

  private func error(for cause: PushMachine.Cause) -> any Error {
    if cause == .guardRefused, let refusal = progress.judged?.refusal { return refusal }
    guard let lastError else { preconditionFailure("a push fails without an error") }
    guard cause == .damageRemains else { return lastError }
    let reason = progress.remainingDamage.map { " (\($0.detail))" } ?? ""
    return ClientFailure(
      .verification,
      "nothing was published, because the version would have damage that could not be healed\(reason): "
        + ClientFailure(lastError).detail)
  }
}

extension ClientFailure {
  /// Puts another refusal of the same source first.
  fileprivate func following(_ other: ClientFailure?) -> ClientFailure {
    other.map { $0.adding(hint: "\n" + detail) } ?? self
  }
}
