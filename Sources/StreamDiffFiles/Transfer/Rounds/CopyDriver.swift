import StreamDiffCore
import Synchronization

/// Runs the rounds of a pull that writes in place, for a `CopyMachine`.
final class CopyDriver: RoundDriver {
  /// A source that takes longer has not answered.
  private static let tagTimeout: Duration = .seconds(10)
  /// The pause between two looks at a destination that may be gone.
  private static let auditInterval: Duration = .seconds(1)

  private let job: PullJob
  private let channel: ChannelMemory?
  private let records: PullRecordStore
  /// `nil` unless a server's keyspace is pulled to a path.
  private let recorded: (keyspace: KeyspaceName, path: String)?
  private let state: Mutex<CopyMachine>
  /// What a dry run has found, which goes on to list its changes.
  private let plannedRefusal: Mutex<ClientFailure?> = Mutex(nil)

  init(_ job: PullJob, _ channel: ChannelMemory?) async {
    let records = PullRecordStore(directory: job.options.stateDirectory, memory: job.unsavedRecord)
    var earlier: CopyMachine.Origin?
    if case .path(let path) = job.destination, let keyspace = job.source.followedKeyspace,
      records.directory != nil
    {
      recorded = (keyspace, path)
      let line = await FileThreads.run { records.origin(of: path) }
      if let line, line.hasPrefix("\(keyspace) ") { earlier = StreamDiffClient.origin(ofPublisher: line) }
    } else {
      recorded = nil
    }
    self.job = job
    self.channel = channel
    self.records = records
    let place = PathText.display(job.destination.name)
    state = Mutex(CopyMachine(job.mode, acceptsLoss: job.options.acceptsLoss, place: place, origin: earlier))
  }

  private var machine: CopyMachine { state.withLock { $0 } }

  private func update<Value: Sendable>(_ change: (inout CopyMachine) -> Value) -> Value {
    state.withLock { machine in
      defer { job.reporter?.note(machine, clockStart: job.start) }
      return change(&machine)
    }
  }

  func runRound(_ run: PullRun) async throws -> RoundEnd {
    var round = SourceRound(job, run)
    var pulled: PullResult?
    var failure: (any Error)?
    update { $0.begin() }
    await job.source.beginRound(in: PullSpace(of: job.destination, job.options))
    do { pulled = try await copy(&round) } catch { failure = error }
    if let failure = failure.map({ ClientFailure($0) }), !Task.isCancelled {
      // A version that the tag has left may be forgotten at once.
      if [.missing, .other].contains(failure.cause) { _ = await round.tagState(within: Self.tagTimeout) }
      update { $0.failed(failure.cause, failure.detail) }
    }
    await round.close(after: failure, isDone: pulled != nil)
    if let failure {
      try Task.checkCancellation()
      return RoundEnd(source: round, result: .failure(failure))
    }
    round.endTransfer(&pulled)
    if job.options.isDryRun {
      if let refusal = plannedRefusal.withLock({ $0 }) { pulled?.refusal = refusal }
    } else if pulled != nil {
      await channel?.save()
      await saveOrigin()
    }
    return RoundEnd(source: round, result: .success(pulled))
  }

  private func saveOrigin() async {
    guard let (keyspace, path) = recorded, let (content, trail) = machine.origin, let root = content.root
    else { return }
    let line = "\(keyspace) \(trail.history) \(trail.index.rawValue) \(content.version) \(root)"
    await FileThreads.run { [records] in records.save(origin: line, of: path) }
  }

  /// - Returns: `nil` while the tag is missing.
  private func copy(_ round: inout SourceRound) async throws -> PullResult? {
    try Task.checkCancellation()
    var query = machine.query
    query.wantsPosition = recorded != nil
    let position = try await round.resolve(query)
    try await round.startTransfer()
    update { [reader = round.reader] in $0.resolved(hasTarget: reader != nil, reader?.content) }
    guard let reader = round.reader else { return nil }
    try await PatternCheck.run(
      try round.run.options.exclusions(), reviewing: job.options.flagPatterns, in: job.destination)
    try DeploymentLayout.checkOrdinaryPull(to: job.destination, job.options)
    if case .path(let path) = job.destination,
      let own = await FileThreads.run({ [records] in records.exclusion(in: path) })
    {
      round.run.options.exclude.append(own)
    }
    let pulled = try await round.read { [self] offer, pushState in
      let place = if let position { position } else { try await reader.position() }
      let objection = update { $0.offered(offer, at: place) }
      let loss = objection.map { ClientFailure(.refused, $0, reason: .historyLost) }
      guard let refusal = loss ?? refusal(of: pushState, in: reader.keyspace) else { return }
      guard job.options.isDryRun else { throw refusal }
      plannedRefusal.withLock { $0 = refusal }
    } _: { reader, run in
      let destination = PullDestination(inPlace: job.destination, run, records: records)
      return try await PullTransfer(of: reader.keyspace, into: destination, run, job.observer).run(
        reader.client)
    }
    update { $0.copied(skipped: pulled.skippedEntries) }
    return pulled
  }

  /// A follower copies the content of a push that outlasts its wait, because the end of that push causes another round.
  private func refusal(of state: PushState, in keyspace: KeyspaceName) -> ClientFailure? {
    guard state.isUnfinished, !job.options.acceptsLoss else { return nil }
    if state == .running, job.mode == .following { return nil }
    let remedy = state == .running ? job.observer.advice(.waitForOtherPull) : "repeat that push"
    let place = PathText.display(job.destination.name)
    return ClientFailure(
      .refused,
      "\(PushState.warning(about: keyspace)), and \(place) stays as it is; \(remedy), or --accept-loss copies what is there"
    ).caused(by: .unfinishedPush)
  }

  // MARK: Following

  func retry() { update { $0.retry() } }

  func hasLostHold() -> Bool { false }

  func follow(_ following: Following, _ rounds: @escaping @Sendable () async throws -> Void) async throws {
    try await rounds()
  }

  /// The rounds undo edits, so the report only needs to know whether the destination is gone.
  func idle(isIncomplete: Bool) async throws {
    guard job.reporter != nil, machine.current != nil, case .path(let path) = job.destination else {
      return try await waitForCancellation()
    }
    while true {
      try await Task.sleep(for: Self.auditInterval)
      let exists = await FileThreads.run { PathText.exists(path) }
      update { $0.noteDestination(exists: exists) }
    }
  }
}
