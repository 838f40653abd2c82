import StreamDiffCore
import StreamDiffFiles

/// Uploads one keyspace in a round of a backup, with its deadlines and with every tagged version that is whole.
struct KeyspaceBackup: Sendable {
  /// What the keyspaces of one new version share.
  struct Round: Sendable {
    let view: LeasedView
    let latest: VersionWriter.Latest
    let lost: LostObjects?
    let options: BackupOptions
    let cache: ContentCache
    let uploader: ObjectUploader

    /// The entry on which the new one builds.
    func base(of name: KeyspaceName) -> RepositoryManifest.Keyspace? {
      options.isFull || lost?.keyspaces.contains(name) == true ? nil : latest.manifest?[name]
    }

    /// The latest version, unless the storage has lost objects of this keyspace.
    func intactCopy(of name: KeyspaceName) -> RepositoryManifest? {
      [name, name.deadlines].contains { lost?.keyspaces.contains($0) == true } ? nil : latest.manifest
    }
  }

  struct Outcome: Sendable {
    /// The entries for the new manifest.
    var entries: [RepositoryManifest.Keyspace] = []
    var gaps: BackupGaps = BackupGaps()
    /// The server's damage, if it has left nothing to add to the repository's last copy.
    var damage: ClientFailure?
  }

  /// A keyspace up to this size waits longer for round trips than for its bytes, and needs little memory.
  private static let smallBytes: Int = 2 << 20
  /// The small keyspaces that are copied at once.
  private static let width: Int = 8
  /// Reads the repository for the merges that the server cannot supply.
  private static let mergePool: ReadPool = ReadPool(threads: 2, queued: 64)

  let keyspace: SnapshotManifest.Keyspace
  let round: Round
  let reader: BackupReader

  private var name: KeyspaceName { keyspace.name }

  private var isSmall: Bool {
    let older: Int = round.view.histories[name]?.older.reduce(0) { $0 &+ $1.position.bytes } ?? 0
    return keyspace.bytes &+ older <= Self.smallBytes
  }

  /// Copies several small keyspaces at once, and then each large one alone.
  /// - Returns: the outcomes in the order of `backups`.
  static func run(_ backups: [KeyspaceBackup], _ pull: @escaping BackupSource.Pull) async throws -> [Outcome]
  {
    var outcomes = [Outcome](repeating: Outcome(), count: backups.count)
    try await withThrowingTaskGroup(of: (Int, Outcome).self) { group in
      for (started, index) in backups.indices.filter({ backups[$0].isSmall }).enumerated() {
        if started >= width, let (ended, outcome) = try await group.next() { outcomes[ended] = outcome }
        group.addTask { (index, try await backups[index].outcome(pull)) }
      }
      for try await (ended, outcome) in group { outcomes[ended] = outcome }
    }
    for index in backups.indices where !backups[index].isSmall {
      outcomes[index] = try await backups[index].outcome(pull)
    }
    return outcomes
  }

  private func outcome(_ pull: BackupSource.Pull) async throws -> Outcome {
    var gaps = BackupGaps()
    do {
      let entries = try await run(pull, noting: &gaps)
      return Outcome(entries: entries, gaps: gaps)
    } catch let failure as ClientFailure where failure.isStoredDamage {
      let entries = keepLastCopy(noting: &gaps)
      return Outcome(entries: entries, gaps: gaps, damage: failure)
    }
  }

  /// - Throws: the server's damage, if it leaves nothing to add to the repository's last copy.
  private func run(_ pull: BackupSource.Pull, noting gaps: inout BackupGaps) async throws
    -> [RepositoryManifest
    .Keyspace]
  {
    defer { if !round.options.isContinuous { forgetContent() } }
    guard let history = round.view.histories[name] else { return try await writeWithoutVersions(pull) }
    reader.forgetAttempts(exceptAt: history.versions.map(\.number))
    var (entry, remaining) = try await writeNewest(of: history, pull)
    remaining = remaining.without(
      remaining.older.map(\.number).filter { reader.recentFailure(at: $0) != nil })
    let update = HistoryUpdate(
      history: remaining, keyspace: entry, catalog: round.latest.catalog, cache: round.cache,
      uploader: round.uploader, reader: reader)
    let (stored, saved) = try await update.run(after: round.base(of: name), pull)
    entry.history = stored
    gaps.add(versionsOf: history, missingFrom: saved, in: name)
    return [entry]
  }

  /// Keeps the keyspace and its deadlines as the latest version has them, or records that it is missing.
  private func keepLastCopy(noting gaps: inout BackupGaps) -> [RepositoryManifest.Keyspace] {
    forgetContent()
    guard let previous = round.intactCopy(of: name), let old = previous[name] else {
      gaps.add(.keyspace, of: name)
      return []
    }
    let earlier = previous.gaps[name]
    for loss in earlier { gaps.add(loss, of: name) }
    if !earlier.contains(where: { if case .changes = $0 { true } else { false } }) {
      gaps.add(.changes(since: previous.version), of: name)
    }
    return [old, previous[name.deadlines]].compactMap(\.self)
  }

