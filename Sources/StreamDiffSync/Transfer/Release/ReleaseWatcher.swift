import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// The waits of a release, with their progress.
struct ReleaseWatcher: Sendable {
  let channels: ServerChannels
  let options: ReleaseOptions
  let observer: any TransferObserver

  /// Waits until the machines run the stage's version. After a halt it only lists them.
  func machines(of stage: ReleaseMachine.Stage, _ goal: RolloutGate.Goal) async throws
    -> KeyspaceRollout.Outcome
  {
    var rules = RolloutGate.Rules()
    rules.isHalted = stage.isHalted
    if goal != .canaries {
      rules.minimum = options.expectedMachines
      rules.tolerated = (stage.rollout?.policy ?? options.batches)?.maximumFailures ?? 0
    }
    let reading = Mutex(ProgressReading(.waitingForMachines))
    return try await observer.show(.waiting { reading.withLock { $0 } }) {
      try await channels.rollout.wait(
        for: stage.version, goal, channel: stage.channel.description, rules: rules,
        until: .now + options.timeout
      ) { state in
        let next = ProgressReading(
          .waitingForMachines, done: UInt64(state.gate.running), of: UInt64(state.gate.required))
        reading.withLock { $0 = next }
      }
    }
  }

  /// Bakes a version that the canaries got without a rollout, as the first one of their channel.
  func bake(for time: Duration) async throws {
    var reading = ProgressReading(.waitingForMachines)
    reading.label = "baking for \(TimeSpan(time))"
    try await observer.show(.waiting { [reading] in reading }) { try await Task.sleep(for: time) }
  }

  /// Waits while a rollout is running. The group limits that time, so only an outage can time out here.
  /// - Returns: its last known state.
  func end(of rollout: BatchRollout) async throws -> BatchRollout {
    let latest = Mutex(BatchProgress(rollout))
    var query = RolloutQuery()
    query.channel = rollout.channel.description
    query.limit = 0
    query.holdTime = RolloutPace.longestHold
    try await observer.show(.waiting { ProgressReading(latest.withLock { $0 }) }) {
      var previous: BatchRollout?
      while true {
        let start = ContinuousClock.now
        let status = try await confirmedStatus(query)
        guard let progress = status.batches.first(where: { $0.rollout.id == rollout.id }) else { return }
        latest.withLock { $0 = progress }
        guard progress.rollout.isRunning else { return }
        logNewBatch(of: progress, after: previous)
        previous = progress.rollout
        query.afterRevision = status.revision
        try await Task.sleep(for: RolloutPace.pause(after: status, callTime: start.duration(to: .now)))
      }
    }
    return latest.withLock(\.rollout)
  }

  private func logNewBatch(of progress: BatchProgress, after previous: BatchRollout?) {
    let rollout = progress.rollout
    if let previous, previous.phase == rollout.phase, previous.cursor.batch == rollout.cursor.batch { return }
    guard rollout.cursor.batch > 0, let activity = progress.activity else { return }
    observer.logProgress("rollout of \(rollout.content.name) on \(rollout.channel): \(activity)")
  }

  private func confirmedStatus(_ query: RolloutQuery) async throws -> RolloutStatus {
    let end = ContinuousClock.now + options.timeout
    while true {
      var failure = ClientFailure(.unreachable, "the group has no quorum")
      do {
        let status = try await channels.rollout.status(query)
        if !status.hasStaleVersions { return status }
      } catch {
        guard error.isResumable, !Task.isCancelled else { throw error }
        failure = error
      }
      guard .now < end else { throw failure }
      try await Task.sleep(for: RolloutPace.pauses.lowerBound)
    }
  }
}

extension ProgressReading {
  fileprivate init(_ progress: BatchProgress) {
    self.init(.waitingForMachines, done: UInt64(progress.counts[.done] ?? 0), of: UInt64(progress.machines))
    label = progress.activity
  }
}
