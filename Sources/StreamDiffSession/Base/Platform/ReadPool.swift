import CLinux
import DequeModule
import NIOPosix
import Synchronization

/// A few threads for work that may block: reads of state, records and values, and bulk hashing.
///
/// Short jobs of unary calls are bounded in number. A thread takes several at a time, so that one wake-up serves all
/// that arrived meanwhile.
public final class ReadPool: Sendable {
  public typealias Job = @Sendable () -> Void
  /// Short jobs that a thread takes in a row: more would keep long jobs of sessions waiting.
  private static let jobsPerTurn = 64

  private struct State {
    var jobs: Deque<Job> = []
    /// Turns that are scheduled or run; at most one for each thread.
    var turns = 0
  }

  private let pool: NIOThreadPool
  private let threads: Int
  private let queued: Int
  private let isBackground: Bool
  private let state = Mutex(State())
  private let running = Atomic<Int>(0)
  /// Turns and tasks that wait for a thread.
  private let waiting = Atomic<Int>(0)
  private let isStopped = Atomic<Bool>(false)

  /// Whether long jobs run or wait for a thread.
  var isBusy: Bool { running.load(ordering: .relaxed) > 0 }

  /// - Parameters:
  ///   - queued: short jobs that may wait.
  ///   - isBackground: whether nobody waits for what the threads do. The kernel then runs others first, and where all processors are
  ///     busy these threads get a third of what others do.
  public init(threads: Int, queued: Int, isBackground: Bool = false) {
    (self.threads, self.queued, self.isBackground) = (threads, queued, isBackground)
    pool = NIOThreadPool(numberOfThreads: threads)
    pool.start()
  }

  /// Queues a short job.
  /// - Returns: `false` when too many wait: the job will not run.
  public func submit(_ job: @escaping Job) -> Bool {
    let (isQueued, needsTurn) = state.withLock { state in
      guard state.jobs.count < queued else { return (false, false) }
      state.jobs.append(job)
      guard state.turns < threads else { return (true, false) }
      state.turns += 1
      return (true, true)
    }
    if needsTurn { schedule() }
    return isQueued
  }

  /// Runs a longer job of a session, which has at most a few at a time. A task that prefers this pool runs the job itself,
  /// without a change of thread, unless others are waiting.
  public func run<T: Sendable>(_ body: @escaping @Sendable () throws -> T) async throws -> T {
    let others = running.add(1, ordering: .relaxed).oldValue
    defer { running.subtract(1, ordering: .relaxed) }
    let prefersPool = withUnsafeCurrentTask { $0?.unownedTaskExecutor == asUnownedTaskExecutor() }
    guard prefersPool, !isStopped.load(ordering: .sequentiallyConsistent) else {
      return try await pool.runIfActive { [isBackground] in
        if isBackground { streamdiff_yield_to_others() }
        return try body()
      }
    }
    if others >= threads || waiting.load(ordering: .relaxed) > 0 { await Task.yield() }
    if Task.isCancelled || isStopped.load(ordering: .sequentiallyConsistent) { throw CancellationError() }
    return try body()
  }

  /// Blocks until running jobs have ended.
  public func stop() {
    isStopped.store(true, ordering: .sequentiallyConsistent)
    try? pool.syncShutdownGracefully()
  }

  private func start(_ body: @escaping @Sendable (NIOThreadPool.WorkItemState) -> Void) {
    waiting.add(1, ordering: .relaxed)
    pool.submit { state in
      self.waiting.subtract(1, ordering: .relaxed)
      body(state)
    }
  }

  private func schedule() {
    // A stopped pool still calls this for a cancelled turn, so that every waiting job runs.
    start { _ in self.runTurn() }
  }

  private func runTurn() {
    var jobs: [Job] = []
    let isMore = state.withLock { state in
      while jobs.count < Self.jobsPerTurn, let job = state.jobs.popFirst() { jobs.append(job) }
      let isMore = !state.jobs.isEmpty
      if !isMore { state.turns -= 1 }
      return isMore
    }
    for job in jobs { job() }
    if isMore { schedule() }
  }
}

/// Tasks that prefer a pool run on its threads, between its jobs.
extension ReadPool: TaskExecutor {
  public func enqueue(_ job: consuming ExecutorJob) {
    let job = UnownedJob(job)
    start { state in
      // A stopped pool calls this on the thread of whoever resumes the task, which may hold a lock that the task takes.
      guard state == .active else { return globalConcurrentExecutor.enqueue(job) }
      if self.isBackground { streamdiff_yield_to_others() }
      job.runSynchronously(on: self.asUnownedTaskExecutor())
    }
  }
}
