package import StreamDiffCore
package import StreamDiffFiles

/// One version of a repository, as a restore reads it. It reads no patches.
package struct RepositoryRestoreSource: RestoreSource {
  private let catalog: Catalog
  package let version: RepositoryManifest
  package let manifest: SnapshotManifest
  private var tables: [KeyspaceName: HistoryTable]
  private var published: [KeyspaceName: PublishedHistory] = [:]
  private var ledger: HeadLedger = HeadLedger()
  /// Why the tags of a keyspace cannot be read.
  package private(set) var unreadableTags: [KeyspaceName: String] = [:]
  /// Whether the source lacks withdrawals or tags.
  package private(set) var isIncomplete: Bool = false

  init(_ catalog: Catalog, _ version: RepositoryManifest, tables: [KeyspaceName: HistoryTable] = [:]) {
    self.catalog = catalog
    self.version = version
    self.tables = tables
    var index = LogIndex.zero
    if case .backup(let backedUp, _) = version.origin { index = backedUp }
    let keyspaces = version.keyspaces.map {
      SnapshotManifest.Keyspace(
        name: $0.name, kind: $0.kind, position: $0.position, hasUnfinishedPush: $0.hasUnfinishedPush
      ).with(deadlines: version[$0.name.deadlines]?.position)
    }
    manifest = SnapshotManifest(index: index, kind: .export, created: version.time, keyspaces: keyspaces)
  }

  /// Reads the head, the version's manifest, and the tags of its keyspaces. The tags of the head become those of pushed
  /// keyspaces, unless `selector` names an older version.
  /// - Parameters:
  ///   - selector: `nil` for the `DefaultVersion`, or for all tagged versions of pushed keyspaces.
  ///   - needsVersions: whether unreadable tags are an error.
  ///   - onlyContent: whether the caller restores no tags, so that the head's must choose the version.
  package init(
    _ repository: Repository, at selector: RepositoryHead.Selector?, needsVersions: Bool = false,
    onlyContent: Bool = false
  ) async throws {
    let catalog = try await repository.read()
    var chosen: RepositoryHead.Selector = selector ?? .latest
    if selector == nil {
      let takesTags = onlyContent ? false : try await catalog.manifest(at: .latest).origin == .push
      if !takesTags { chosen = try await catalog.defaultSelector() }
    }
    self.init(catalog, try await catalog.manifest(at: chosen))
    if version.origin != .push {
      try await readTables()
    } else if chosen == .latest, !onlyContent {
      try await readPublishedTags()
    }
    if needsVersions, let symptom = unreadableTags.values.min() {
      throw RepositoryError(.damaged, "\(symptom); --no-versions restores the content without its tags")
    }
  }

  private mutating func readTables() async throws {
    let versioned: [RepositoryManifest.Keyspace] = version.keyspaces.filter { $0.history != nil }
    guard !versioned.isEmpty else { return }
    isIncomplete = version.listedKeyspaces.contains { $0.keptVersions != nil && $0.history == nil }
    async let fetched = catalog.fetchedLedger()
    let read = try await CodecThreads.map(versioned) { [catalog] keyspace -> (HistoryTable?, String?) in
      do { return (try await catalog.historyTable(of: keyspace), nil) } catch {
        guard let symptom = RepositoryError.symptom(ofUnreadableObjectIn: error) else { throw error }
        return (nil, symptom)
      }
    }
    take(try await fetched)
    for (keyspace, result) in zip(versioned, read) {
      (tables[keyspace.name], unreadableTags[keyspace.name]) = result
    }
  }

  private mutating func readPublishedTags() async throws {
    take(try await catalog.fetchedLedger())
    let (head, releases) = (catalog.head, ledger.releases)
    guard !head.tags.isEmpty || !releases.isEmpty else { return }
    let numbers = Set(head.tags.map(\.version))
    let older = head.versions.dropLast().filter { numbers.contains($0.number) }
    let manifests: [RepositoryManifest]
    do {
      manifests = try await CodecThreads.map(older) { [catalog] in try await catalog.manifest(of: $0) }
    } catch {
      guard let symptom = RepositoryError.symptom(ofUnreadableObjectIn: error) else { throw error }
      for keyspace in version.keyspaces { unreadableTags[keyspace.name] = symptom }
      return
    }
    for keyspace in version.keyspaces {
      let history = PublishedHistory(
        of: keyspace, in: manifests + [version], tags: head.tags, ledger: releases)
      published[keyspace.name] = history
      guard !history.omittedTags.isEmpty else { continue }
      isIncomplete = true
      catalog.repository.warn(
        "warning: a server cannot keep all tags of keyspace \(keyspace.name), so these are left out: "
          + history.omittedTags.map(\.description).joined(separator: ", "))
    }
  }

  /// A restore is urgent, and the storage may be read-only, so it goes on after damage.
  private mutating func take(_ fetched: FetchedLedger) {
    ledger = fetched.current
    guard let damage = fetched.damage else { return }
    isIncomplete = true
    catalog.repository.warn("warning: earlier withdrawals are unknown, because \(damage.symptom)")
  }

  package var histories: [KeyspaceName: TaggedHistory] {
    var histories = published.mapValues(\.history)
    for (name, table) in tables {
      histories[name] = table.history
      histories[name]?.ledger = ledger.releases(of: name, inBackup: version.version)
    }
    return histories
  }

  package var ancestors: [Lineage.Mark] {
    if case .backup(_, let history?) = version.origin { history.marks } else { [] }
  }

  package var versionedKeyspaces: [KeyspaceName] {
    version.listedKeyspaces.filter { $0.keptVersions != nil || published[$0.name] != nil }.map(\.name)
  }

  package func readChanges(
    ofVersion offset: Int, in name: KeyspaceName,
    _ consume: @escaping @Sendable ([VersionChange]) throws -> Void
  ) async throws {
    if let history = published[name] {
      return try await history.readChanges(ofVersion: offset, in: catalog, consume)
    }
    let parts: [ObjectReference] = tables[name]?.segments[offset].flatMap(\.values) ?? []
    try await CodecThreads.pipeline(parts, { [catalog] in try await catalog.changes(in: $0) }) { changes in
      try await FileThreads.run { () throws in try consume(changes) }
    }
  }

  package var topModes: [KeyspaceName: TopMode] {
    let closed = version.keyspaces.filter { $0.topMode != .open && manifest[.reserved] == nil }
    return Dictionary(uniqueKeysWithValues: closed.map { ($0.name, $0.topMode) })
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
