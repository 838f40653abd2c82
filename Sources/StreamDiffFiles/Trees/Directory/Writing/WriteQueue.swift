import DequeModule
import StreamDiffCore

/// Runs the writes of a sink one after the other on a file thread, while its session receives and hashes the next ones.
/// After a write has failed, no later one runs until `reset`.
final class WriteQueue: Sendable {
  private struct Write: Sendable {
    let bytes: Int
    let body: @Sendable () throws -> Void
    let done: @Sendable (Result<Void, any Error>) -> Void
  }

  private struct State: Sendable {
    var waiting = Deque<Write>()
    /// The size of the writes that wait or run.
    var bytes = 0
    var submitted = 0
    var finished = 0
    var failure: (any Error)?

    /// - Returns: whether the queue was idle.
    mutating func append(_ write: Write) -> Bool {
      defer { submitted += 1 }
      waiting.append(write)
      bytes += write.bytes
      return finished == submitted
    }
  }

  private let state = AsyncCondition(State())

  /// Queues `body`, once the earlier writes have less than `SessionLimits.unwrittenBytes`.
  ///
  /// - Parameter done: is called in order, unless this function throws.
  /// - Throws: the failure of an earlier write.
  func submit(
    bytes: Int, _ body: @escaping @Sendable () throws -> Void,
    done: @escaping @Sendable (Result<Void, any Error>) -> Void
  ) async throws {
    let wasIdle: Result<Bool, any Error> = await state.wait { state in
      if let failure = state.failure { return .failure(failure) }
      guard state.bytes < SessionLimits.unwrittenBytes else { return nil }
      return .success(state.append(Write(bytes: bytes, body: body, done: done)))
    }
    if try wasIdle.get() { start() }
  }

  /// Runs `body` after the writes so far, even if one has failed, and before any later one. Work outside the queue could
  /// wait as long as a session keeps the queue busy, because there may be only one file thread.
  func runInTurn(_ body: @escaping @Sendable () -> Void) async {
    let (wasIdle, count) = state.withLock { state in
      (state.append(Write(bytes: 0, body: {}, done: { _ in body() })), state.submitted)
    }
    if wasIdle { start() }
    await state.wait { $0.finished >= count ? () : nil }
  }

  /// Waits for the writes that have been submitted so far.
  ///
  /// - Throws: the first failure.
  func drain() async throws {
    let count = state.withLock { $0.submitted }
    await state.wait { $0.finished >= count ? () : nil }
    if let failure = state.withLock({ $0.failure }) { throw failure }
  }

  /// Waits for the writes so far, and accepts further ones even if one has failed.
  func reset() async {
    try? await drain()
    state.withLock { $0.failure = nil }
  }

  /// The task is not a child of the session: what has arrived is written even if the session is cancelled.
  private func start() { Task { await FileThreads.run { self.runUntilEmpty() } } }

  private func runUntilEmpty() {
    var next = state.withLock { $0.waiting.popFirst() }
    var result: Result<Void, any Error> = .success(())
    while let write = next {
      if case .success = result { result = Result(catching: write.body) }
      write.done(result)
      next = state.update { state in
        if case .failure(let error) = result { state.failure = error }
        state.bytes -= write.bytes
        state.finished += 1
        return state.waiting.popFirst()
      }
    }
  }
}
