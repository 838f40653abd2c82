import StreamDiffCore
import Synchronization

/// Samples the end of a replica's log for as long as the object lives, to report each member's lag as a time.
final class LagClock: Sendable {
  private static let interval = Duration.milliseconds(500)

  private let timeline = Mutex(LogTimeline())

  init(_ replica: Replica) {
    guard replica.members != nil else { return }
    Task { [weak self, weak replica] in
      while (try? await Task.sleep(for: Self.interval)) != nil, let self, let replica {
        let lastIndex = replica.raft.lastIndex
        self.timeline.withLock { $0.record(lastIndex: lastIndex, now: replica.now) }
      }
    }
  }

  /// The age of the oldest entry that a member at `match` lacks.
  func lag(behind match: LogIndex, now: Duration) -> Duration {
    max(.zero, timeline.withLock { $0.age(after: match, now: now) })
  }
}
