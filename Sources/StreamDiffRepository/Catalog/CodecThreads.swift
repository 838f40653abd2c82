import DequeModule
import Glibc
import StreamDiffFiles
import Synchronization

/// The threads that hash, compress and encrypt objects. Nothing on them blocks on a request.
enum CodecThreads {
  static let count = 4
  static let pool = ReadPool(threads: count, queued: 0)

  static func start<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value) -> Task<
    Value, any Error
  > {
    Task.detached(executorPreference: pool, operation: body)
  }

  /// Blocks the calling thread, which must not be one of these, until `body` has finished.
  static func block<Value: Sendable>(on body: @escaping @Sendable () async throws -> Value) throws -> Value {
    let handoff = Handoff<Value>()
    _ = start {
      do {
        let value = try await body()
        handoff.give(.success(value))
      } catch {
        handoff.give(.failure(error))
      }
    }
    return try handoff.take()
  }

  /// Transforms `limit` inputs at a time, and passes the results to `consume` in the order of the inputs.
  static func pipeline<Input: Sendable, Output: Sendable>(
    _ inputs: [Input], atOnce limit: Int = count,
    _ transform: @escaping @Sendable (Input) async throws -> Output,
    isolation: isolated (any Actor)? = #isolation, consume: (Output) async throws -> Void
  ) async throws {
    var (waiting, running) = (inputs[...], Deque<Task<Output, any Error>>())
    defer { for task in running { task.cancel() } }
    while true {
      while running.count < limit, let input = waiting.popFirst() {
        running.append(start { try await transform(input) })
      }
      guard let task = running.popFirst() else { return }
      try Task.checkCancellation()
      try await consume(
        withTaskCancellationHandler {
          try await task.value
        } onCancel: {
          task.cancel()
        })
    }
  }

  static func map<Input: Sendable, Output: Sendable>(
    _ inputs: [Input], atOnce limit: Int = count,
    _ transform: @escaping @Sendable (Input) async throws -> Output
  ) async throws -> [Output] {
    var outputs: [Output] = []
    try await pipeline(inputs, atOnce: limit, transform) { outputs.append($0) }
    return outputs
  }
}

/// Passes one result from a task to a blocked thread. Its semaphore is safe to share between threads.
private final class Handoff<Value: Sendable>: @unchecked Sendable {
  private let semaphore = UnsafeMutablePointer<sem_t>.allocate(capacity: 1)
  private let result = Mutex<Result<Value, any Error>?>(nil)

  init() { sem_init(semaphore, 0, 0) }

  deinit {
    sem_destroy(semaphore)
    semaphore.deallocate()
  }

  func give(_ value: Result<Value, any Error>) {
    result.withLock { $0 = value }
    sem_post(semaphore)
    extendLifetime(self)
  }

  func take() throws -> Value {
    while true {
      // A signal may end the wait early.
      sem_wait(semaphore)
      if let result = result.withLock({ $0 }) { return try result.get() }
    }
  }
}
