package import StreamDiffCore

/// The keyspaces from which a new data directory is built: an export, or a version in a repository.
package protocol RestoreSource: Sendable {
  /// Visits some entries. May block.
  typealias Batch = @Sendable (_ visit: ExportReader.Visitor) throws -> Void

  var manifest: SnapshotManifest { get }
  /// The history that was backed up; see `RestoreRecord`.
  var ancestors: [Lineage.Mark] { get }
  /// For each keyspace that was versioned.
  var lastVersions: [KeyspaceName: LastVersion] { get }
  /// The versions that the backup holds.
  var histories: [KeyspaceName: TaggedHistory] { get }
  /// The keyspaces that were versioned at the time of the backup.
  var versionedKeyspaces: [KeyspaceName] { get }
  /// The modes of the private directories, if the backup lacks `KeyspaceName.reserved`.
  var topModes: [KeyspaceName: TopMode] { get }
  /// Whether `readBatches` passes large batches, each in key order. Otherwise pieces come as they were stored, in file order.
  var isInKeyOrder: Bool { get }

  /// Passes the changes that turn the next version into the one at this offset in `TaggedHistory.older`.
  /// - Parameter consume: is called for one batch at a time, and may block.
  func readChanges(
    ofVersion offset: Int, in name: KeyspaceName,
    _ consume: @escaping @Sendable ([VersionChange]) throws -> Void
  ) async throws

  /// Passes every entry of a keyspace to `consume` once, in any order, and one batch at a time.
  /// - Parameter keyspace: one of `manifest.storedKeyspaces`.
  func readBatches(
    of keyspace: SnapshotManifest.Keyspace, meter: ScanMeter,
    _ consume: (@escaping Batch) async throws -> Void
  ) async throws
}

extension RestoreSource {
  package var isInKeyOrder: Bool { false }
  package var topModes: [KeyspaceName: TopMode] { [:] }
}

extension ExportReader: RestoreSource {
  package var isInKeyOrder: Bool { true }
  package var ancestors: [Lineage.Mark] { content.origin?.marks ?? [] }
  package var versionedKeyspaces: [KeyspaceName] { versions.keys.sorted() }

  package func readChanges(
    ofVersion offset: Int, in name: KeyspaceName,
    _ consume: @escaping @Sendable ([VersionChange]) throws -> Void
  ) async throws {
    try await FileThreads.run { () throws in try visitChanges(ofVersion: offset, in: name, consume) }
  }

  package func readBatches(
    of keyspace: SnapshotManifest.Keyspace, meter: ScanMeter,
    _ consume: (@escaping Batch) async throws -> Void
  ) async throws {
    try await consume { visit in try read(keyspace, meter: meter, visit) }
  }
}

/// A backup from which single versions can be read.
package protocol VersionBackup: RestoreSource {
  var gaps: BackupGaps { get }

  /// The newest version of one of `manifest.keyspaces`.
  func content(of name: KeyspaceName, meter: ScanMeter) async throws -> any SyncSource & DeltaBase

  /// The same version, if the backup can read single entries without checking its root.
  func entries(of name: KeyspaceName) -> ExportEntries?
}

extension VersionBackup {
  package func entries(of name: KeyspaceName) -> ExportEntries? { nil }
}

extension ExportReader: VersionBackup {
  package func entries(of name: KeyspaceName) -> ExportEntries? {
    manifest[name].map { ExportEntries(self, $0) }
  }

  package func content(of name: KeyspaceName, meter: ScanMeter) async throws -> any SyncSource & DeltaBase {
    try await FileThreads.run { () throws in
      try ExportSource(self, keyspace: name, excluding: .none, meter: meter)
    }
  }
}
