/// The delays between the attempts of an operation that keeps failing. They grow to a limit, and each has a random factor
/// so that callers that failed together do not retry together.
package struct Backoff: Sendable {
  /// The range of the random factor.
  package static let jitter = 0.8...1.2

  /// For a server that does not respond. The steps add up to about eight seconds, enough for a restart.
  package static let reconnect = Backoff(
    steps: [20, 100, 250, 500, 1000, 2000, 4000].map { .milliseconds($0) })
  /// For a continuous transfer, which tries again until the group has recovered.
  package static let resume = Backoff(from: .milliseconds(100), to: .seconds(1))

  /// The delays before jitter. The last one repeats.
  package let steps: [Duration]
  private var failures = 0

  private init(steps: [Duration]) { self.steps = steps }

  /// Creates a schedule that doubles from `first` up to `limit`.
  package init(from first: Duration, to limit: Duration) {
    precondition(first > .zero && first <= limit, "a backoff from \(first) to \(limit)")
    var steps = [first]
    while let last = steps.last, last < limit { steps.append(min(last * 2, limit)) }
    self.steps = steps
  }

  /// Whether every step has been used. A caller with a limited number of attempts gives up then.
  package var isExhausted: Bool { failures >= steps.count }

  /// Counts a failure, and returns the delay before the next attempt.
  package mutating func next(using random: inout some RandomNumberGenerator) -> Duration {
    failures += 1
    return Self.jittered(steps[min(failures, steps.count) - 1], using: &random)
  }

  /// Returns to the first step.
  package mutating func reset() { failures = 0 }

  /// Returns to the first step if an attempt lasted longer than the longest delay, which shows that it worked for a while.
  package mutating func reset(ifAttemptLasted duration: Duration) {
    if duration > steps[steps.count - 1] { reset() }
  }

  package static func jittered(_ delay: Duration, using random: inout some RandomNumberGenerator) -> Duration
  {
    delay * Double.random(in: jitter, using: &random)
  }
}
