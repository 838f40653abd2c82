import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport

/// Advances the rollouts in batches while this replica leads: it surveys the reports, and proposes what a `BatchPlanner` decides.
final class BatchCoordinator: Sendable {
  private struct Work {
    /// The keyspaces that may have a running rollout which no task has seen.
    var due: Set<KeyspaceName> = []
    var running: Set<KeyspaceName> = []
  }

  private static let leaderInterval: Duration = .seconds(1)
  /// Finds a rollout whose request was cancelled before its entry was applied.
  private static let scanInterval: Duration = .seconds(30)

  private let survey: RolloutSurvey
  private let pool: ReadPool
  private let logger: Logger
  private let work: AsyncCondition<Work> = AsyncCondition(Work())
  private var replica: Replica { survey.replica }

  init(survey: RolloutSurvey, pool: ReadPool, logger: Logger) {
    self.survey = survey
    self.pool = pool
    self.logger = logger
  }

  /// Notes that a request may have changed a rollout of the keyspace.
  @Sendable func wake(for keyspace: KeyspaceName) {
    work.update { _ = $0.due.insert(keyspace) }
    survey.store.revisions.advance(in: keyspace)
  }

  /// Runs until the task is cancelled.
  func run() async throws {
    try await withThrowingDiscardingTaskGroup { group in
      group.addTask { try await self.scanAfterElections() }
      while true {
        let keyspace = try await work.waitUnlessCancelled { work -> KeyspaceName? in
          guard let next = work.due.subtracting(work.running).first else { return nil }
          work.due.remove(next)
          work.running.insert(next)
          return next
        }
        group.addTask {
          try await self.advanceRollouts(of: keyspace)
          self.work.update { _ = $0.running.remove(keyspace) }
        }
      }
    }
  }

  /// `nil` unless this replica leads.
  private var term: Term? { replica.refusalToLead == nil ? replica.raft.term : nil }

  private func scanAfterElections() async throws {
    var scanned: (term: Term, time: ContinuousClock.Instant)?
    while true {
      try await Task.sleep(for: Self.leaderInterval)
      guard let term else { continue }
      if let scanned, scanned.term == term, .now < scanned.time + Self.scanInterval { continue }
      guard (try? await replica.waitUntilCurrent()) != nil else { continue }
      scanned = (term, .now)
      for keyspace in replica.store.versionedNames where await hasRunningRollout(keyspace) {
        wake(for: keyspace)
      }
    }
  }

  private func hasRunningRollout(_ keyspace: KeyspaceName) async -> Bool {
    do {
      return try await pool.run { [replica] in
        try replica.view().rollouts(of: keyspace).contains(where: \.isRunning)
      }
    } catch {
      logger.warning("cannot read the rollouts of keyspace \(keyspace): \(replica.noting(error))")
      return false
    }
  }

  /// - Throws: only if the task is cancelled.
  private func advanceRollouts(of keyspace: KeyspaceName) async throws {
    guard let firstTerm = term else { return }
    var planners: [LogIndex: BatchPlanner] = [:]
    var query = RolloutQuery()
    query.listsAll = true
    var hasWarned = false
    while term == firstTerm, await hasRunningRollout(keyspace) {
      let start = survey.store.now
      let bakes = planners.values.compactMap(\.bakeEnd).filter { $0 > start }
      query.holdTime = bakes.min().map { $0 - start } ?? RolloutPace.longestHold
      do {
        let status = try await survey.status(of: keyspace, query)
        query.afterRevision = status.revision
        let surveyTime = survey.store.now - start - status.heldTime
        try await step(&planners, of: keyspace, by: status)
        hasWarned = false
        try await Task.sleep(for: RolloutPace.leaderPause(afterSurveyOf: surveyTime))
      } catch {
        try await Task.sleep(for: Self.leaderInterval)
        if term == firstTerm, !exchange(&hasWarned, with: true) {
          logger.warning("the rollouts of keyspace \(keyspace) have to wait: \(error)")
        }
      }
    }
  }

  private func step(
    _ planners: inout [LogIndex: BatchPlanner], of keyspace: KeyspaceName, by status: RolloutStatus
  )
    async throws
  {
    let now = survey.store.now
    let rollouts = status.batches.map(\.rollout).filter(\.isRunning)
    planners = planners.filter { id, _ in rollouts.contains { $0.id == id } }
    for rollout in rollouts {
      let step = planners[rollout.id, default: BatchPlanner(for: rollout, now: now)].step(
        rollout, by: status, now: now)
      guard let step else { continue }
      let change = BatchChange(
        .step(rollout.channel, revision: rollout.revision, step, time: UnixTime.milliseconds))
      try await replica.changeVersions(of: keyspace, .batches(change))
      survey.store.revisions.advance(in: keyspace)
    }
  }
}
