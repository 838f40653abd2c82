import StreamDiffCore
import Synchronization

/// Counts the deletions of a following mirror from the sizes that its source announces, before the target sees a round. It runs
/// in the client, so that the count survives leader changes.
final class MirrorDeletions: Sendable {
  private let tally: DeletionTally
  private let previous = Mutex<Int?>(nil)
  /// Until the first round of a call: the target's keys that are not due, if any are.
  private let unexpired = Mutex<Int?>(nil)

  init(stops: Bool, warn: @escaping @Sendable (String) -> Void) {
    tally = DeletionTally(stops: stops, warn: warn)
  }

  /// Starts from the target's size, so that a new process also counts what the source lost while no mirror ran.
  func begin(at count: Int?, dueKeys: Int) {
    previous.withLock { $0 = $0 ?? count }
    unexpired.withLock { $0 = dueKeys > 0 ? count.map { $0 - dueKeys } : nil }
  }

  /// - Throws: why the mirror must stop before this round.
  func check(_ origin: MirrorOrigin) throws {
    guard let count = origin.count else { return }
    guard let before = previous.withLock({ exchange(&$0, with: count) }) else { return }
    // In a first round the source does not know the target's keys. A due key that it has refreshed counts as a new entry.
    let deletions = unexpired.withLock { $0.take() }.map { max(0, $0 - count) } ?? origin.deletedCount
    try tally.count(
      from: before, to: count, deletions: deletions ?? .max,
      noun: origin.kind == .directory ? "files" : "entries")
  }
}
