import StreamDiffCore

/// Runs a pull from any source, once or continuously. A `CopyDriver` or the driver of a `PullLayout` runs each round, and
/// `FollowPolicy` decides what follows it. Each round compares Merkle trees, so no position in the source's log has to be stored.
package struct PullDriver: Sendable {
  /// A round waits for this long a pause in the changes, so that it copies them together.
  private static let quietTime: Duration = .milliseconds(50)
  private static let longestDelay: Duration = .milliseconds(500)

  private var job: PullJob

  /// - Parameter beforeRound: its error fails the round.
  package init(
    _ source: any VersionSource, to destination: TransferLocation, _ options: PullOptions,
    _ observer: any TransferObserver,
    reporter: PullReporter? = nil, beforeRound: @escaping @Sendable () async throws -> Void = {}
  ) {
    var options = options
    options.inputs += source.inputs
    let waitsForLock: Bool = source.following == nil && options.lockWait > .zero
    job = PullJob(
      source: source, destination: destination, options: options, observer: observer, reporter: reporter,
      beforeRound: beforeRound, claim: waitsForLock ? DestinationClaim() : nil)
  }

  private var source: any VersionSource { job.source }
  private var observer: any TransferObserver { job.observer }
  private var channel: ChannelMemory? { ChannelMemory(of: job.destination, from: source, job.options) }

  private func makeRounds(_ channel: ChannelMemory?) async -> any RoundDriver {
    guard let layout = job.options.layout else { return await CopyDriver(job, channel) }
    return layout.rounds(for: job, channel)
  }

  /// The same pull from another source.
  private func moved(to source: any VersionSource) -> PullDriver {
    var driver = self
    driver.job.source = source
    job.reporter?.follow(source.tag)
    return driver
  }

  // MARK: One round

  package func pull() async throws(ClientFailure) -> PullResult {
    do {
      if let stable = source.stableSource {
        var readsStable = try await source.hasStable()
        if !readsStable { readsStable = await channel?.followsStable() == true }
        if readsStable { return try await moved(to: stable).pull() }
      }
      let channel = channel
      await channel?.check(warn: observer.warn)
      return try await observer.timing {
        guard let claim = job.claim else { return try await pullOnce(channel) }
        return try await pull(waitingFor: claim, channel)
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  private func pullOnce(_ channel: ChannelMemory?) async throws -> PullResult {
    guard let result = try await makeRounds(channel).runRound(PullRun(of: job)).result.get() else {
      preconditionFailure("a single pull has no target")
    }
    return result
  }

  /// Repeats the round under the lock, so that it reads the source and DEST as the previous holder has left them.
  private func pull(waitingFor claim: DestinationClaim, _ channel: ChannelMemory?) async throws -> PullResult
  {
    // A layout notices by itself if another pull has come before its lock, so a free DEST costs no second round.
    if job.options.layout != nil, !job.options.isDryRun {
      var direct: PullDriver = self
      direct.job.claim = nil
      do { return try await direct.pullOnce(channel) } catch
        where ClientFailure(error).cause == .destinationLocked
      {}
    }
    var waiter = LockWaiter(for: claim, on: job.destination, limit: job.options.lockWait, observer)
    while true {
      do {
        defer { claim.release() }
        return try await pullOnce(channel)
      } catch  where claim.isPending || ClientFailure(error).cause == .destinationLocked {
        try await waiter.wait()
      }
    }
  }

  // MARK: Following

  /// Runs until the task is cancelled, or a failure ends the follower. One that names no version changes to the channel
  /// `stable` as soon as the source has it, and stays there.
  /// - Parameter onRound: takes the result of each round, unless it has only undone local edits.
  package func follow(onRound: @escaping @Sendable (PullResult) -> Void) async throws(ClientFailure) {
    do {
      guard let stable = source.stableSource else { return try await followSource(onRound) }
      if await channel?.followsStable() != true {
        try await race(
          { try await followSource(onRound) }, { try await source.waitForStable() })
      }
      try Task.checkCancellation()
      try await moved(to: stable).followSource(onRound)
    } catch {
      throw ClientFailure(error)
    }
  }

  private func followSource(_ onRound: @escaping @Sendable (PullResult) -> Void) async throws {
    guard let following = source.following else { preconditionFailure("the source is that of a single pull") }
    let channel = channel
    await channel?.check(warn: observer.warn)
    _ = try job.options.exclusions()
    let rounds = await makeRounds(channel)
    try await rounds.follow(following) {
      try await race(
        { try await source.watch(following) },
        { try await runRounds(rounds, following, onRound) },
        { try await passRetries(to: rounds, following) })
    }
  }

  private func passRetries(to rounds: any RoundDriver, _ following: Following) async throws {
    guard let reporter = job.reporter else { return try await waitForCancellation() }
    while true {
      try await reporter.waitForRetry()
      observer.warn("trying again, as `rollout retry` has asked")
      rounds.retry()
      following.requestRound()
    }
  }

  private func runRounds(_ rounds: any RoundDriver, _ following: Following, _ onRound: (PullResult) -> Void)
    async throws
  {
    let loop = FollowLoop(source.follower, warn: observer.warn)
    loop.policy.isUnattended = following.isUnattended && !job.options.isDryRun
    let edits: WatchedDestination? = job.options.layout == nil ? WatchedDestination(warn: observer.warn) : nil
    var run = PullRun(of: job)
    run.watched = edits?.tree
    // The reasons that the latest round has seen, and those of the round before it.
    var (seen, pulled) = (0, 0)
    var (isIncomplete, isUnfinished, isEdited) = (false, false, false)
    var lastRoot: Digest?
    var pushes: PushWaiter?
    try await loop.run(waitingFirst: true) {
      seen = try await settledChanges(of: following, after: pulled)
      if await rounds.hasLostHold() { run.deletionTally = nil }
      run.deletionTally =
        run.deletionTally ?? DeletionTally(stops: job.options.stopsOnMassDeletion, warn: observer.warn)
      await edits?.roundBegins()
      let round = try await observer.timing { [run] in try await rounds.runRound(run) }
      (seen, pushes) = (max(seen, round.source.changes), round.source.reader?.pushes)
      if round.needsAnotherRound { following.requestRound() }
      let isOnlyEdited = isEdited && seen == pulled
      do {
        guard let result = try round.result.get() else { return round.isComplete ? .complete : .incomplete }
        let isSame = exchange(&lastRoot, with: result.summary.root) == result.summary.root
        // A round that has pulled a change before its event is followed by another, which has a result.
        let isRepair =
          isOnlyEdited && (isSame || result.summary.entriesChanged == 0) && result.isComplete && !isIncomplete
          && result.hasUnfinishedPush == isUnfinished
        isUnfinished = result.hasUnfinishedPush
        edits?.roundEnded(result, job.options, isRepair: isRepair)
        if !isRepair { onRound(result) }
        return result.hasSkippedFiles || !round.isComplete ? .incomplete : .complete
      } catch {
        let failure = ClientFailure(error)
        if failure.cause == .unfinishedPush { isUnfinished = true }
        if failure.reason == .historyLost { throw failure }
        if round.source.movedTarget != nil {
          observer.warn(failure.detail)
          return .complete
        }
        guard isOnlyEdited, loop.ends(at: failure) else { throw failure }
        try await job.beforeRound()
        edits?.report(failedRepair: failure)
        return isIncomplete ? .incomplete : .complete
      }
    } waitForChange: { limit in
      (pulled, isIncomplete) = (seen, limit != nil)
      isEdited = try await waitForReason(
        following, after: pulled, atMost: limit, edits, rounds, orEndOf: isUnfinished ? pushes : nil)
    }
  }

  private func settledChanges(of following: Following, after pulled: Int) async throws -> Int {
    var seen = following.news.withLock(\.changes)
    let deadline = ContinuousClock.now + Self.longestDelay
    // A tag names a whole version.
    while seen > pulled, source.tag == nil {
      try await Task.sleep(for: Self.quietTime)
      let latest = following.news.withLock(\.changes)
      guard latest > seen, .now < deadline else { break }
      seen = latest
    }
    return seen
  }

  /// - Returns: whether the reason is an edit of the destination.
  private func waitForReason(
    _ following: Following, after count: Int, atMost limit: Duration?, _ edits: WatchedDestination?,
    _ rounds: any RoundDriver,
    orEndOf pushes: PushWaiter?
  ) async throws -> Bool {
    try await withThrowingTaskGroup(of: Bool.self) { group in
      defer { group.cancelAll() }
      group.addTask { try await following.news.waitUnlessCancelled { $0.changes > count ? false : nil } }
      if let edits {
        group.addTask {
          try await edits.waitForEdit()
          return true
        }
      }
      if let limit {
        group.addTask {
          try await Task.sleep(for: limit)
          return false
        }
      }
      group.addTask {
        try await rounds.idle(isIncomplete: limit != nil)
        return false
      }
      if let pushes {
        group.addTask {
          try await pushes.waitUntilFinished()
          following.requestRound()
          return false
        }
      }
      return try await group.next() ?? false
    }
  }
}
