import StreamDiffCore
import Synchronization

/// Adds up the deletions of a continuous copy across its rounds, and warns or stops when they amount to a wipe.
///
/// A new process counts from the destination's present size. A mirror also counts the deletions that were made while it
/// was stopped.
package final class DeletionTally: Sendable {
  private static let window = Duration.seconds(3600)

  package let stops: Bool
  /// Set while an earlier refusal stands.
  private let forbidsLoss: Bool
  private let warn: @Sendable (String) -> Void
  private let began = ContinuousClock.now
  private let recent = Mutex(MassDeletionGuard(window: window))
  /// What the last round has left in a copy that expires keys by itself.
  private let left = Mutex((entries: 0, deadlines: 0))
  /// The files that earlier rounds of a push have replaced by links out of the tree.
  private let hollowed = Mutex(Set<Int>())

  package init(stops: Bool, forbidsLoss: Bool = false, warn: @escaping @Sendable (String) -> Void) {
    self.stops = stops
    self.forbidsLoss = forbidsLoss
    self.warn = warn
  }

  /// Counts a round of a copy that expires keys by itself. The keys that it has expired since the last round are not lost.
  /// - Parameter deadlines: at most so many of the entries have a deadline after this round.
  package func count(from before: Int, to after: Int, deadlines: Int) throws(SyncLocalError) {
    let last = left.withLock { exchange(&$0, with: (after, deadlines)) }
    recent.withLock { $0.expire(min(max(last.entries - before, 0), last.deadlines)) }
    try count(from: before, to: after, noun: "entries")
  }

  /// Counts a round of a push. A link out of the tree does not make up for the file that it replaces.
  /// - Parameter files: how many the source has.
  func count(_ round: DeletionGuard.Round, leaving files: Int) throws(SyncLocalError) {
    let before = files - round.added + round.plan.removedFiles - round.hollowed.count
    guard !round.hollowed.isEmpty else { return try count(from: before, to: files, noun: round.fileNoun) }
    let links = hollowed.withLock { hollowed in
      hollowed.formUnion(round.hollowed)
      return min(hollowed.count, files)
    }
    do {
      try count(from: before - links + round.hollowed.count, to: files - links, noun: round.fileNoun)
    } catch {
      throw round.explaining(error)
    }
  }

  /// Counts a round before its first deletion. Only the net loss counts, so a rename within the round does not.
  /// - Parameters:
  ///   - deletions: how many entries the round deletes that are not due. The rest of its loss is expiry.
  ///   - noun: what is counted, in the plural.
  /// - Throws: `.tooManyDeletions` if the copy must stop.
  package func count(from before: Int, to after: Int, deletions: Int = .max, noun: String)
    throws(SyncLocalError)
  {
    guard after < before else { return recent.withLock { $0.grow(by: after - before) } }
    let deleted = min(before - after, deletions)
    recent.withLock { $0.expire(before - after - deleted) }
    guard deleted > 0 else { return }
    let now = began.duration(to: .now)
    let found = recent.withLock { $0.loss(deleting: deleted, leaving: after, now: now) }
    guard found != nil || forbidsLoss else { return }
    let loss = (deleted: found?.deleted ?? deleted, peak: found?.peak ?? before)
    let finding =
      "the source has lost \(loss.deleted) of \(loss.peak) \(noun) "
      + (forbidsLoss ? "during a hold" : "within \(TimeSpan(Self.window))")
    guard !stops else {
      var error = SyncLocalError(
        .tooManyDeletions(count: loss.deleted, of: loss.peak),
        "\(finding), so --stop-on-mass-deletion keeps the \(before) that the copy still has")
      error.spansRounds = true
      throw error
    }
    // The next warning needs another loss of more than half.
    recent.withLock { $0 = MassDeletionGuard(window: Self.window) }
    warn("\(finding), and the copy follows it; --stop-on-mass-deletion would stop here")
  }
}
