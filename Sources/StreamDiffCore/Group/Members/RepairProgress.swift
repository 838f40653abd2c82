/// Follows the attempts of one repair. It decides what the next attempt may reuse, and when to raise an alarm.
package struct RepairProgress: Sendable {
  /// What an attempt does with the local data before it compares trees.
  package enum Preparation: Hashable, Sendable {
    /// Use the entries as they are.
    case reuse
    /// Check every entry against its digest, and rebuild the trees.
    case verify
    /// Discard the new state's files, and write the old state's readable entries into fresh ones.
    case salvage
  }

  package enum Failure: Hashable, Sendable {
    /// A file of the new state cannot be read.
    case damagedFile
    /// The result does not have the target's root.
    case wrongRoot
    /// The local data is not at fault: there is no leader, connection or disk space, for example.
    case other
  }

  /// How long attempts may fail without progress. An election or a restart of the source takes less.
  package static let failureTimeout = Duration.seconds(15)
  /// How long one attempt may run without progress. Verifying a large state takes minutes.
  package static let attemptTimeout = Duration.seconds(600)
  /// Attempts that may fail after doing work. Beyond that, they probably repeat the same work.
  package static let maximumSetbacks = 5

  /// Attempts that may fail in a row while no member is whole. A damaged leader needs about a second to hand over.
  package static let attemptsWithoutSource: Int = 3

  package private(set) var preparation: Preparation
  private var work: UInt64 = 0
  private var lastProgress: Duration
  /// From the first to the latest failure since the last progress.
  private var failing: ClosedRange<Duration>?
  private var setbacks = 0
  private var lastError: String?
  private var failuresWithoutSource: Int = 0

  /// - Parameter isDamaged: `false` for a state that is only behind.
  package init(isDamaged: Bool, now: Duration) {
    preparation = isDamaged ? .verify : .reuse
    lastProgress = now
  }

  /// The preparation is complete and on disk. It must not be repeated: on a large state it outlasts the source's view of
  /// the target, so no attempt would ever finish.
  package mutating func prepared() { preparation = .reuse }

  /// - Parameter total: the entries that all attempts have written so far.
  package mutating func worked(total: UInt64, now: Duration) {
    guard total > work else { return }
    work = total
    lastProgress = now
    failing = nil
  }

  /// Whether no other member can supply what this one lacks, so that it is more useful in service.
  package var isFutile: Bool { failuresWithoutSource >= Self.attemptsWithoutSource }

  package mutating func failed(
    _ failure: Failure, reason: String, others: OtherCopies = .unknown, now: Duration
  ) {
    failuresWithoutSource = others == .unusable ? failuresWithoutSource + 1 : 0
    let hasWorked = failing == nil && work > 0
    if hasWorked || failure != .other { setbacks += 1 }
    failing = (failing?.lowerBound ?? now)...now
    lastError = reason
    switch failure {
    case .damagedFile: preparation = .salvage
    case .wrongRoot: if preparation == .reuse { preparation = .verify }
    case .other: break
    }
  }

  /// The time to wait before the next attempt. Preparations are expensive, so repeated ones slow down.
  package var retryDelay: Duration {
    .seconds(setbacks >= Self.maximumSetbacks && preparation != .reuse ? 10 : 1)
  }

  /// The text for operators; `nil` while the repair advances.
  package func alarm(now: Duration) -> String? {
    let keepsFailing = failing.map { $0.upperBound - $0.lowerBound >= Self.failureTimeout } ?? false
    let cause: String
    if let lastError, keepsFailing || setbacks >= Self.maximumSetbacks {
      cause = lastError
    } else if now - lastProgress >= Self.attemptTimeout {
      cause = "no entry was written for \(Self.attemptTimeout.components.seconds / 60) minutes"
    } else {
      return nil
    }
    return "the repair of this member makes no progress: \(cause); it keeps trying. Check its disk and its "
      + "connections to the other members, or replace it"
  }
}
