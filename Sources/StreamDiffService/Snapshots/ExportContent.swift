import StreamDiffCore
import StreamDiffStorage
import StreamDiffFiles

/// What an export holds of a view: everything, unless `ExportCheck` has found damage.
struct ExportContent: Sendable {
  /// Shows the newest version that the export has of each keyspace.
  private(set) var view: StateView
  /// The keyspaces to export, as they are in `view`.
  private(set) var manifest: SnapshotManifest
  private(set) var gaps: BackupGaps = BackupGaps()
  private var checkedHistories: [KeyspaceName: TaggedHistory] = [:]

  init(_ manifest: SnapshotManifest, in view: StateView) {
    self.manifest = manifest
    self.view = view
  }

  /// The versions to export; `nil` if the keyspace has none. Blocks.
  func history(of name: KeyspaceName) throws -> TaggedHistory? {
    try checkedHistories[name] ?? view.taggedHistory(of: name)
  }

  mutating func leaveOut(_ name: KeyspaceName) {
    manifest.keyspaces.removeAll { $0.name == name }
    gaps.add(.keyspace, of: name)
  }

  /// Leaves out the versions of `history` that `saved` lacks.
  /// - Parameter pinned: `view`, with the keyspace at the newest version of `saved`.
  mutating func limit(
    _ name: KeyspaceName, to saved: TaggedHistory, of history: TaggedHistory, shownBy pinned: StateView
  ) {
    checkedHistories[name] = saved
    gaps.add(versionsOf: history, missingFrom: saved, in: name)
    guard saved.head != history.head else { return }
    view = pinned
    manifest.keyspaces = manifest.keyspaces.map { $0.name == name ? $0.at(saved.head) : $0 }
  }
}
