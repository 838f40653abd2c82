package import StreamDiffCore

/// The keyspaces from which a new data directory is built: an export, or a version in a repository.
package protocol RestoreSource: Sendable {
  /// Visits some entries. May block.
  typealias Batch = @Sendable (_ visit: ExportReader.Visitor) throws -> Void

  var manifest: SnapshotManifest { get }
  /// For each keyspace that was versioned.
  var lastVersions: [KeyspaceName: LastVersion] { get }

  /// Passes every entry of a keyspace to `consume` once, in any order, and one batch at a time.
  /// - Parameter keyspace: one of `manifest.storedKeyspaces`.
  func readBatches(
    of keyspace: SnapshotManifest.Keyspace, meter: ScanMeter,
    _ consume: (@escaping Batch) async throws -> Void
  ) async throws
}

extension ExportReader: RestoreSource {
  package func readBatches(
    of keyspace: SnapshotManifest.Keyspace, meter: ScanMeter,
    _ consume: (@escaping Batch) async throws -> Void
  ) async throws {
    try await consume { visit in try read(keyspace, meter: meter, visit) }
  }
}
