import StreamDiffCore
import StreamDiffReplica
import Synchronization

/// What the watchers of one replica share: a task that wakes them, so that the apply thread does not, and memory for net effects.
final class WatchHub: Sendable {
  struct Subscription: Sendable {
    let id: UInt64
    let publications: PublicationQueue
    /// Yields after entries were applied, and periodically. Ends when the replica stops.
    let wakeups: AsyncStream<Void>
  }

  private struct State {
    var watchers: [UInt64: AsyncStream<Void>.Continuation] = [:]
    var lastID: UInt64 = 0
    var tasks: [Task<Void, Never>] = []
    var isClosed = false
  }

  private struct Passes: Sendable {
    var running = 0
    var freeBytes = 64 << 20
  }

  private static let tick = Duration.milliseconds(500)
  /// The pause between two wake-ups, for each watcher. Many watchers thus get larger updates instead of more of them.
  private static let pausePerWatcher = Duration.microseconds(100)
  /// Passes over the log that run at once.
  private static let maximumPasses = 4
  /// The memory that a pass gets even if stalled watchers hold all the rest.
  private static let minimumPassBytes = 64 << 10

  let feed: ChangeFeed
  let history: LogHistory
  let tags = WatchedTags()
  /// The id of the data directory, once a watcher has read it.
  let directoryID = Mutex<GroupID?>(nil)
  private let state = Mutex(State())
  private let passes = AsyncCondition(Passes())

  init(feed: ChangeFeed, history: LogHistory) {
    self.feed = feed
    self.history = history
  }

  var count: Int { state.withLock { $0.watchers.count } }

  func subscribe(to keyspace: KeyspaceName) -> Subscription {
    let wakeups = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
    let id = state.withLock { state in
      if state.watchers.isEmpty { state.tasks = startTasks() }
      if state.isClosed { wakeups.continuation.finish() }
      state.lastID += 1
      state.watchers[state.lastID] = wakeups.continuation
      return state.lastID
    }
    return Subscription(id: id, publications: feed.addWatcher(of: keyspace), wakeups: wakeups.stream)
  }

  func unsubscribe(_ subscription: Subscription) {
    feed.removeWatcher(subscription.publications)
    let unused: [Task<Void, Never>] = state.withLock { state in
      state.watchers[subscription.id] = nil
      return state.watchers.isEmpty ? exchange(&state.tasks, with: []) : []
    }
    for task in unused { task.cancel() }
  }

  func close() {
    let watchers = state.withLock { state in
      state.isClosed = true
      return state.watchers
    }
    for watcher in watchers.values { watcher.finish() }
    feed.close()
  }

  private func startTasks() -> [Task<Void, Never>] {
    let (signals, input) = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
    feed.onChange { input.yield() }
    let waking = Task {
      for await _ in signals {
        let watchers = state.withLock { $0.watchers }
        for watcher in watchers.values { watcher.yield() }
        try? await Task.sleep(
          for: min(Self.tick, max(.milliseconds(1), Self.pausePerWatcher * watchers.count)))
      }
    }
    let ticking = Task {
      while (try? await Task.sleep(for: CrowdInterval.stretching(Self.tick, for: count))) != nil {
        input.yield()
      }
    }
    return [waking, ticking]
  }

  /// Waits for a turn, then runs a pass over the log with a memory limit. The caller must `release` the result's bytes.
  func runPass(_ pass: (_ maximumBytes: Int) async throws -> NetEffect) async throws -> NetEffect {
    let granted = try await passes.waitUnlessCancelled { passes -> Int? in
      guard passes.running < Self.maximumPasses else { return nil }
      let bytes = max(Self.minimumPassBytes, passes.freeBytes / 2)
      passes.running += 1
      passes.freeBytes -= bytes
      return bytes
    }
    var used = 0
    defer {
      passes.update { passes in
        passes.running -= 1
        passes.freeBytes += granted - used
      }
    }
    let effect = try await pass(granted)
    used = effect.bytes
    return effect
  }

  func release(bytes: Int) { passes.withLock { $0.freeBytes += bytes } }
}
