package import StreamDiffCore
package import StreamDiffSync

/// One version of a repository, as a restore reads it. It reads no patches.
package struct RepositoryRestoreSource: RestoreSource {
  private let catalog: Catalog
  package let version: RepositoryManifest
  package let manifest: SnapshotManifest
  private var tables: [KeyspaceName: HistoryTable] = [:]
  /// Why the tags of a keyspace cannot be read.
  package private(set) var unreadableTags: [KeyspaceName: String] = [:]

  /// Reads the head, the version's manifest, and the tags of its keyspaces.
  /// - Parameter needsVersions: whether unreadable tags are an error.
  package init(_ repository: Repository, at selector: RepositoryHead.Selector, needsVersions: Bool = false)
    async throws
  {
    catalog = try await repository.read()
    version = try await catalog.manifest(at: selector)
    var index = LogIndex.zero
    if case .backup(let backedUp, _) = version.origin { index = backedUp }
    let keyspaces = version.keyspaces.map { [version] in
      SnapshotManifest.Keyspace(
        name: $0.name, kind: $0.kind, position: $0.position, hasUnfinishedPush: $0.hasUnfinishedPush
      ).with(deadlines: version[$0.name.deadlines]?.position)
    }
    manifest = SnapshotManifest(index: index, kind: .export, created: version.time, keyspaces: keyspaces)
    let versioned: [RepositoryManifest.Keyspace] = version.keyspaces.filter { $0.history != nil }
    let read = try await CodecThreads.map(versioned) { [catalog] keyspace -> (HistoryTable?, String?) in
      do { return (try await catalog.historyTable(of: keyspace), nil) } catch {
        guard !needsVersions, let symptom = RepositoryError.symptom(ofUnreadableObjectIn: error)
        else { throw error }
        return (nil, symptom)
      }
    }
    for (keyspace, result) in zip(versioned, read) {
      (tables[keyspace.name], unreadableTags[keyspace.name]) = result
    }
  }

  package var histories: [KeyspaceName: TaggedHistory] { tables.mapValues(\.history) }

  package var ancestors: [Lineage.Mark] {
    if case .backup(_, let history?) = version.origin { history.marks } else { [] }
  }

  package var versionedKeyspaces: [KeyspaceName] {
    version.listedKeyspaces.filter { $0.keptVersions != nil }.map(\.name)
  }

  package func readChanges(
    ofVersion offset: Int, in name: KeyspaceName,
    _ consume: @escaping @Sendable ([VersionChange]) throws -> Void
  ) async throws {
    let parts: [ObjectReference] = tables[name]?.segments[offset].flatMap(\.values) ?? []
    try await CodecThreads.pipeline(parts, { [catalog] in try await catalog.changes(in: $0) }) { changes in
      try await FileThreads.run { () throws in try consume(changes) }
    }
  }

  package var lastVersions: [KeyspaceName: LastVersion] {
    var versions: [KeyspaceName: LastVersion] = [:]
    for keyspace in version.keyspaces {
      versions[keyspace.name] = keyspace.lastVersion ?? keyspace.keptVersions.map { _ in .unknown }
    }
    return versions
  }

  /// The keyspaces that the preceding version has and this one lacks. `nil` if there are none, or that version is unreadable.
  package func omittedKeyspaces() async -> (names: [KeyspaceName], version: UInt64)? {
    guard let listed = catalog.head.versions.last(where: { $0.number < version.version }),
      let previous = try? await catalog.manifest(of: listed)
    else { return nil }
    let names = previous.keyspaces.map(\.name).filter { version[$0] == nil }
    return names.isEmpty ? nil : (names, listed.number)
  }

  package func readBatches(
    of keyspace: SnapshotManifest.Keyspace, meter: ScanMeter,
    _ consume: (@escaping Batch) async throws -> Void
  ) async throws {
    guard let listed = version[keyspace.name] else { preconditionFailure("\(keyspace.name) is not listed") }
    try await catalog.content(of: listed).forEachEntry { entries in
      try await consume { visit in
        for entry in entries {
          let (key, value) = (entry.key, entry.value)
          try visit(key.span, value.span, entry.digest)
        }
        meter.advance(UInt64(entries.reduce(0) { $0 + $1.key.count + $1.value.count }))
      }
    }
  }
}

extension RepositoryRestoreSource: VersionBackup {
  package var gaps: BackupGaps { version.gaps }

  package func content(of name: KeyspaceName, meter: ScanMeter) async throws -> any SyncSource & DeltaBase {
    guard let listed = version[name] else { preconditionFailure("\(name) is not listed") }
    return try await catalog.content(of: listed)
  }
}
