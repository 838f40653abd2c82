/// The state of a replica at one index, which it keeps readable for the holder of a lease. Unlike a snapshot, a view needs
/// no log entry and no flush, and ends with its lease.
package struct LeasedView: Hashable, Sendable {
  /// The most bytes of `histories` that a server sends, so that the view fits in one message.
  package static let historyBytes = 2 << 20

  package var lease: String
  /// Lists only the keyspaces that the holder may read.
  package var manifest: SnapshotManifest
  package var origin: ExportOrigin
  /// For each versioned keyspace, how many versions it keeps. The view shows the published one.
  package var keptVersions: [KeyspaceName: Int]
  /// For each keyspace that is versioned, or was so before a restore.
  package var lastVersions: [KeyspaceName: LastVersion] = [:]
  /// The versions that a pull from the view can name, for each versioned keyspace.
  package var histories: [KeyspaceName: TaggedHistory] = [:]
  /// For each directory keyspace, the rights that all of its versions in the view grant.
  package var topModes: [KeyspaceName: TopMode] = [:]
  /// Whether the holder may read every keyspace, including those that do not exist yet.
  package var isComplete: Bool

  package init(
    lease: String, manifest: SnapshotManifest, origin: ExportOrigin, keptVersions: [KeyspaceName: Int],
    isComplete: Bool
  ) {
    self.lease = lease
    self.manifest = manifest
    self.origin = origin
    self.keptVersions = keptVersions
    self.isComplete = isComplete
  }
}
