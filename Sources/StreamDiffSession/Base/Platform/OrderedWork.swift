import DequeModule
import Dispatch
import NIOPosix
import Synchronization

/// Runs the jobs of one caller on spare cores, and returns their results in the order of the jobs. Calls block.
///
/// The caller runs jobs itself while it waits, so it makes progress however busy the shared threads are. Releasing the last
/// reference drops the jobs that have not begun, and waits for the others.
package final class OrderedWork<Value: Sendable>: Sendable {
  private let jobs: Mutex<Deque<Job<Value>>> = Mutex([])

  package init() {}

  deinit { jobs.withLock { for job in $0 { job.cancel() } } }

  /// Call `next` until it returns `nil` before adding another job.
  /// - Parameter isShared: false for a job that is not worth a handover, or must not take another core.
  package func add(isShared: Bool, _ body: @escaping @Sendable () throws -> Value) {
    let job = Job(body, hasSlot: isShared && SpareCores.takeSlot())
    jobs.withLock { $0.append(job) }
    if job.hasSlot { SpareCores.pool.submit { _ in job.runUnlessBegun() } }
  }

  /// The result of the oldest job, if it is ready or no further job may be added without it.
  /// - Parameter isDraining: waits for that job in any case.
  /// - Throws: the job's error.
  package func next(isDraining: Bool) throws -> Value? {
    let (oldest, others) = jobs.withLock { jobs -> (Job<Value>?, [Job<Value>]) in
      let isDue = isDraining || jobs.count >= SpareCores.window || jobs.last?.hasSlot == false
      return isDue || jobs.first?.isDone == true ? (jobs.popFirst(), Array(jobs)) : (nil, [])
    }
    guard let oldest else { return nil }
    for job in [oldest] + others where !oldest.isDone { job.runUnlessBegun() }
    return try oldest.finish()
  }
}

/// The threads that all `OrderedWork` of a process shares. They leave one core to everything else, such as Raft's timers.
private enum SpareCores {
  private static let threads: Int = HostResources.width - 1
  /// The jobs of one caller whose results it has not taken: one for each thread and the caller, and one that waits.
  static let window: Int = threads + 2
  /// The jobs that all callers together may still share, which bounds the memory. A caller without a slot works alone.
  private static let slots: Atomic<Int> = Atomic(threads > 0 ? 2 * window : 0)

  static let pool: NIOThreadPool = {
    let pool = NIOThreadPool(numberOfThreads: threads)
    pool.start()
    return pool
  }()

  static func takeSlot() -> Bool {
    if slots.subtract(1, ordering: .relaxed).newValue >= 0 { return true }
    returnSlot()
    return false
  }

  static func returnSlot() { slots.add(1, ordering: .relaxed) }
}

private final class Job<Value: Sendable>: Sendable {
  let hasSlot: Bool
  /// `nil` once a thread has taken it.
  private let body: Mutex<(@Sendable () throws -> Value)?>
  private let result: Mutex<Result<Value, any Error>?> = Mutex(nil)
  private let done: DispatchSemaphore = DispatchSemaphore(value: 0)

  init(_ body: @escaping @Sendable () throws -> Value, hasSlot: Bool) {
    self.body = Mutex(body)
    self.hasSlot = hasSlot
  }

  var isDone: Bool { result.withLock { $0 != nil } }

  func runUnlessBegun() {
    guard let body = body.withLock({ $0.take() }) else { return }
    let outcome = Result(catching: body)
    result.withLock { $0 = outcome }
    done.signal()
  }

  /// Waits for a job that has begun. Call either this or `cancel`, once.
  func finish() throws -> Value {
    done.wait()
    if hasSlot { SpareCores.returnSlot() }
    guard let outcome = result.withLock({ $0.take() }) else {
      preconditionFailure("a job ends with a result")
    }
    return try outcome.get()
  }

  func cancel() {
    if body.withLock({ $0.take() }) == nil { done.wait() }
    if hasSlot { SpareCores.returnSlot() }
  }
}
