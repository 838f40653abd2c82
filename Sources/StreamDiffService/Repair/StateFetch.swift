import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// Repairs a replica: runs attempts as `RepairProgress` directs until one has the group's state on disk.
///
/// If either side crashes, the next attempt compares the trees again and resumes.
final class StateFetch: Sendable {
  private struct State {
    var progress: RepairProgress
    var attempt: CopyAttempt?
    /// Entries written by the attempts before the current one.
    var earlierWork: UInt64 = 0

    var work: UInt64 { earlierWork + (attempt.map { $0.salvaged.value + $0.meter.operations.value } ?? 0) }
  }

  private let replica: Replica
  private let network: PeerNetwork
  private let pool: ReadPool
  private let dialer: Dialer
  private let counters: ServiceCounters
  private let logger: Logger
  private let state: Mutex<State>

  init(
    replica: Replica, network: PeerNetwork, pool: ReadPool, dialer: Dialer, counters: ServiceCounters,
    logger: Logger
  ) {
    self.replica = replica
    self.network = network
    self.pool = pool
    self.dialer = dialer
    self.counters = counters
    self.logger = logger
    state = Mutex(
      State(progress: RepairProgress(isDamaged: replica.state.condition != .leftBehind, now: replica.now)))
  }

  /// - Returns: the record with which the log adopts the new state; `nil` if the present one should serve again,
  ///   because it has only lost some bytes and no member is whole.
  func run() async throws(CancellationError) -> StateRecord? {
    // Unstructured, so that it does not run on the repair's threads: a hung disk blocks those.
    let watchdog = Task { try await watch() }
    defer { watchdog.cancel() }
    var logged: String?
    while true {
      do {
        defer { endAttempt() }
        return try await fetch()
      } catch {
        if Task.isCancelled { throw CancellationError() }
        let reason = ClientFailure(error).detail
        if logged != reason { logger.notice("no copy of the group's state yet: \(reason)") }
        logged = reason
        let isFutile = state.withLock { state in
          state.progress.failed(
            Self.classify(error), reason: reason, others: replica.otherCopies, now: replica.now)
          return state.progress.isFutile
        }
        if isFutile, replica.canBeHealed { return nil }
      }
      do { try await Task.sleep(for: state.withLock { $0.progress.retryDelay }) } catch {
        throw CancellationError()
      }
    }
  }

  private static func classify(_ error: any Error) -> RepairProgress.Failure {
    if (error as? StorageError)?.code == .damaged { return .damagedFile }
    return ClientFailure(error).kind == .verification ? .wrongRoot : .other
  }

  private func endAttempt() {
    replica.keepLog(behind: nil)
    state.withLock { state in
      state.earlierWork = state.work
      state.attempt = nil
      state.progress.worked(total: state.earlierWork, now: replica.now)
    }
  }

  /// Raises and clears the replica's repair alarm.
  private func watch() async throws {
    while true {
      try await Task.sleep(for: .seconds(1))
      let alarm = state.withLock { state in
        state.progress.worked(total: state.work, now: replica.now)
        return state.progress.alarm(now: replica.now)
      }
      let previous = replica.repairAlarm.withLock { exchange(&$0, with: alarm) }
      if previous == nil, let alarm { logger.critical("\(alarm)") }
    }
  }

  private func sources() throws(ClientFailure) -> RepairSources {
    let raft = replica.raft
    guard let known = replica.members,
      let sources = RepairSources(
        for: raft.id, leader: raft.leader, known: known, announced: network.memberLists)
    else { throw ClientFailure(.unreachable, "no other member leads the group") }
    return sources
  }

  private func fetch() async throws -> StateRecord {
    let began = ContinuousClock.now
    let sources = try sources()
    let record = replica.state
    var attempt = CopyAttempt(
      path: replica.copyPath, former: replica.store, preparation: state.withLock { $0.progress.preparation },
      pool: pool,
      checkSpace: { [replica] in try replica.checkSpace() },
      begins: { [replica] in replica.keepLog(behind: $0) })
    attempt.group = replica.members?.group
    attempt.prepared = { self.state.withLock { $0.progress.prepared() } }
    state.withLock { [attempt] in $0.attempt = attempt }
    let copy = try await attempt.run(leader: sources.leader, others: sources.others, dialer: dialer)
    logger.notice(
      "a whole copy of the group's state takes the place of this member's own",
      metadata: [
        "entry": "\(copy.target.root.entry.index.rawValue)", "changes": "\(copy.changes)",
        "bytes received": "\(copy.received)", "bytes sent": "\(copy.sent)",
        "entries salvaged": "\(attempt.salvaged.value)", "time": "\(began.duration(to: .now))",
      ])
    counters.copies.add(1)
    counters.copyBytes.add(Int(copy.received + copy.sent))
    return StateRecord(
      number: record.number + 1, base: copy.target.root.entry, isUnjudged: copy.target.isUnjudged)
  }
}
