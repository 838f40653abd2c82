package import StreamDiffCore
package import StreamDiffFiles

/// Takes pushes in place of a server, and publishes each as a version. Other keyspaces stay as they are.
package final class RepositoryPush: PushClient {
  private let writer: VersionWriter
  private let pool: ReadPool
  /// `nil` unless the push is that of `publish`.
  private let release: RepositoryRelease?
  /// The version that comparisons see in place of the latest one.
  private let pin: VersionWriter.Latest?

  private init(
    _ writer: VersionWriter, pool: ReadPool = ReadPool(threads: 2, queued: 64),
    release: RepositoryRelease? = nil,
    pin: VersionWriter.Latest? = nil
  ) {
    self.writer = writer
    self.pool = pool
    self.release = release
    self.pin = pin
  }

  convenience init(for release: RepositoryRelease) {
    self.init(VersionWriter(release.repository, warn: release.warn), release: release)
  }

  func close() async { await FileThreads.run { self.pool.stop() } }

  /// Runs `body` once the head has been read, so that a wrong URL or key fails before any source is scanned.
  package static func with<Value>(
    _ repository: Repository, warn: @escaping @Sendable (String) -> Void,
    _ body: (RepositoryPush) async throws -> Value
  ) async throws -> Value {
    let push = RepositoryPush(VersionWriter(repository, warn: warn))
    let outcome: Result<Value, any Error>
    do {
      try await push.open()
      let value = try await body(push)
      outcome = .success(value)
    } catch {
      outcome = .failure(error)
    }
    await push.close()
    return try outcome.get()
  }

  package var storesDeadlines: Bool { false }
  package var hasVersionsPerKeyspace: Bool { false }
  package var destination: String {
    let address = writer.repository.store.address
    guard case .directory(let path) = address.location else { return address.description }
    return PathText.resolved(path) ?? path
  }
  package var secrets: [PullInput] {
    writer.repository.inputs.filter { $0.isSecret || $0.isRepository || $0.isAuthority }
  }
  package func secretSearch() -> SecretSearch? { SecretSearch(for: writer.repository.secrets) }
  package var sendsPatches: Bool { false }
  package var baseFallback: String { "is not used, so the push downloads what its patch needs" }
  package var acceptsEarlyPush: (@Sendable (KeyspaceName) async throws -> Bool)? { nil }

  package var bytesSent: UInt64 { UInt64(writer.repository.store.meter.counts.bytesWritten) }
  package var bytesReceived: UInt64 { UInt64(writer.repository.store.meter.counts.bytesRead) }

  package func open() async throws(ClientFailure) {
    do { _ = try await latest(isFresh: true) } catch { throw ClientFailure(error) }
  }

  package func isArchive(_ keyspace: KeyspaceName) async throws -> Bool {
    try await latest().manifest?[keyspace]?.isArchive == true
  }

  package func versionLog(of keyspace: KeyspaceName) -> VersionLog? { nil }

  /// Every push to a repository is atomic, and removes no version.
  package func retainedSizes(of paths: [[UInt8]], in keyspace: KeyspaceName, after request: PublishRequest)
    async throws -> [[UInt8]: UInt64]?
  {
    let latest = try await latest()
    guard let previous = latest.manifest?[keyspace] else { return nil }
    let content = try await writer.cache.content(
      of: previous, layers: previous.layers.count, in: latest.catalog)
    return try await pool.run { try content.fileSizes(of: paths.filter(content.hasRecord)) }
  }

  package func withdrawal(of root: Digest, from tag: VersionTag, in keyspace: KeyspaceName) async throws
    -> ReleaseLedger.Withdrawal?
  {
    try await latest().catalog.withdrawal(of: root, from: tag)
  }

  /// A writer waits for a large upload within `push`.
  package func awaitTurn(_ options: SenderOptions) -> Bool { true }

  package func refusal(ofDryRun options: SenderOptions, _ run: DryRun) async throws -> ClientFailure? {
    if options.publish?.isIncomplete == true { throw PublishRequest.incompleteSource }
    let latest = try await latest()
    let previous = latest.manifest?[options.keyspace]
    do {
      _ = try Self.tags(for: options, after: latest, addsVersion: previous?.position.root != run.sourceRoot)
    } catch {
      return ClientFailure(error)
    }
    return Self.refusal(of: options, after: previous)
  }

  package func push(_ source: some SyncSource, options: SenderOptions) async throws(ClientFailure)
    -> SyncReport
  {
    do {
      if options.publish?.isIncomplete == true { throw PublishRequest.incompleteSource }
      precondition(pin == nil, "a push builds only on the latest version")
      try await release?.createIfVacant()
      return try await writer.retryingLostSwaps {
        // Each attempt starts from a published version, so its deletions are counted anew.
        var session = options
        session.session = .random()
        session.rules.deletionGuard = DeletionGuard()
        session.publish = nil
        session.base = nil
        options.meter.stage.begin(.comparing)
        do { return try await push(source, options, in: session, after: latest()) } catch {
          if error is Upload.TurnTaken { options.meter.stage.begin(.waitingForPush) }
          throw error
        }
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  package func run(_ comparison: ComparisonSession) async throws -> SyncOutcome {
    guard pin == nil else { return try await compareOnce(comparison) }
    // A prune may delete the version that is being read.
    return try await writer.retryingLostSwaps { try await compareOnce(comparison) }
  }

  private func compareOnce(_ comparison: ComparisonSession) async throws -> SyncOutcome {
    let (source, options) = (comparison.source, comparison.options)
    let kind = options.kind ?? .plain
    let latest = try await latest()
    let previous = latest.manifest?[options.keyspace]
    if let previous { try await checkKind(of: source, kind, against: previous) }
    let intact = try await intact(previous, of: latest, source, options)
    let update = KeyspaceUpdate(
      of: options.keyspace, kind, after: intact, in: latest.catalog, cache: writer.cache)
    let content = try await update.content(layers: update.layerCount)
    return try await comparison.run(against: RecordsOnly(content: content), pool: pool)
  }

  private func latest(isFresh: Bool = false) async throws -> VersionWriter.Latest {
    if let pin { return pin }
    if let vacancy = release?.vacancy { return VersionWriter.Latest(catalog: vacancy, manifest: nil) }
    let latest = if !isFresh, let known = writer.remembered { known } else { try await writer.read() }
    if case .backup? = latest.manifest?.origin {
      throw Succession.mixture(in: writer.repository.store.address, holdsBackups: true)
    }
    if let release, let manifest = latest.manifest {
      _ = try latest.catalog.soleKeyspace(release.target.keyspace, in: manifest)
    }
    return latest
  }

  private func push(
    _ source: some SyncSource, _ options: SenderOptions, in session: SenderOptions,
    after latest: VersionWriter.Latest
  ) async throws -> SyncReport {
    let previous = latest.manifest?[options.keyspace]
    let kind = options.kind ?? .plain
    if let previous { try await checkKind(of: source, kind, against: previous) }
    if let refusal = Self.refusal(of: options, after: previous) { throw refusal }
    if Self.isExact(source, options) {
      // Fails before the upload if the tag is taken.
      _ = try Self.tags(for: options, after: latest, addsVersion: previous?.position.root != source.tree.root)
    }
    let intact = try await intact(previous, of: latest, source, options)
    let parent = try await closerVersion(than: intact, to: source, options, in: latest.catalog)
    let update = update(from: parent?.keyspace ?? intact, to: source, options, in: latest.catalog)
    let base = try await update.content(layers: update.layerCount)
    let count = { @Sendable (bytes: Int) in update.stage.advance(.uploading, by: bytes) }
    let (report, entry) = try await withUploads(to: writer.repository.store, progress: count) { uploader in
      let (content, report) = try await update.write(over: base, uploader: uploader) {
        try await SyncSession.copy(source, to: $0, options: session, pool: pool)
      }
      let finishes = intact?.hasUnfinishedPush == true && !source.pushState.isUnfinished
      // Files that the push leaves in place stay as private as they were.
      let former: TopMode = previous?.topMode ?? .open
      let narrowed: TopMode = former.intersection(options.topMode ?? .open)
      let narrows = narrowed != former && release == nil
      guard content.position != intact?.position || finishes || narrows else {
        return (report, RepositoryManifest.Keyspace?.none)
      }
      try Self.check(report.outcome, content, against: source, options)
      var entry = try await update.entry(for: content, patches: true, uploader: uploader)
      if let other = otherPatchStart(besides: parent?.number, in: latest.catalog.head) {
        entry = try await addingPatch(
          from: other, unlessAt: (parent?.keyspace ?? previous)?.position, to: entry, for: content,
          of: source, options,
          in: latest.catalog, uploader)
      }
      entry.hasUnfinishedPush = source.pushState.isUnfinished
      entry.topMode = content.position.root == source.tree.root ? options.topMode ?? former : narrowed
      return (report, try await update.mergingEarlierLayers(of: entry, uploader: uploader, pool: pool))
    }
    if let entry {
      let number = try await publish(entry, after: latest, extending: parent?.number, options)
      options.resumeState.note(PublishedVersion(number: number, isNew: true))
      release?.pushedVersion = number
    } else if let manifest = latest.manifest {
      try await writer.replaceTags(
        Self.tags(for: options, after: latest, addsVersion: false), in: latest.catalog)
      options.resumeState.note(PublishedVersion(number: manifest.version, isNew: false))
      release?.pushedVersion = manifest.version
    }
    return report
  }

  /// - Returns: the number of the new version.
  private func publish(
    _ entry: RepositoryManifest.Keyspace, after latest: VersionWriter.Latest, extending parent: UInt64?,
    _ options: SenderOptions
  ) async throws -> UInt64 {
    let message = options.publish?.message ?? ""
    if let release {
      return try await release.publish(
        entry, message: message, keptBack: options.keptBack, after: latest, extending: parent, with: writer)
    }
    let stored = latest.manifest?.storedKeyspaces ?? []
    let others = stored.filter { ($0.name.deadlinesOwner ?? $0.name) != entry.name }
    let tags = try Self.tags(for: options, after: latest, addsVersion: true)
    let published = try await writer.publish(
      others + [entry], after: latest, origin: .push, message: message, tags: tags, extending: parent)
    return published.version
  }

  /// The repository's tags after a push.
  private static func tags(for options: SenderOptions, after latest: VersionWriter.Latest, addsVersion: Bool)
    throws(RepositoryError) -> [RepositoryHead.Tag]
  {
    let head: RepositoryHead = latest.catalog.head
    guard let name = options.publish?.tag else { return head.tags }
    let number: UInt64 = addsVersion ? head.nextVersion : head.versions.last?.number ?? head.nextVersion
    return try head.tags(after: RepositoryHead.Tagging(name, moves: false), naming: number)
  }

  private func update(
    from previous: RepositoryManifest.Keyspace?, to source: some SyncSource, _ options: SenderOptions,
    in catalog: Catalog
  ) -> KeyspaceUpdate {
    var update = KeyspaceUpdate(
      of: options.keyspace, options.kind ?? .plain, after: previous, in: catalog, cache: writer.cache)
    update.stage = options.meter.stage
    update.isRelease = release != nil
    guard let base = options.base, previous?.position.root != source.tree.root else { return update }
    update.localCopies = [LocalCopy(source)]
    let live = release.flatMap { catalog.head.tag(named: $0.target.channel) }
    if let live, live.version != catalog.head.versions.last?.number, let content = base.content {
      // The release writes two patches, and the copy can serve only one.
      update.localCopies.append(LocalCopy(content) { base.step(.unusable(.baseUnreadable($0))) })
    } else if let content = base.content(standingInFor: previous?.position ?? .empty) {
      update.localCopies.append(LocalCopy(content) { base.step(.unusable(.baseUnreadable($0))) })
    }
    return update
  }

  /// The keyspace to build on; `nil` if the storage has lost some of it, and the push may replace it without a comparison.
  private func intact(
    _ previous: RepositoryManifest.Keyspace?, of latest: VersionWriter.Latest, _ source: some SyncSource,
    _ options: SenderOptions
  ) async throws -> RepositoryManifest.Keyspace? {
    guard let previous, let lost = try await writer.lostObjects(in: [previous], of: latest),
      lost.keyspaces.contains(previous.name)
    else { return previous }
    if options.rules.deletions == .allowed, Self.isExact(source, options) { return nil }
    let remedy =
      release == nil
      ? "push a directory or a file with --delete-anyway and without --exclude"
      : "publish with --delete-anyway"
    throw RepositoryError(
      .damaged,
      "keyspace \(previous.name) cannot be read any more, because \(lost.symptom). Put the object back, or replace the "
        + "keyspace: \(remedy)")
  }

  /// Whether the push leaves no entries in place that the source lacks.
  private static func isExact(_ source: some SyncSource, _ options: SenderOptions) -> Bool {
    options.rules.deletions != .none && options.rules.exclusions.isEmpty && source.coversAllKeys
  }

  private static func refusal(of options: SenderOptions, after previous: RepositoryManifest.Keyspace?)
    -> ClientFailure?
  {
    options.publish?.condition.refusal(head: previous?.position.root).map {
      ClientFailure(.refused, $0.description(for: options.keyspace), reason: .conflict)
    }
  }

  private func checkKind(
    of source: some SyncSource, _ kind: KeyspaceKind, against previous: RepositoryManifest.Keyspace
  )
    async throws
  {
    let isArchive = try await pool.run { try kind == .directory && source.hasTopRecord() }
    let difference: String
    if kind != previous.kind {
      difference = "is a \(previous.kind) keyspace, and the source would make it a \(kind) keyspace"
    } else if isArchive != previous.isArchive, previous.position.entries > 0 {
      difference = isArchive ? "was created without --archive" : "is an archive, and the source is not"
    } else {
      return
    }
    let setting = release == nil ? "--keyspace" : "NAME"
    throw ClientFailure(.refused, "keyspace \(previous.name) \(difference): choose another \(setting)")
  }

  /// Compares the root of what was written with the source's, unless the push leaves other entries in place.
  private static func check(
    _ outcome: SyncOutcome, _ content: RepositoryContent, against source: some SyncSource,
    _ options: SenderOptions
  ) throws(ClientFailure) {
    if case .sealed = outcome, !isExact(source, options) { return }
    guard content.position.root != source.tree.root else { return }
    throw ClientFailure(
      .verification, "what was written still differs from its source, so nothing was published")
  }
}

/// The push of a release is judged against the channel's version, which need not be the latest.
extension RepositoryPush: RetainedVersions {
  package var onServer: KeyspaceVersions? { nil }

  package func channelVersions(of keyspace: KeyspaceName) throws(ClientFailure) -> any RetainedVersions {
    self
  }

  package func comparing<Value>(
    with version: VersionLog.Version, _ body: (any PushClient) async throws -> Value
  )
    async throws -> Value
  {
    try await body(pinned(to: version))
  }

  package func records(of paths: [[UInt8]], in version: VersionLog.Version) async throws -> [[UInt8]:
    DirectoryRecord]
  {
    guard let content = try await content(of: version) else { return [:] }
    return try await pool.run {
      try content.directoryRecords(of: paths.filter { try content.hasRecord(of: $0) })
    }
  }

  package func values(of keys: [[UInt8]], in version: VersionLog.Version) async throws -> [[UInt8]] {
    guard let content = try await content(of: version) else { return [] }
    return try await pool.run {
      var values: [[UInt8]] = []
      try content.readValues(of: keys) { _, value in values.append(value.withUnsafeBytes { Array($0) }) }
      return values
    }
  }

  private func content(of version: VersionLog.Version) async throws -> RepositoryContent? {
    guard let keyspace = release?.target.keyspace else {
      preconditionFailure("only a release has a baseline")
    }
    // Most releases follow the latest version, whose manifest is known.
    let latest = try await latest()
    let isLatest =
      latest.manifest?.version == version.number && latest.manifest?[keyspace]?.position.root == version.root
    let catalog = isLatest ? latest.catalog : try await writer.repository.read()
    let manifest = isLatest ? latest.manifest : try await catalog.manifest(ofListed: version.number)
    guard let stored = manifest?[keyspace] else { return nil }
    return try await writer.cache.content(of: stored, layers: stored.layers.count, in: catalog)
  }

  /// A client that only compares, with one version.
  func pinned(to version: VersionLog.Version) async throws -> RepositoryPush {
    let catalog = try await writer.repository.read()
    let pin = VersionWriter.Latest(
      catalog: catalog, manifest: try await catalog.manifest(ofListed: version.number))
    // A new writer looks for lost objects again.
    let reader = VersionWriter(writer.repository) { _ in }
    return RepositoryPush(reader, pool: pool, release: release, pin: pin)
  }

  /// The donor of a release, if a channel still names it, and building on it costs much less than building on the latest.
  private func closerVersion(
    than latest: RepositoryManifest.Keyspace?, to source: some SyncSource, _ options: SenderOptions,
    in catalog: Catalog
  ) async throws -> (number: UInt64, keyspace: RepositoryManifest.Keyspace)? {
    guard let donor = options.donor, let latest, Self.isExact(source, options),
      latest.position.root != source.tree.root, donor != catalog.head.versions.last?.number,
      catalog.head.tags.contains(where: { $0.version == donor })
    else { return nil }
    func cost(over keyspace: RepositoryManifest.Keyspace) async throws -> Int {
      let content = try await writer.cache.content(of: keyspace, layers: keyspace.layers.count, in: catalog)
      let newBytes = try await pool.run { try ChangeList(from: content, to: source).putBytes() }
      // Layers with too much deleted content are replaced soon, which uploads everything.
      let isWasteful = MergePolicy.isWasteful(keyspace.layers.map(\.plainBytes), liveBytes: source.tree.bytes)
      return newBytes + (isWasteful ? source.tree.bytes : 0)
    }
    let overLatest = try await cost(over: latest)
    guard overLatest >= PatchFootprint.leastBytes else { return nil }
    do {
      guard let live = try await catalog.manifest(ofListed: donor)[latest.name],
        live.kind == latest.kind,
        try await cost(over: live) + PatchFootprint.leastBytes <= overLatest,
        try await LostObjects.find(in: [live], of: catalog) == nil
      else { return nil }
      return (donor, live)
    } catch  where RepositoryError(damageIn: error) != nil {
      return nil
    }
  }

  /// The version from which a release needs a second patch. The channel's machines would otherwise download withdrawn
  /// versions and those of other channels, and the machines of `stable` whole files after a promotion.
  /// - Parameter parent: the version that the release builds on; `nil` for the latest one.
  private func otherPatchStart(besides parent: UInt64?, in head: RepositoryHead) -> UInt64? {
    guard let release else { return nil }
    guard parent != nil else { return head.tag(named: release.target.channel)?.version }
    let stable = head.tag(named: .stable)?.version
    return stable == head.versions.last?.number ? stable : nil
  }

  /// - Parameter patched: the content from which the entry has its patch already.
  private func addingPatch(
    from version: UInt64, unlessAt patched: KeyspacePosition?, to entry: RepositoryManifest.Keyspace,
    for content: RepositoryContent, of source: some SyncSource, _ options: SenderOptions, in catalog: Catalog,
    _ uploader: ObjectUploader
  ) async throws -> RepositoryManifest.Keyspace {
    do {
      let start = try await catalog.manifest(ofListed: version)[entry.name]
      guard start?.position != patched else { return entry }
      let update = update(from: start, to: source, options, in: catalog)
      return try await update.addingPatch(to: entry, for: content, uploader: uploader)
    } catch {
      guard let damage = RepositoryError(damageIn: error) else { throw error }
      release?.warn("no patch from v\(version), because \(damage.symptom)")
      return entry
    }
  }
}
