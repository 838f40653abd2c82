import StreamDiffCore
import Synchronization

/// The waits of a release, with their progress.
struct ReleaseWatcher: Sendable {
  /// The machines that a wait for a rollout lists. The server sends those with a failing check first in each state.
  private static let listedMachines: Int = 20

  let channels: ServerChannels
  let options: ReleaseOptions
  let observer: any TransferObserver

  /// - Returns: `nil` if the server does not give them. A release goes on without them.
  func reports(listsAll: Bool) async throws -> RolloutStatus? {
    do { return try await channels.reports(listsAll: listsAll) } catch {
      try Task.checkCancellation()
      let failure = ClientFailure(error)
      if failure.missingKeyspace == nil {
        observer.warn("going on without the machines' reports: \(failure.detail)")
      }
      return nil
    }
  }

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
      var notices = CheckNotices(observer: observer)
      return try await channels.rollout.wait(
        for: stage.version, goal, channel: stage.channel.description, rules: rules,
        until: .now + options.timeout
      ) { state in
        let next = ProgressReading(
          .waitingForMachines, done: UInt64(state.gate.running), of: UInt64(state.gate.required))
        reading.withLock { $0 = next }
        notices.show(for: state.gate.pending)
      }
    }
  }

  /// Bakes a version that the canaries got without a rollout, as the first one of their channel.
  func bake(for time: Duration) async throws {
    var reading = ProgressReading(.waitingForMachines)
    reading.label = "baking for \(TimeSpan(time))"
    try await observer.show(.waiting { [reading] in reading }) { try await Task.sleep(for: time) }
  }

  /// Waits for the machines of a channel that are all silent, at most for the timeout.
  func awaitFleet(of channel: VersionTag) async throws {
    observer.warn(
      "all machines on \(channel) are silent: waiting up to \(TimeSpan(options.timeout)) for them")
    var query = RolloutQuery()
    query.channel = channel.description
    query.listsAll = true
    let start = ContinuousClock.now
    try await observer.show(.waiting { ProgressReading(.waitingForMachines) }) {
      var wait = FleetWait()
      while .now < start + options.timeout {
        let fleet = ChannelFleet(of: channel, in: try await confirmedStatus(query))
        if wait.isOver(with: fleet, now: start.duration(to: .now)) { return }
        try await Task.sleep(for: RolloutPace.longestHold)
      }
    }
  }

  /// Waits while a return is halted, at most for the timeout.
  func awaitResumption(of rollout: BatchRollout) async throws {
    observer.warn(
      "the rollback from \(rollout.content.name) has halted: waiting up to \(TimeSpan(options.timeout)) for it to resume"
    )
    observer.warn("for the other ways out, \(observer.advice(.showChannel(rollout.channel)))")
    var query = RolloutQuery()
    query.channel = rollout.channel.description
    query.limit = 0
    let end = ContinuousClock.now + options.timeout
    try await observer.show(.waiting { ProgressReading(.waitingForMachines) }) {
      while .now < end {
        guard try await confirmedStatus(query).batches.first?.rollout.phaseStart == rollout.phaseStart else {
          return
        }
        try await Task.sleep(for: RolloutPace.longestHold)
      }
    }
  }

  /// Waits while a rollout is in progress. The group limits that time, so only an outage can time out here.
  /// - Returns: its last known state.
  func end(of rollout: BatchRollout) async throws -> BatchRollout {
    let latest = Mutex(BatchProgress(rollout))
    var query = RolloutQuery()
    query.channel = rollout.channel.description
    query.limit = Self.listedMachines
    query.holdTime = RolloutPace.longestHold
    try await observer.show(.waiting { ProgressReading(latest.withLock { $0 }) }) {
      var previous: BatchRollout?
      var notices = CheckNotices(observer: observer)
      while true {
        let start = ContinuousClock.now
        let status = try await confirmedStatus(query)
        guard let progress = status.batches.first(where: { $0.rollout.id == rollout.id }) else { return }
        latest.withLock { $0 = progress }
        guard progress.rollout.isInProgress else { return }
        notices.show(for: status.machines)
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

/// Names the machines whose health check fails while a release waits for them.
private struct CheckNotices {
  private static let interval: Duration = .seconds(60)
  /// Limits the lines of one interval.
  private static let maximumMachines: Int = 5

  let observer: any TransferObserver
  /// When each machine was named, for those of the last interval.
  private var shown: [String: ContinuousClock.Instant] = [:]

  init(observer: any TransferObserver) { self.observer = observer }

  mutating func show(for machines: [RolloutStatus.Machine]) {
    shown = shown.filter { .now < $0.value + Self.interval }
    for held in machines.map(\.held) where shown.count < Self.maximumMachines {
      guard let check = held.failingCheck, shown[held.report.label] == nil else { continue }
      shown[held.report.label] = .now
      let version = held.report.running.map { " on \($0.name)" } ?? ""
      observer.warn(printable("\(held.report.label)\(version): \(check.text)".utf8))
    }
  }
}

extension ProgressReading {
  fileprivate init(_ progress: BatchProgress) {
    self.init(.waitingForMachines, done: UInt64(progress.counts[.done] ?? 0), of: UInt64(progress.machines))
    label = progress.activity
  }
}
