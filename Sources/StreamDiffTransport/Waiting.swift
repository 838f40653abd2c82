package import StreamDiffCore

/// Runs `body`, and cancels it at `deadline`. Returns only after `body` has ended, so `body` must respond to cancellation.
/// - Returns: `nil` if the deadline came first.
/// - Throws: the error of `body`, or `CancellationError` if the caller's task is cancelled.
@discardableResult
package func withDeadline<Value: Sendable>(
  _ deadline: ContinuousClock.Instant, _ body: @escaping @Sendable () async throws -> Value
) async throws -> Value? {
  try await withThrowingTaskGroup(of: Value?.self) { group in
    defer { group.cancelAll() }
    group.addTask { try await body() }
    group.addTask {
      try await Task.sleep(until: deadline)
      return nil
    }
    return try await group.next() ?? nil
  }
}

extension Backoff {
  /// Counts a failure, and returns the delay before the next attempt.
  package mutating func next() -> Duration {
    var random = SystemRandomNumberGenerator()
    return next(using: &random)
  }

  /// Counts a failure, and sleeps until the next attempt is due.
  package mutating func wait() async throws { try await Task.sleep(for: next()) }
}
