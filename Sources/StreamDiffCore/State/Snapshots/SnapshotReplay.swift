/// Tells the snapshots that a member takes with its group from those that it replays while it catches up.
///
/// A snapshot mark carries no time. But a mark that follows a linearizable read was committed after that read began, so
/// a recent read proves that the mark is recent.
package struct SnapshotReplay: Sendable {
  package enum Origin: Hashable, Sendable {
    case live
    /// The newest snapshot in the log that the member has replayed. The age of its state is unknown.
    case replayed
    /// Replayed, and followed by a later snapshot.
    case superseded
  }

  /// The time between two reads.
  package static let period = Duration.milliseconds(500)
  /// How long a read counts as recent.
  package static let tolerance = Duration.seconds(5)

  /// When the last successful read began.
  private var confirmed: Duration?
  private var lastReplayed: (index: LogIndex, time: Duration)?
  private var newest = LogIndex.zero

  package init() {}

  package mutating func confirmed(readBegunAt time: Duration) { confirmed = max(confirmed ?? time, time) }

  package mutating func reached(_ index: LogIndex, now: Duration) {
    newest = index
    if confirmed.map({ now - $0 > Self.tolerance }) ?? true { lastReplayed = (index, now) }
  }

  /// - Returns: `nil` until the member has caught up, because a later snapshot may still follow.
  package func origin(of index: LogIndex) -> Origin? {
    guard let lastReplayed, index <= lastReplayed.index else { return .live }
    if index < newest { return .superseded }
    guard let confirmed, confirmed >= lastReplayed.time else { return nil }
    return .replayed
  }
}
