public import Synchronization

/// State that tasks share and wait for: a lock, and a list of tasks that are suspended until the state meets their
/// conditions.
///
/// Each waiting task has a function that reads the state and returns a value once its condition holds. It runs under
/// the lock: when the task arrives, and after every change, in order of arrival. So a wake-up cannot be lost, and the
/// condition still holds when the value is returned. No thread blocks for longer than these functions take.
public final class AsyncCondition<State: Sendable>: Sendable {
  /// Continues a task. Called when the lock is free.
  typealias Resumption = @Sendable () -> Void

  fileprivate struct Waiter: Sendable {
    let ticket: UInt64
    let attempt: @Sendable (inout State) -> Resumption?
    let cancel: Resumption
  }

  @usableFromInline struct Guarded: Sendable {
    @usableFromInline var state: State
    fileprivate var waiters: [Waiter] = []
    var lastTicket: UInt64 = 0

    /// Removes the waiters whose condition holds, in the order of their arrival. One of them may change the state, and so
    /// meet the condition of another: so all are asked again until none is released.
    mutating func release() -> [Resumption] {
      var released: [Resumption] = []
      var before = 0
      repeat {
        before = released.count
        var kept = 0
        for index in waiters.indices {
          if let resumption = waiters[index].attempt(&state) {
            released.append(resumption)
          } else {
            if kept < index { waiters[kept] = waiters[index] }
            kept += 1
          }
        }
        waiters.removeLast(waiters.count - kept)
      } while released.count > before
      return released
    }
  }

  @usableFromInline let guarded: Mutex<Guarded>

  public init(_ state: State) { guarded = Mutex(Guarded(state: state)) }

  /// Reads the state, or changes it in a way that no task waits for.
  @inlinable public func withLock<Value: Sendable, Failure: Error>(
    _ body: (inout State) throws(Failure) -> Value
  ) throws(Failure) -> Value {
    try guarded.withLock { guarded throws(Failure) in try body(&guarded.state) }
  }

  /// Changes the state and resumes the tasks whose condition now holds, also when `body` throws.
  @discardableResult
  public func update<Value: Sendable, Failure: Error>(
    _ body: (inout State) throws(Failure) -> Value
  ) throws(Failure) -> Value {
    let (result, released) = guarded.withLock { guarded in
      let result: Result<Value, Failure>
      do throws(Failure) { result = .success(try body(&guarded.state)) } catch { result = .failure(error) }
      return (result, guarded.release())
    }
    for resume in released { resume() }
    return try result.get()
  }

  /// Suspends the task until `body` returns a value, whether the task is cancelled or not.
  public func wait<Value: Sendable>(_ body: @escaping @Sendable (inout State) -> Value?) async -> Value {
    if let value = attempt(body) { return value }
    return await withCheckedContinuation { continuation in
      enter(ticket: 0, body, resume: { continuation.resume(returning: $0) }, cancel: {})
    }
  }

  /// Suspends the task until `body` returns a value or the task is cancelled.
  public func waitUnlessCancelled<Value: Sendable>(
    _ body: @escaping @Sendable (inout State) -> Value?
  ) async throws(CancellationError) -> Value {
    if let value = attempt(body) { return value }
    let ticket = guarded.withLock { guarded in
      guarded.lastTicket += 1
      return guarded.lastTicket
    }
    let value: Value? = await withTaskCancellationHandler {
      await withCheckedContinuation { continuation in
        enter(
          ticket: ticket, body, resume: { continuation.resume(returning: $0) },
          cancel: { continuation.resume(returning: nil) })
        // The handler may have run before the waiter was in the list.
        if Task.isCancelled { cancel(ticket) }
      }
    } onCancel: {
      cancel(ticket)
    }
    guard let value else { throw CancellationError() }
    return value
  }

  /// Handles the usual case, in which the condition holds at once.
  private func attempt<Value: Sendable>(_ body: (inout State) -> Value?) -> Value? {
    let (value, released) = guarded.withLock { guarded in
      let value = body(&guarded.state)
      return (value, value == nil ? [] : guarded.release())
    }
    for resume in released { resume() }
    return value
  }

  private func enter<Value: Sendable>(
    ticket: UInt64, _ body: @escaping @Sendable (inout State) -> Value?,
    resume: @escaping @Sendable (Value) -> Void, cancel: @escaping Resumption
  ) {
    let attempt: @Sendable (inout State) -> Resumption? = { state in
      guard let value = body(&state) else { return nil }
      return { resume(value) }
    }
    let waiter = Waiter(ticket: ticket, attempt: attempt, cancel: cancel)
    let released = guarded.withLock { guarded in
      guarded.waiters.append(waiter)
      return guarded.release()
    }
    for resume in released { resume() }
  }

  private func cancel(_ ticket: UInt64) {
    let waiter = guarded.withLock { guarded in
      guarded.waiters.firstIndex { $0.ticket == ticket }.map { guarded.waiters.remove(at: $0) }
    }
    waiter?.cancel()
  }
}