  private func forgetContent() {
    round.cache.forget(name)
    round.cache.forget(name.deadlines)
  }

  private func writeWithoutVersions(_ pull: BackupSource.Pull) async throws -> [RepositoryManifest.Keyspace] {
    try await reader.attempt(at: nil) {
      var entries: [RepositoryManifest.Keyspace] = []
      for content in [keyspace, keyspace.deadlineKeyspace].compactMap(\.self) {
        entries.append(try await write(content, at: nil, pull))
      }
      return entries
    }.get()
  }

  /// Uploads the newest version that is whole.
  /// - Returns: its entry, and the history that ends with it.
  private func writeNewest(of history: TaggedHistory, _ pull: BackupSource.Pull) async throws -> (
    RepositoryManifest.Keyspace, TaggedHistory
  ) {
    let newest = history.head.number
    let damage: ClientFailure
    switch try await reader.attempt(at: newest, { try await write(keyspace, at: newest, pull) }) {
    case .success(let entry): return (entry, history)
    case .failure(let failure): damage = failure
    }
    let previous = round.intactCopy(of: name)
    let saved = try await savedHistory(of: previous?[name])
    for fallback in history.fallbacks(downTo: saved?.head) {
      let (number, content) = (fallback.head.number, keyspace.at(fallback.head))
      if let previous, let old = previous[name], old.position == content.position {
        // The last copy also has the tags that have since moved to a damaged version.
        if saved?.includes(fallback) == true, !previous.gaps.lacksNewestVersion(of: name) { break }
        return (old.describing(content, in: round.view), fallback)
      }
      let result = try await reader.attempt(at: number) { try await write(content, at: number, pull) }
      if case .success(let entry) = result { return (entry, fallback) }
    }
    throw damage
  }

  private func savedHistory(of entry: RepositoryManifest.Keyspace?) async throws -> TaggedHistory? {
    guard let entry else { return nil }
    do { return try await round.latest.catalog.historyTable(of: entry)?.history } catch {
      guard let symptom = RepositoryError.symptom(ofUnreadableObjectIn: error) else { throw error }
      reader.observer.warn(
        "cannot read the versions of keyspace \(name) in the last backup, because \(symptom)")
      return nil
    }
  }

  // MARK: Layers

  /// Pulls content over the layers that it keeps. One pull thus writes the changes, and replaces the other layers.
  private func write(
    _ content: SnapshotManifest.Keyspace, at version: VersionNumber?, _ pull: BackupSource.Pull
  )
    async throws -> RepositoryManifest.Keyspace
  {
    let old = round.base(of: content.name)
    if let old, old.kind == content.kind, old.position == content.position {
      return old.describing(content, in: round.view)
    }
    let update = KeyspaceUpdate(
      of: content.name, content.kind, after: old, in: round.latest.catalog, cache: round.cache)
    func writeChanges() async throws -> RepositoryManifest.Keyspace {
      try await write(content, overLayers: update.layerCount, with: update) {
        try await reader.read(content, at: version, into: $0, pull)
      }
    }
    let kept = update.keptLayers(liveBytes: content.bytes)
    guard kept < update.layerCount else { return try await writeChanges() }
    do {
      return try await write(content, overLayers: kept, with: update) {
        try await reader.pull(content, at: version, into: $0, pull)
      }
    } catch let failure as ClientFailure where failure.isStoredDamage {
      // The layers that the merge replaces may have the damaged value.
      let entry = try await writeChanges()
      reader.warn(ofBypassed: failure)
      return try await update.mergingEarlierLayers(of: entry, uploader: round.uploader, pool: Self.mergePool)
    }
  }

  private func write(
    _ content: SnapshotManifest.Keyspace, overLayers kept: Int, with update: KeyspaceUpdate,
    _ fill: (LayerSink) async throws -> Void
  ) async throws -> RepositoryManifest.Keyspace {
    let base = try await update.content(layers: kept)
    let written = try await update.write(over: base, uploader: round.uploader, fill).content
    guard written.position == content.position else {
      throw ClientFailure(
        .verification,
        "keyspace \(content.name) arrived with root \(written.position.root) instead of \(content.root), "
          + "so no version was written: check the server with `streamdiff verify --deep`")
    }
    let patches = round.options.writesPatches && !content.name.isHidden
    let entry = try await update.entry(for: written, patches: patches, uploader: round.uploader)
    if content.hasUnfinishedPush {
      reader.observer.warn(
        "keyspace \(content.name) has an unfinished push, so its files may be from two versions; the backup records that"
      )
    }
    return entry.describing(content, in: round.view)
  }
}
