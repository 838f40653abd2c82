package import StreamDiffCore

/// Performs the actions of a `ReleaseMachine`, and records their results.
package struct ReleaseDriver {
  /// How long a job whose version has arrived waits for the group, as when the push has started a member's repair.
  private static let outageTimeout: Duration = .seconds(60)

  private let store: any ChannelStore
  /// The same store with its reports, roles and marks; `nil` for a repository.
  private let server: ServerChannels?
  private let source: ReleaseSource?
  private var options: ReleaseOptions
  private let observer: any TransferObserver
  private var machine: ReleaseMachine
  private var record: ReleaseRecord = ReleaseRecord()
  /// The failure that ends the release, unless the machine recovers from it.
  private var lastFailure: ClientFailure?
  /// Set until the first read. A missing role must show before an upload, or a wait for canaries.
  private var checksRole: Bool
  private var isFirstRead: Bool = true
  /// That of the version which the job releases; always `nil` for a repository.
  private var deployFile: DeployFile?
  private var sourceDeployFile: DeployFile?
  private var lacksDeployFiles: Bool = false
  /// The first push, which scans while the machine reads the channels.
  private var scanning: ReleasePush?
  /// The patterns of the pushed version, until the store has them.
  private var amendment: ReleaseLedger = ReleaseLedger()
  private var pushEnd: ContinuousClock.Instant?
  /// Whether a move has preceded the next `watch`.
  private var hasMoved: Bool = false
  /// A recent position of the target, which has the source's content there. While the job changes nothing, this stands in
  /// for its reads, and the job does not warn of the limits on tags.
  var unchangedPosition: ChannelPosition?

  /// - Parameter source: what the goal `publish` pushes.
  package init(
    _ goal: ReleaseMachine.Goal, on target: ChannelReference, source: ReleaseSource? = nil,
    options: ReleaseOptions, client: StreamDiffClient, observer: any TransferObserver
  ) {
    let server = ServerChannels(client: client, keyspace: target.keyspace)
    self.init(goal, on: target.channel, source, options, server, server, observer)
  }

  /// Releases through a store whose machines send no reports.
  package init(
    _ goal: ReleaseMachine.Goal, on channel: VersionTag, source: ReleaseSource?, options: ReleaseOptions,
    store: any ChannelStore, observer: any TransferObserver
  ) {
    var options = options
    options.waits = false
    self.init(goal, on: channel, source, options, store, nil, observer)
  }

  private init(
    _ goal: ReleaseMachine.Goal, on channel: VersionTag, _ source: ReleaseSource?, _ options: ReleaseOptions,
    _ store: any ChannelStore, _ server: ServerChannels?, _ observer: any TransferObserver
  ) {
    self.store = store
    self.server = server
    self.source = source
    var options = options
    options.message = options.message.map { VersionNote.fitting(message: $0, warn: observer.warn) }
    self.options = options
    self.observer = observer
    machine = ReleaseMachine(goal, on: channel, options, hasReports: server != nil)
    checksRole = source.map { !$0.isDryRun } ?? (goal.canaries != nil)
    record.isOnServer = server != nil
  }

  private var channels: ServerChannels {
    guard let server else { preconditionFailure("\(machine.action) needs a server") }
    return server
  }

  /// - Parameter afterCanaries: is called when their wait is over, before the promotion.
  package consuming func run(afterCanaries: (ReleaseRecord) -> Void = { _ in }) async -> ReleaseRecord {
    do {
      sourceDeployFile = try source?.deployFile()
      if let file = sourceDeployFile, server != nil { try adopt(file) }
    } catch {
      record.failure = error
      return record
    }
    if machine.goal.pushes { scanning = beginPush() }
    while true {
      let action = machine.action
      if case .finish(let outcome) = action { return await finish(outcome) }
      let event: ReleaseMachine.Event
      do { event = try await performDespiteOutage(action) } catch {
        event = failed(action, ClientFailure(error))
      }
      if changesChannel(event) { unchangedPosition = nil }
      machine.step(event)
      record.initialVersion = machine.initialVersion
      if case .wait(_, .canaries) = action { afterCanaries(record) }
    }
  }

  private func changesChannel(_ event: ReleaseMachine.Event) -> Bool {
    switch event {
    case .read, .named, .waited: return false
    case .pushed(let version):
      guard let number = version?.number else { return false }
      return number != unchangedPosition?.version
    default: return true
    }
  }

  private mutating func finish(_ outcome: ReleaseMachine.Outcome) async -> ReleaseRecord {
    scanning.take()?.abandon()
    if let pushEnd { record.waitSeconds = pushEnd.duration(to: .now).seconds }
    if let update = record.pushed?.copyUpdate.take(), !Task.isCancelled { note(await update.run()) }
    record.undoBatch = machine.undoBatch
    record.waysOut = machine.waysOut
    record.strandedCanaries = machine.strandedCanaries
    if var shortage = machine.tagShortage, unchangedPosition == nil, !Task.isCancelled {
      try? shortage.rank(
        await channels.positions(of: shortage.suspects, mayBeNew: true),
        by: await channels.reports(listsAll: false))
      record.tagShortage = shortage
    }
    switch outcome {
    case .done: record.undo = machine.undo
    case .failed:
      record.failure = lastFailure
      if let version = record.pushed?.version, lastFailure?.kind == .unreachable {
        record.failure = lastFailure?.adding(
          hint: "; v\(version.number) is published, but is not on \(machine.target): repeat the job")
      }
    case .refused(let refusal):
      record.failure = refusal.failure(on: ChannelReference(machine.target, of: store.keyspace))
      if case .rollback = machine.goal, let denial = await missingRole() { record.failure = denial }
    }
    return record
  }

  /// A rollback asks only after a refusal, because the answer takes a second while another job uploads.
  private func missingRole() async -> ClientFailure? {
    do { try await server?.checkRole(toMove: machine.target) } catch {
      let failure = ClientFailure(error)
      if failure.isChangeDenied { return failure }
    }
    return nil
  }

  private mutating func failed(_ action: ReleaseMachine.Action, _ failure: ClientFailure)
    -> ReleaseMachine.Event
  {
    // The read that was to settle an unknown outcome must not hide it.
    if case .read = action, lastFailure?.kind == .unknown { return .failed(.fatal) }
    lastFailure = failure
    if case .push = action { return .failed(failure.reason == .conflict ? .rejected : .fatal) }
    guard !Task.isCancelled else { return .failed(.fatal) }
    switch failure.kind {
    case .refused, .failed: return .failed(.rejected)
    case .unknown: return .failed(.unknown)
    case .unreachable, .verification: return .failed(.fatal)
    }
  }

  private mutating func performDespiteOutage(_ action: ReleaseMachine.Action) async throws
    -> ReleaseMachine.Event
  {
    let end = ContinuousClock.now + min(Self.outageTimeout, options.timeout)
    var backoff = Backoff.resume
    while true {
      do { return try await perform(action) } catch {
        guard record.pushed != nil, ClientFailure(error).kind == .unreachable, .now < end else { throw error }
      }
      try await backoff.wait()
    }
  }

  private mutating func perform(_ action: ReleaseMachine.Action) async throws -> ReleaseMachine.Event {
    switch action {
    case .read(let names, let withReports): return try await read(names, withReports: withReports)
    case .survey(let channel): return .surveyed(try await channels.machines(of: channel))
    case .push(let baseline): return try await push(against: baseline)
    case .compare(let old, let new):
      let comparison = try await store.comparison(from: old, to: new)
      if let refusal = comparison.refusal { throw refusal }
      record.pushed?.summary.entriesChanged = comparison.changed
      record.pushed?.deleted = comparison.deleted
    case .tag(let mark, let version):
      try await channels.versions.tag("v\(version)", as: mark.description, allowing: [.withdrawn])
    case .untag(let tag): try await channels.versions.untag(tag.description)
    case .move(let move):
      try Task.checkCancellation()
      for warning in move.pacing?.warnings ?? [] { observer.warn(warning) }
      let moved = try await store.perform(move, message: options.message ?? "")
      hasMoved = true
      record.damage = moved.damage
      return .moved(moved.position)
    case .readNaming(let channel):
      return .named(try await channels.versions.log(of: channel.description, withLineage: true).lineage)
    case .renew(let mark): try await channels.renew(mark)
    case .retry(let labels, let channel): try await channels.retry(labels, on: channel)
    case .awaitFleet(let channel): try await watcher.awaitFleet(of: channel)
    case .awaitReturn(let rollout): try await watcher.awaitResumption(of: rollout)
    case .watch(let rollout, let isOwn): return try await watch(rollout, isOwn: isOwn)
    case .wait(let stage, let goal): return try await wait(for: stage, goal)
    case .finish: preconditionFailure("a finished release has no action")
    }
    return .done
  }

  private mutating func read(_ names: [VersionTag], withReports: Bool) async throws -> ReleaseMachine.Event {
    let amendment = amendment
    guard let channels = server else {
      try await store.amend(by: amendment)
      self.amendment = ReleaseLedger()
      return .read(try await store.positions(of: names, mayBeNew: machine.goal.pushes), reports: nil)
    }
    let target = machine.target
    let isFirst = exchange(&isFirstRead, with: false)
    let listsAll = options.batches != nil || isFirst && shipsCommands
    let watcher = watcher
    let checksRole = exchange(&checksRole, with: false)
    try await channels.client.open()
    async let role: Void = checksRole ? channels.checkRole(toMove: target) : ()
    async let asked: RolloutStatus? =
      withReports || isFirst && listsAll ? watcher.reports(listsAll: listsAll) : nil
    async let amended: Void = channels.amend(by: amendment)
    let positions: [ChannelPosition] =
      if let unchangedPosition, names == [target] { [unchangedPosition] } else {
        try await channels.positions(of: names, mayBeNew: machine.goal.pushes, findsDeployFiles: isFirst)
      }
    try await role
    try await amended
    self.amendment = ReleaseLedger()
    var reports = try await asked
    lacksDeployFiles = positions.allSatisfy(\.lacksDeployFiles)
    guard isFirst else { return .read(positions, reports: reports) }
    record.holdsKeys = positions.contains(where: \.holdsKeys)
    if source == nil, !lacksDeployFiles, var file = try await storedDeployFile(at: positions, reports) {
      if machine.goal.isRollback {
        file.bake = nil
        if !rollsForward(at: positions) { file.migrate = nil }
      }
      try adopt(file)
      if !listsAll, options.batches != nil || shipsCommands {
        reports = try await watcher.reports(listsAll: true)
      }
    }
    if shipsCommands, let reports { try checkMachines(in: reports) }
    return .read(positions, reports: reports)
  }

  // MARK: The deploy file

  private var shipsCommands: Bool { deployFile?.hasCommands == true && !machine.goal.isRollback }

  /// Starts the job again with the file's defaults. The machine has not taken a step yet.
  private mutating func adopt(_ file: DeployFile) throws(ClientFailure) {
    let given = options
    deployFile = file
    options = given.applying(file, isRollback: machine.goal.isRollback && file.migrate == nil)
    if let limit = options.exceededLimit { throw ClientFailure(.refused, limit) }
    let hasChosenSize = given.batchSize != nil || !given.usesDefaultPace
    if hasChosenSize && options.batchSize != given.batchSize
      || options.maximumFailures != given.maximumFailures
    {
      observer.warn(
        "the version has `migrate`, so one machine switches at a time, and the first failure ends the release"
      )
    }
    machine = ReleaseMachine(
      machine.goal, on: machine.target, options, requiresTurns: given.batches != nil, hasReports: true)
  }

  /// Whether `rollback --to` names a later version, for which the machines may have to migrate.
  private func rollsForward(at positions: [ChannelPosition]) -> Bool {
    guard case .rollback(let selector?, _) = machine.goal, let position = positions.first,
      let named = position.version, let version = position.find(selector)
    else { return false }
    return version.number > named
  }

  /// The file of the version to which a promotion or a rollback leads. A rollback falls back on that of the channel.
  private func storedDeployFile(at positions: [ChannelPosition], _ reports: RolloutStatus?) async throws
    -> DeployFile?
  {
    var trial = machine
    trial.step(.read(positions, reports: reports))
    if case .finish = trial.action { return nil }
    let versions = channels.versions
    do {
      if let version = trial.candidate, let file = try await versions.deployFile(of: version) { return file }
    } catch  where machine.goal.isRollback && !Task.isCancelled {
      observer.warn("going on without the target's settings: \(ClientFailure(error).detail)")
    }
    // The channel's version may be damaged or invalid, and must still be replaced.
    guard let current = trial.position(of: machine.target).current,
      let file = try? await versions.deployFile(of: current)
    else { return nil }
    guard machine.goal.isRollback || file == DeployFile() else { throw DeployFile.loss(since: current) }
    return file
  }

  private func checkMachines(in reports: RolloutStatus) throws(ClientFailure) {
    let canaries = machine.goal.pushes ? machine.goal.canaries : nil
    let audience = DeployFileAudience(on: [machine.target, canaries].compactMap(\.self), in: reports)
    if !options.allowed.contains(.oldMachines), let refusal = audience.refusal { throw refusal }
    if deployFile?.migrate != nil, let warning = audience.migrationWarning { observer.warn(warning) }
  }

  // MARK: Pushing and waiting

  private func beginPush() -> ReleasePush {
    guard let source else { preconditionFailure("a release without a source has nothing to push") }
    return ReleasePush(
      source, with: sourceDeployFile, for: machine.target, of: store, options: options, observer: observer)
  }

  private mutating func push(against baseline: Baseline) async throws -> ReleaseMachine.Event {
    let push = scanning.take() ?? beginPush()
    if lacksDeployFiles { push.review.noteThatNoVersionHasDeployFile() }
    defer { record.findings = push.review.findings }
    let result = try await push.finish(against: baseline)
    let isDryRun = source?.isDryRun == true
    record.pushed = result
    pushEnd = .now
    if let refusal = result.refusal { throw refusal }
    guard result.isComplete, result.version != nil || isDryRun else {
      throw ClientFailure(.failed, "nothing was published, because not all of the source has arrived")
    }
    guard !isDryRun, let version = result.version else { return .pushed(nil) }
    let root: Digest = result.summary.root
    if machine.ledger.keptBack(by: root) != result.keptBack {
      amendment.setKeptBack(result.keptBack, by: root)
    }
    return .pushed(VersionLog.Version(number: version.number, root: root))
  }

  private mutating func wait(for stage: ReleaseMachine.Stage, _ goal: RolloutGate.Goal) async throws
    -> ReleaseMachine.Event
  {
    let update = record.pushed?.copyUpdate.take()
    async let copy = update?.run()
    var result: Result<KeyspaceRollout.Outcome, ClientFailure>?
    if options.waits || goal == .canaries || stage.isHalted {
      do { result = .success(try await watchMachines(of: stage, goal)) } catch {
        result = .failure(ClientFailure(error))
      }
    }
    note(await copy)
    let step = ReleaseRecord.Step(stage: stage, wait: result)
    if goal == .canaries { record.canaries = step } else { record.target = step }
    lastFailure = nil
    let outcome = try result?.get()
    return .waited(outcome?.gate, hasChannelMoved: outcome?.movedTag != nil)
  }

  private mutating func note(_ copy: KeptBase.Report?) {
    guard let copy else { return }
    record.pushed?.keptBase = copy
    // The next release has a base, so the user needs no hint.
    record.pushed?.resentFile = nil
  }

  private var watcher: ReleaseWatcher {
    ReleaseWatcher(channels: channels, options: options, observer: observer)
  }

  private func watchMachines(of stage: ReleaseMachine.Stage, _ goal: RolloutGate.Goal) async throws
    -> KeyspaceRollout.Outcome
  {
    let outcome = try await watcher.machines(of: stage, goal)
    guard outcome.gate.verdict == .done, let time = machine.dueBake else { return outcome }
    try await watcher.bake(for: time)
    return try await watcher.machines(of: stage, goal)
  }

  private mutating func watch(_ rollout: BatchRollout, isOwn: Bool) async throws -> ReleaseMachine.Event {
    let name = "the rollout of \(rollout.content.name) on \(rollout.channel)"
    if !isOwn { observer.warn("waiting for \(name) to end") }
    guard options.waits || !isOwn else { return .done }
    if isOwn, !exchange(&hasMoved, with: false) {
      observer.warn("watching \(name), which is already under way with its own flags")
    }
    let update = record.pushed?.copyUpdate.take()
    async let copy = update?.run()
    do {
      let last = try await watcher.end(of: rollout)
      note(await copy)
      return .watched(last)
    } catch {
      if ClientFailure(error).missingKeyspace == nil {
        observer.warn("\(name) goes on without this command; `rollback` ends it")
      }
      throw error
    }
  }
}

