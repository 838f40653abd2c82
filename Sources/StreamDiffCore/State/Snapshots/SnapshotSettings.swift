/// The tunables of automatic snapshots. `nil` is written as "auto".
package struct SnapshotSettings: Hashable, Sendable {
  package enum Profile: String, CaseIterable, Sendable {
    case `default`, throughput, edge, strict, off
  }

  package var profile = Profile.default
  package var entries: UInt64?
  package var gap: UInt64?
  /// Bytes logged since the last snapshot that make the next one due.
  package var unflushed: UInt64 = 64 << 20
  /// The shortest time between two snapshots.
  package var interval = Duration.seconds(10)
  /// Whether the operator has set `interval`.
  package var isIntervalChosen = false
  /// The automatic snapshots that the operator wants to keep; `nil` if that is not set.
  package var keep: Int?
  /// Disk space that automatic snapshots may pin; a tenth of the disk by default.
  package var budget: UInt64?

  package init() {}

  package var keptCount: Int { keep ?? 3 }

  /// The time between the backups of a server with a snapshot hook; `nil` if the operator has set no interval, or has
  /// chosen another trigger.
  package var backupInterval: Duration? {
    isIntervalChosen && entries == nil && profile == .default ? interval : nil
  }

  /// Log entries since the last snapshot that make the next one due.
  package var dueEntries: UInt64 {
    if let entries { return entries }
    return switch profile {
    case .default, .off: 10_000
    case .throughput: 4000
    case .edge: 1000
    case .strict: 9000
    }
  }

  /// Committed entries that may be waiting to be applied when a snapshot starts.
  package var allowedGap: UInt64 { gap ?? min(5000, dueEntries) }
}
