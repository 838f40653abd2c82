import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Fills a mirror's backlog from a watch, also while a round is being sent.
struct MirrorFeed: Sendable {
  private struct State {
    var backlog = MirrorBacklog()
    /// All changes up to here are in the backlog; `nil` until a watch without history has started.
    var index: LogIndex?
    var watchesDeadlines = false
    /// An index at or after the last change of a deadline alone.
    var deadlineChange = LogIndex.zero
  }

  private let state = AsyncCondition(State())

  /// Watches until the task is cancelled.
  /// - Parameter position: zero if the target's content is unknown.
  func follow(_ keyspace: KeyspaceName, after position: LogIndex, on replica: Replica, pool: ReadPool)
    async throws
  {
    var start = position > .zero ? position : nil
    while true {
      state.update { [start] in $0.index = start }
      do {
        return try await replica.watch(
          WatchFilter(keyspace: keyspace, keysOnly: true), after: start, pool: pool
        ) { update in
          state.update { state in
            if state.index == nil { state.backlog.lose(through: update.index) }
            for event in update.events { state.backlog.touch(event.key, at: event.index) }
            if !update.hasMore { state.index = update.index }
          }
        }
      } catch let status as GRPCStatus where status.code == .outOfRange {
        start = nil
      }
    }
  }

  /// Call it once the keyspace has deadlines.
  func beginWatchingDeadlines() { state.update { $0.watchesDeadlines = true } }

  /// Ends `waitForWork` when a deadline alone changes, until the task is cancelled. A round finds these changes by itself, so
  /// one that this watch misses is only delayed.
  func followDeadlines(of keyspace: KeyspaceName, on replica: Replica, pool: ReadPool) async throws {
    try await state.waitUnlessCancelled { $0.watchesDeadlines ? () : nil }
    while true {
      do {
        return try await replica.watch(
          WatchFilter(keyspace: keyspace.deadlines, keysOnly: true), after: nil, pool: pool
        ) { update in
          if let last = update.events.last { state.update { $0.deadlineChange = last.index } }
        }
      } catch let status as GRPCStatus where status.code == .outOfRange {}
    }
  }

  /// Waits until the watch has passed `index`.
  func reach(_ index: LogIndex) async throws {
    try await state.waitUnlessCancelled { ($0.index ?? .zero) >= index ? () : nil }
  }

  func takeRound(after position: LogIndex, through end: LogIndex) async throws -> MirrorBacklog.Round {
    try await reach(end)
    return state.withLock { $0.backlog.takeRound(after: position, through: end) }
  }

  func waitForWork(after position: LogIndex, until deadline: ContinuousClock.Instant) async throws {
    try await withDeadline(deadline) {
      try await state.waitUnlessCancelled {
        $0.backlog.hasWork(after: position) || $0.deadlineChange > position ? true : nil
      }
    }
  }
}