extension ReleaseMachine {
  fileprivate init(
    _ goal: Goal, on channel: VersionTag, _ options: ReleaseOptions, requiresTurns: Bool = true,
    hasReports: Bool
  ) {
    self.init(
      goal, on: channel, guardsDeletions: !options.deletesAnyway,
      allowsWithdrawn: options.allowed.contains(.withdrawn), batches: options.batches,
      requiresTurns: requiresTurns, usesDefaultPace: options.usesDefaultPace,
      expectedMachines: options.expectedMachines, hasReports: hasReports)
  }
}

extension ReleaseMachine.Pacing {
  /// What the user should know before the first switch.
  fileprivate var warnings: [String] {
    var warnings: [String] = []
    if !unpaced.isEmpty {
      let time = movesFirst ? "now" : "at the end"
      warnings.append(
        "these machines switch together \(time), because they run `pull`, not `deploy`: "
          + ReleaseRefusal.names(unpaced))
    }
    if !unhealthy.isEmpty {
      let names = ReleaseRefusal.names(unhealthy)
      let outlook =
        unhealthy.count <= policy.maximumFailures
        ? "--max-failures allows for that"
        : "unless the version cures that, the rollout fails; --max-failures \(unhealthy.count) lets it go on"
      let canary = "every canary must run the version"
      warnings.append("already unhealthy: \(names); \(policy.nextChannel == nil ? outlook : canary)")
    }
    if bakesWithoutChecks { warnings.append("no machine has --health, so --bake only pauses") }
    if endsHaltedReturn {
      warnings.append(
        "the last rollback has halted, so the channel moves first, and the machines follow in batches")
    }
    return warnings
  }
}
