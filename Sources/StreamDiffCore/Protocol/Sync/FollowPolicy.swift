/// The classes of failure that a continuous transfer tells apart.
package enum FailureCause: CaseIterable, Sendable {
  /// A server or a storage is unreachable, overloaded or full, or has ended the call.
  case outage
  /// A checksum, a root or a head does not match, and another attempt may find that it does.
  case mismatch
  case damage
  /// A push cannot read its source, or the source has changed since the scan.
  case source
  /// Another push writes the keyspace.
  case busy
  /// The keyspace or the repository does not exist.
  case missing
  /// A disk of this machine is full.
  case diskFull
  /// An atomic pull has found an unfinished push.
  case unfinishedPush
  /// An atomic pull has found a server that cannot tell whether a push is unfinished.
  case unknownPushState
  /// An atomic pull may not switch: its check has failed, or a database is in use.
  case switchHeld
  /// An atomic pull has gone back from the version that its source still offers.
  case versionRejected
  /// Another pull writes to the destination.
  case destinationLocked
  /// One round would delete more than half.
  case deletionGuard
  /// The rounds of the last hour would together delete more than half.
  case massDeletion
  /// A repository's storage rejects the credentials or their rights.
  case storageDenied
  case storageUnsupported
  /// A repository's storage or another database has failed, and does not say whether that will pass.
  case storageFailed
  /// Any other refusal.
  case refusal
  case other
}

/// Decides what a command with `--follow` does after each round.
///
/// Until a round has worked, nearly every failure ends the command, so that its user notices a wrong address or key.
///
/// After that, whatever keeps the command from a trusted server counts as an outage, even a captive portal or an
/// expired certificate. Some refusals often pass too, as when a build has emptied the source or credentials are renewed
/// late, so those are retried for `timeout`.
package struct FollowPolicy: Sendable {
  package enum Follower: CaseIterable, Sendable {
    case push, databasePush, pull, repositoryPull, backup, mirror
  }

  package enum Rule: Equatable, Sendable {
    case exit
    /// Repeats the round after a short pause, until so many attempts have failed for this cause.
    case retry(attempts: Int = .max)
    /// Repeats the round until the cause has lasted for `timeout`.
    case retryUntilTimeout
    /// Repeats the round after the next change, and at least once a minute.
    case wait
    /// Gives the round up, because only a change can make it work.
    case skip
  }

  package enum Action: Equatable, Sendable {
    case exit
    case retry(after: Duration)
    /// Pauses, then waits for a change; with `atMost`, no longer than that.
    case wait(after: Duration = .zero, atMost: Duration?)
  }

  package static let timeout = Duration.seconds(60)
  /// The pause after the deletion guard has refused a push. A source that changes meanwhile counts as refused again.
  package static let quietTime = Duration.seconds(5)

  /// Whether a round has worked, or a mirror has attached to its target.
  package var hasStarted = false
  /// The causes whose rules apply before that too.
  package var expected: Set<FailureCause> = [
    .destinationLocked, .unfinishedPush, .switchHeld, .versionRejected,
  ]
  /// Whether the follower waits where it would otherwise exit, also in its first round.
  package var isUnattended = false
  package var pauses: Backoff
  package private(set) var attempts: [FailureCause: Int] = [:]
  private let follower: Follower
  private var waits = Backoff(from: .seconds(1), to: .seconds(60))
  private var latest: (cause: FailureCause, since: Duration)?

  package init(_ follower: Follower, pauses: Backoff = .resume) {
    self.follower = follower
    self.pauses = pauses
  }

  package func rule(for cause: FailureCause) -> Rule {
    let rule = ruleAfterStart(for: cause)
    guard isUnattended else { return hasStarted || expected.contains(cause) ? rule : .exit }
    // A mismatch that lasts would otherwise repeat a download every second.
    return rule == .skip || hasStarted && cause == .outage ? rule : .wait
  }

  private func ruleAfterStart(for cause: FailureCause) -> Rule {
    switch (follower, cause) {
    case (.pull, .destinationLocked), (.repositoryPull, .destinationLocked), (.push, .deletionGuard),
      (.push, .storageDenied), (.databasePush, .storageDenied), (.backup, .storageDenied):
      .retryUntilTimeout
    case (.pull, .unfinishedPush), (.repositoryPull, .unfinishedPush): .skip
    case (.pull, .versionRejected), (.repositoryPull, .versionRejected): .skip
    case (.push, .source), (.push, .busy), (.pull, .diskFull), (.pull, .unknownPushState): .wait
    case (.pull, .switchHeld), (.repositoryPull, .switchHeld): .wait
    // Caches serve stale objects, and operators repair damage.
    case (.repositoryPull, .outage), (.repositoryPull, .mismatch), (.repositoryPull, .damage),
      (.repositoryPull, .missing), (.repositoryPull, .diskFull), (.repositoryPull, .storageDenied),
      (.repositoryPull, .storageUnsupported), (.repositoryPull, .storageFailed):
      .wait
    // A directory that was mounted again just after a round failed looks damaged once.
    case (.backup, .damage): .retry(attempts: 2)
    case (.mirror, .mismatch): .retry(attempts: 5)
    case (_, .outage), (_, .mismatch), (.backup, .source), (.backup, .busy), (.backup, .missing),
      (.backup, .diskFull), (.backup, .storageFailed), (.backup, .other):
      .retry()
    default: .exit
    }
  }

  /// - Parameter isComplete: false if the round has left something out. The cause may be permanent.
  package mutating func succeeded(isComplete: Bool, using random: inout some RandomNumberGenerator) -> Action
  {
    (hasStarted, attempts, latest) = (true, [:], nil)
    pauses.reset()
    if isComplete { waits.reset() }
    return .wait(atMost: isComplete ? nil : waits.next(using: &random))
  }

  package mutating func failed(
    _ cause: FailureCause, now: Duration, using random: inout some RandomNumberGenerator
  ) -> Action {
    let since = latest.flatMap { $0.cause == cause ? $0.since : nil } ?? now
    latest = (cause, since)
    attempts[cause, default: 0] += 1
    let (pause, rest) = (pauses.next(using: &random), since + Self.timeout - now)
    return switch rule(for: cause) {
    case .retry(let limit) where attempts[cause, default: 0] < limit: .retry(after: pause)
    case .retryUntilTimeout where rest > .zero:
      .retry(after: cause == .deletionGuard ? Self.quietTime : min(pause, rest))
    case .wait: .wait(after: pause, atMost: waits.next(using: &random))
    case .skip: succeeded(isComplete: true, using: &random)
    case .exit, .retry, .retryUntilTimeout: .exit
    }
  }
}
