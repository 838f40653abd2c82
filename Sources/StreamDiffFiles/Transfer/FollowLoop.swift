package import StreamDiffCore

/// Runs the rounds of a command with `--follow` as its `FollowPolicy` decides, and reports each failure once.
package final class FollowLoop {
  package enum Outcome {
    case complete
    /// The round has left something out, so it is repeated even without a change.
    case incomplete
    case last
  }

  package var policy: FollowPolicy
  /// Makes the message for the end of a failure that has lasted so many seconds.
  package var recovery: (Int) -> String = { _ in "the transfer works again" }
  /// What messages call the source of a push.
  var source: String = "the source"
  private let warn: (String) -> Void
  private let start = ContinuousClock.now
  private var random = SystemRandomNumberGenerator()
  private var trouble: (message: String, since: ContinuousClock.Instant)?

  package init(_ follower: FollowPolicy.Follower, pauses: Backoff = .resume, warn: @escaping (String) -> Void)
  {
    policy = FollowPolicy(follower, pauses: pauses)
    self.warn = warn
  }

  /// Runs until the task is cancelled, a round is the last, or a failure ends the follower.
  /// - Parameters:
  ///   - waitForChange: returns when a round is due, or after the given time.
  ///   - classify: takes each error of the other two closures. Its own error ends the follower.
  package func run(
    waitingFirst: Bool = false, _ round: () async throws -> Outcome,
    waitForChange: (_ limit: Duration?) async throws -> Void = { _ in },
    classify: (any Error) async throws -> ClientFailure = { ClientFailure($0) }
  ) async throws {
    var next = waitingFirst ? FollowPolicy.Action.wait(atMost: nil) : nil
    while true {
      do {
        if case .retry(let pause) = next { try await Task.sleep(for: pause) }
        if case .wait(let pause, let limit) = next {
          if pause > .zero { try await Task.sleep(for: pause) }
          try await waitForChange(limit)
        }
        let outcome = try await round()
        next = succeeded(isComplete: outcome != .incomplete)
        if outcome == .last { return }
      } catch {
        try Task.checkCancellation()
        let failure = try await classify(error)
        next = policy.failed(failure.cause, now: start.duration(to: .now), using: &random)
        if next == .exit { throw failure }
        report(failure)
      }
    }
  }

  /// A `waitForChange` for a loop that has no change to wait for.
  package static func pause(atMost limit: Duration?) async throws {
    if let limit { try await Task.sleep(for: limit) }
  }

  /// Ends a failure. A follower calls it too if its rounds do not return while they work.
  @discardableResult
  package func succeeded(isComplete: Bool = true) -> FollowPolicy.Action {
    if let since = trouble.take()?.since { warn(recovery(Int(since.duration(to: .now).seconds))) }
    return policy.succeeded(isComplete: isComplete, using: &random)
  }

  /// Whether this failure would end the follower now.
  package func ends(at failure: ClientFailure) -> Bool {
    var trial = policy
    return trial.failed(failure.cause, now: start.duration(to: .now), using: &random) == .exit
  }

  /// Warns of a problem, unless the last warning was the same.
  func complain(_ message: String) {
    if trouble?.message != message { warn(message) }
    trouble = (message, trouble?.since ?? .now)
  }

  private func report(_ failure: ClientFailure) {
    let waiting = "\(failure.detail); waiting up to \(TimeSpan(FollowPolicy.timeout)) for"
    switch (policy.rule(for: failure.cause), failure.cause) {
    case (.skip, _):
      succeeded()
      warn(failure.detail)
    case (.retryUntilTimeout, .destinationLocked): complain("\(waiting) that pull")
    case (.retryUntilTimeout, .deletionGuard):
      complain("\(waiting) \(source) to be filled, and then quiet for \(TimeSpan(FollowPolicy.quietTime))")
    case (.retryUntilTimeout, _): complain("\(waiting) the storage to allow access")
    case (.wait, .refusal), (.wait, .deletionGuard), (.wait, .massDeletion):
      complain("\(failure.detail); waiting")
    case (.wait, .source), (.wait, .busy):
      complain("\(failure.detail); nothing is deleted, and the push tries again")
    default: complain("\(failure.detail); trying again")
    }
  }
}
