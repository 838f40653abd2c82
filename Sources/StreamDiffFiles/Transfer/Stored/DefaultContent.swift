package import StreamDiffCore

/// A backup as a restore without versions takes it. Readers of such a keyspace cannot choose, so it gets the content of `stable`,
/// and the newest only if the backup has no readable `stable`.
package struct DefaultContent: RestoreSource {
  package private(set) var manifest: SnapshotManifest
  private let backup: any VersionBackup
  /// For each keyspace whose `stable` differs from the newest version, what turns that into it.
  private var changes: [KeyspaceName: ChangeLayer] = [:]

  package init(of backup: any VersionBackup) async throws {
    self.backup = backup
    manifest = backup.manifest
    let histories = backup.histories
    for (position, keyspace) in backup.manifest.keyspaces.enumerated() where keyspace.name != .reserved {
      guard let stable = histories[keyspace.name]?.versions.version(.tag(.stable)),
        stable.root != keyspace.root
      else {
        continue
      }
      do {
        let channels = try BackupChannels(of: keyspace.name, in: backup, named: "the backup")
        changes[keyspace.name] = try await channels.contents(of: [stable], meter: ScanMeter())[0].changes
        manifest.keyspaces[position] = keyspace.at(stable)
      } catch {
        // The restored manifest shows the caller that this keyspace has the newest content.
        guard ClientFailure(error).kind == .verification else { throw error }
      }
    }
  }

  package var ancestors: [Lineage.Mark] { backup.ancestors }
  package var lastVersions: [KeyspaceName: LastVersion] { backup.lastVersions }
  package var histories: [KeyspaceName: TaggedHistory] { [:] }
  package var versionedKeyspaces: [KeyspaceName] { backup.versionedKeyspaces }
  package var topModes: [KeyspaceName: TopMode] { backup.topModes }
  package var isInKeyOrder: Bool { backup.isInKeyOrder }

  package func readChanges(
    ofVersion offset: Int, in name: KeyspaceName,
    _ consume: @escaping @Sendable ([VersionChange]) throws -> Void
  ) async throws {
    preconditionFailure("\(name) has no older versions")
  }

  package func readBatches(
    of keyspace: SnapshotManifest.Keyspace, meter: ScanMeter,
    _ consume: (@escaping Batch) async throws -> Void
  ) async throws {
    guard let layer = changes[keyspace.name], let newest = backup.manifest[keyspace.name] else {
      return try await backup.readBatches(of: keyspace, meter: meter, consume)
    }
    try await backup.readBatches(of: newest, meter: meter) { batch in
      try await consume { visit in
        try withoutActuallyEscaping(visit) { visit in
          try batch { key, value, digest in
            guard try layer.change(of: key.withUnsafeBufferPointer { Array($0) }) == nil else { return }
            try visit(key, value, digest)
          }
        }
      }
    }
    var start: [UInt8]? = []
    while let lower = start {
      let page = try await FileThreads.run { () throws in try Self.page(of: layer, from: lower) }
      start = page.last.map { $0.key + [0] }
      try await consume { visit in
        for change in page {
          guard let put = change.put, let value = try layer.value(of: change) else { continue }
          let key: [UInt8] = change.key
          try visit(key.span, value.span, put.digest)
        }
      }
    }
  }

  /// A restore may hold a whole batch in memory.
  private static let batchBytes: Int = 4 << 20

  private static func page(of layer: ChangeLayer, from lower: [UInt8]) throws -> [ChangeLayer.Change] {
    var bytes: Int = 0
    return try layer.changes(from: lower, to: nil, limit: SyncLimits.recordsPerRead).prefix { change in
      defer { bytes += change.put?.valueBytes ?? 0 }
      return bytes < batchBytes
    }
  }
}
