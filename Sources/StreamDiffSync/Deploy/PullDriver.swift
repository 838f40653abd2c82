import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Runs a pull from any source, once or continuously. `DeploymentMachine` decides the steps of each round, and
/// `FollowPolicy` what follows it. Each round compares Merkle trees, so no position in the source's log has to be stored.
package final class PullDriver: Sendable {
  /// A round waits for this long a pause in the changes, so that it copies them together.
  private static let quietTime: Duration = .milliseconds(50)
  private static let longestDelay: Duration = .milliseconds(500)
  /// How often a follower looks for the disk space that it lacks, and how soon after a failure for the work of another pull.
  private static let siteInterval: Duration = .seconds(1)

  let source: any VersionSource
  let destination: TransferLocation
  let observer: any TransferObserver
  /// `nil` for a pull that writes in place.
  let site: DeploymentSite?
  let beforeRound: @Sendable () async throws -> Void
  private let options: PullOptions
  let reporter: PullReporter?
  private let channel: ChannelMemory?
  private let state: AsyncCondition<DeploymentMachine>
  let start: ContinuousClock.Instant = .now

  /// - Parameter beforeRound: its error fails the round.
  package init(
    _ source: any VersionSource, to destination: TransferLocation, _ options: PullOptions,
    _ observer: any TransferObserver,
    reporter: PullReporter? = nil, beforeRound: @escaping @Sendable () async throws -> Void = {}
  ) {
    (self.source, self.destination, self.observer) = (source, destination, observer)
    (self.reporter, self.beforeRound) = (reporter, beforeRound)
    var options = options
    options.inputs += source.inputs
    options.follows = source.following != nil
    options.claim = source.following == nil && options.lockWait > .zero ? DestinationClaim() : nil
    self.options = options
    channel = ChannelMemory(of: destination, pulling: source.tag, options)
    site =
      if case .path(let path) = destination, options.deployment != nil {
        DeploymentSite(at: path, under: options.claim)
      } else {
        nil
      }
    var settings = DeploymentMachine.Settings()
    (settings.isAtomic, settings.follows) = (site != nil && !options.isDryRun, source.following != nil)
    if settings.isAtomic, let site, let deploying = options.deployment {
      (settings.hasTag, settings.hasCheck, settings.hasExec) = (
        source.tag != nil, deploying.check != nil, deploying.activate != nil || deploying.health != nil
      )
      settings.isUnattended = settings.follows ? deploying.isUnattended : deploying.keepsHolds
      settings.rollsBack = deploying.rollsBackOnFailure && settings.hasExec
      settings.hasHealth = deploying.health != nil
      if let health = deploying.health { settings.startTimeout = health.startTimeout }
      if source.following?.takesTurns == true, settings.hasTag { settings.turnName = reporter?.turnName }
      settings.setsAside = deploying.setsAside
      settings.fallsBack = deploying.fallsBack && settings.follows && settings.rollsBack
      settings.lossAdvice = observer.advice(.acceptLoss)
      settings.deletionAdvice = observer.advice(.acceptDeletions)
      settings.link = PathText.display(Deployment.currentPath(in: site.path))
      settings.spread(over: deploying.spread, as: deploying.name ?? PullReporter.defaultName(for: site.path))
    }
    state = AsyncCondition(DeploymentMachine(settings))
  }

  var machine: DeploymentMachine { state.withLock { $0 } }
  var now: Duration { start.duration(to: .now) }

  func update(_ change: (inout DeploymentMachine) -> Void) {
    state.update { machine in
      change(&machine)
      reporter?.note(machine, clockStart: start)
    }
  }

  /// Waits until `result` has a value for the machine.
  func wait<Value: Sendable>(for result: @escaping @Sendable (DeploymentMachine) -> Value?) async throws
    -> Value
  {
    try await state.waitUnlessCancelled { result($0) }
  }

  // MARK: One round

  package func pull() async throws(ClientFailure) -> PullResult {
    await channel?.check(warn: observer.warn)
    do {
      return try await observer.timing {
        guard let claim = options.claim else { return try await pullOnce() }
        return try await pull(waitingFor: claim)
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  private func pullOnce() async throws -> PullResult {
    guard let result = try result(of: await runRound(options)) else {
      preconditionFailure("a single pull has no target")
    }
    return result
  }

  /// Repeats the round under the lock, so that it reads the source and DEST as the previous holder has left them.
  private func pull(waitingFor claim: DestinationClaim) async throws -> PullResult {
    var waiter = LockWaiter(for: claim, on: destination, limit: options.lockWait, observer)
    while true {
      do {
        defer { claim.release() }
        return try await pullOnce()
      } catch  where claim.isPending || ClientFailure(error).cause == .destinationLocked {
        update { $0 = DeploymentMachine($0.settings) }
      }
      try await waiter.wait()
    }
  }

  /// Steps the machine until a round ends with anything but a withdrawal.
  /// - Parameter isOffline: stops before the first question to the source.
  private func runRound(_ options: PullOptions, isOffline: Bool = false) async throws -> PullRound {
    while true {
      var round = try await PullRound(self, options)
      let found = machine.settings.isAtomic ? await site?.inspect() : nil
      noteChannel()
      update { $0.begin(at: found, now: now) }
      var interruption: (any Error)?
      await source.beginRound(in: PullSpace(of: destination, options))
      do { try await step(&round, isOffline: isOffline) } catch { interruption = error }
      await site?.saveCache()
      await round.reader?.close()
      await source.endRound(keepingDownloads: interruption != nil || needsDownloads(after: round))
      if interruption == nil, !options.isDryRun, (try? result(of: round)) != nil { await channel?.save() }
      if let id = reporter?.machineID { await site?.save(machineID: id, warn: observer.warn) }
      await site?.unlock()
      if let interruption, !(interruption is DeploymentSite.Changed) { throw interruption }
      if interruption == nil, machine.action != .finish(.withdrawn) { return round }
    }
  }

  /// Whether the next round may continue the downloads of this one. A full disk needs their space.
  private func needsDownloads(after round: PullRound) -> Bool {
    guard let error = round.error else { return round.pulled == nil }
    return ClientFailure(error).cause != .diskFull
  }

  private func step(_ round: inout PullRound, isOffline: Bool) async throws {
    while true {
      let machine = machine
      if machine.settings.isAtomic { try await site?.save(machine.site.record, warn: observer.warn) }
      if case .finish = machine.action { return }
      if isOffline, machine.action == .resolve { return }
      let event = try await perform(machine.action, in: &round)
      noteChannel()
      update { $0.step(event, now: now) }
    }
  }

  /// Records a stop at once, because the process may have to end before its command does.
  private func perform(_ action: DeploymentMachine.Action, in round: inout PullRound) async throws
    -> PullRound.Event
  {
    guard action == .check || action == .exec else { return try await round.perform(action) }
    let recording = Mutex<Task<Void, Never>?>(nil)
    let result: Result<PullRound.Event, any Error> = await withTaskCancellationHandler {
      do { return .success(try await round.perform(action)) } catch { return .failure(error) }
    } onCancel: {
      recording.withLock { $0 = Task { await self.recordStop() } }
    }
    await recording.withLock { $0 }?.value
    return try result.get()
  }

  private func recordStop() async {
    update { $0.stop() }
    try? await site?.save(machine.site.record, warn: observer.warn)
  }

  /// - Returns: `nil` if the round had no target.
  private func result(of round: PullRound) throws -> PullResult? {
    switch (machine.action, round.error) {
    case (.finish(.failed), let error?): throw error
    case (.finish(.refused(let cause, let message)), _):
      throw ClientFailure(.failed, message).caused(by: cause)
    default: round.result
    }
  }

  // MARK: Following

  /// Runs until the task is cancelled, or a failure ends the follower.
  /// - Parameter onRound: takes the result of each round, unless it has only undone local edits.
  package func follow(onRound: @escaping @Sendable (PullResult) -> Void) async throws(ClientFailure) {
    guard let following = source.following else { preconditionFailure("the source is that of a single pull") }
    await channel?.check(warn: observer.warn)
    do {
      // Wrong usage ends even an unattended follower, and an interrupted rollback does not wait for the source.
      _ = (try options.exclusions(), try await PullRound(self, options))
      _ = try? await runRound(options, isOffline: true)
      try await withThrowingTaskGroup(of: Void.self) { group in
        defer { group.cancelAll() }
        group.addTask { try await self.source.watch(following) }
        group.addTask { try await self.runRounds(following, onRound) }
        if let reporter { group.addTask { try await self.takeRetries(from: reporter, following) } }
        if machine.settings.turnName != nil {
          group.addTask { try await self.followChannel(following) }
          group.addTask { try await self.watchHealth(by: self.options.deployment?.health, following) }
        }
        try await group.next()
      }
    } catch {
      await site?.removeSpare()
      throw ClientFailure(error)
    }
  }

  private func takeRetries(from reporter: PullReporter, _ following: Following) async throws {
    while true {
      try await reporter.waitForRetry()
      observer.warn("trying again, as `rollout retry` has asked")
      update { $0.retry() }
      following.requestRound()
    }
  }

  private func runRounds(_ following: Following, _ onRound: (PullResult) -> Void) async throws {
    let loop = FollowLoop(source.follower, warn: observer.warn)
    loop.policy.isUnattended = machine.settings.isUnattended
    let edits = WatchedDestination(warn: observer.warn)
    var options = options
    (options.cache.watched, options.deadlineWarning) = (edits.tree, FirstWarning())
    // The reasons that the latest round has seen, and those of the round before it.
    var (seen, pulled) = (0, 0)
    var (isIncomplete, isUnfinished, isEdited) = (false, false, false)
    var lastRoot: Digest?
    var pushes: PushWaiter?
    var audit: DestinationAudit?
    if reporter != nil || machine.settings.isAtomic, case .path(let path) = destination {
      audit = DestinationAudit(of: path, deploying: try await PullRound(self, options).localPaths)
    }
    try await loop.run(waitingFirst: true) {
      seen = try await settledChanges(of: following, after: pulled)
      // The pull that has released a hold has accepted the deletions so far.
      if machine.site.record.hold != nil, await site?.inspect().record.hold == nil {
        options.deletionTally = nil
      }
      options.deletionTally =
        options.deletionTally ?? DeletionTally(stops: options.stopsOnMassDeletion, warn: observer.warn)
      await edits.roundBegins()
      let round = try await observer.timing { [options] in try await runRound(options) }
      (seen, pushes) = (max(seen, round.changes), round.reader?.pushes)
      if machine.needsAnotherRound { following.requestRound() }
      let isOnlyEdited = isEdited && seen == pulled
      do {
        guard let result = try result(of: round) else {
          return machine.action == .finish(.noTarget(isComplete: true)) ? .complete : .incomplete
        }
        let isSame = exchange(&lastRoot, with: result.summary.root) == result.summary.root
        // A round that has pulled a change before its event is followed by another, which has a result.
        let isRepair =
          isOnlyEdited && (isSame || result.summary.entriesChanged == 0) && result.isComplete && !isIncomplete
          && result.hasUnfinishedPush == isUnfinished
        isUnfinished = result.hasUnfinishedPush
        edits.roundEnded(result, options, isRepair: isRepair)
        if !isRepair { onRound(result) }
        return result.hasSkippedFiles || result.deployed?.activationFailure != nil ? .incomplete : .complete
      } catch {
        let failure = ClientFailure(error)
        if failure.cause == .unfinishedPush { isUnfinished = true }
        if failure.reason == .historyLost { throw failure }
        if round.movedTarget != nil {
          observer.warn(failure.detail)
          return .complete
        }
        guard isOnlyEdited, loop.ends(at: failure) else { throw failure }
        try await beforeRound()
        edits.report(failedRepair: failure)
        return isIncomplete ? .incomplete : .complete
      }
    } waitForChange: { limit in
      (pulled, isIncomplete) = (seen, limit != nil)
      isEdited = try await waitForReason(
        following, after: pulled, atMost: limit, edits, audit, orEndOf: isUnfinished ? pushes : nil)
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

  /// Returns when another pull has changed DEST, or a full disk has gained space. No event reports the latter.
  private func waitForChange(of site: DeploymentSite) async throws {
    while true {
      try await Task.sleep(for: Self.siteInterval)
      guard case .finish(.refused(.diskFull, _)) = machine.action else {
        return try await site.waitForChange()
      }
      let free = await site.freeBytes()
      if await site.hasChanged() || machine.hasGainedSpace(freeBytes: free, now: now) { return }
    }
  }

  /// - Returns: whether the reason is an edit of the destination.
  private func waitForReason(
    _ following: Following, after count: Int, atMost limit: Duration?, _ edits: WatchedDestination,
    _ audit: DestinationAudit?,
    orEndOf pushes: PushWaiter?
  ) async throws -> Bool {
    try await withThrowingTaskGroup(of: Bool.self) { group in
      defer { group.cancelAll() }
      group.addTask { try await following.news.waitUnlessCancelled { $0.changes > count ? false : nil } }
      if site == nil {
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
      if let site, limit != nil || machine.site.record.rejection != nil || source.avoidsServer {
        group.addTask {
          try await self.waitForChange(of: site)
          return false
        }
      }
      if let site, machine.settings.hasHealth {
        group.addTask {
          try await self.saveHealth(in: site)
          return false
        }
      }
      if let audit, let current = machine.site.current {
        group.addTask {
          try await audit.run(expecting: current) { found in
            let before = self.machine.audited.drift
            self.update { $0.note(found) }
            if self.site != nil, let drift = self.machine.audited.drift, drift != before {
              self.observer.warn(drift.message)
            }
          }
          return false
        }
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
