import StreamDiffCore
import Synchronization

/// Counts the deletions of a following mirror from the sizes that its source announces, before the target sees a round. It runs
/// in the client, so that the count survives leader changes.
final class MirrorDeletions: Sendable {
  private let tally: DeletionTally
  private let stops: Bool
  private let previous = Mutex<Int?>(nil)

  init(stops: Bool, warn: @escaping @Sendable (String) -> Void) {
    tally = DeletionTally(stops: stops, warn: warn)
    self.stops = stops
  }

  /// Starts from the target's size, so that a new process also counts what the source lost while no mirror ran.
  func begin(at count: Int?) { previous.withLock { $0 = $0 ?? count } }

  /// - Throws: why the mirror must stop before this round.
  func check(_ origin: MirrorOrigin) throws {
    if stops, origin.root == nil {
      throw ClientFailure(
        .refused,
        "source: its release cannot count deletions: upgrade it, or leave out --stop-on-mass-deletion")
    }
    guard let count = origin.count else { return }
    guard let before = previous.withLock({ exchange(&$0, with: count) }) else { return }
    try tally.count(from: before, to: count, noun: origin.kind == .directory ? "files" : "entries")
  }
}
