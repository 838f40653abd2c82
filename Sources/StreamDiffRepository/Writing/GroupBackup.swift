package import StreamDiffCore
package import StreamDiffFiles
import Synchronization

/// The choices of a backup.
package struct BackupOptions: Sendable {
  /// `nil` for all keyspaces.
  package var keyspaces: [KeyspaceName]?
  /// Lets the first version come from a history that does not continue the repository's.
  package var acceptsNewHistory = false
  /// Makes the first version independent of all earlier objects.
  package var isFull = false
  package var writesPatches = true
  /// Keeps the trees in memory for later rounds.
  package var isContinuous = false
  package var message = ""
  /// How often a continuous backup checks that the storage still has the objects of the latest version.
  package var checkPeriod = Duration.seconds(3600)

  package init() {}
}

/// The result of one round of a backup.
package struct BackupResult: Sendable {
  /// The version that holds the state; `nil` if neither the server nor the repository has a keyspace.
  package let manifest: RepositoryManifest?
  package let isNew: Bool
  /// The index at which the round read the server.
  package let index: LogIndex
  package let readAt: ContinuousClock.Instant
  /// The keyspaces whose content or deadlines differ from the version before.
  package var changed: [KeyspaceName] = []
  /// What the round could not read from the server.
  package var gaps: BackupGaps = BackupGaps()
  /// The round's traffic with the storage.
  package var requests = 0
  package var bytesUploaded = 0
  package var bytesDownloaded = 0
  package var duration = Duration.zero
}

/// Where a backup reads a group's state.
package protocol BackupSource: Sendable {
  /// Makes a sink equal to a keyspace of the view, or to one of its tagged versions. Several calls may run at once.
  typealias Pull = @Sendable (any SyncSink, ReceiverOptions, VersionNumber?) async throws -> Void

  /// Runs `body` with a view that has every write acknowledged before the call.
  func withView<Value>(_ body: (LeasedView, @escaping Pull) async throws -> Value) async throws -> Value

  /// What the server has said of forced groups, up to the latest view.
  var succession: GroupSuccession { get }
}

extension BackupSource {
  package var succession: GroupSuccession { GroupSuccession() }
}

extension ViewClient: BackupSource {
  package func withView<Value>(_ body: (LeasedView, @escaping Pull) async throws -> Value) async throws
    -> Value
  {
    try await withView { (reader: ViewReader) in
      try await body(reader.view) { sink, options, version in
        _ = try await reader.pull(into: sink, options: options, at: version)
      }
    }
  }
}

/// Copies a group's keyspaces, as they are at one index, into a new version. Each round is a pull into the latest version.
///
/// A round adds a version only if content, a tag, a withdrawal or a deadline has changed. It includes the group's copy
/// of a migrating keyspace, and ignores a server's export filter. A version holds only the selected keyspaces, so each
/// selection needs its own repository.
package final class GroupBackup: Sendable {
  private struct State {
    var options: BackupOptions
    /// The keyspaces of whose omitted tags the backup has warned.
    /// The last point at which the server still had the content of a version.
    var confirmed: (version: UInt64, point: Succession.Point)?
  }

  let writer: VersionWriter
  private let source: any BackupSource
  private let observer: any TransferObserver
  private let state: Mutex<State>
  private let unreadable: UnreadableVersions = UnreadableVersions()

  package init(
    of source: any BackupSource, to repository: Repository, options: BackupOptions,
    observer: any TransferObserver
  ) {
    writer = VersionWriter(repository, checkPeriod: options.checkPeriod) { observer.warn($0) }
    self.source = source
    self.observer = observer
    state = Mutex(State(options: options))
  }

  private var address: RepositoryAddress { writer.repository.store.address }

  /// Runs one round. After the first, a round that finds no change makes no request to the storage, unless a check is due.
  package func run() async throws -> BackupResult {
    let meter = writer.repository.store.meter
    let (start, before) = (ContinuousClock.now, meter.counts)
    var result = try await writer.retryingLostSwaps {
      // Another writer's version may be newer than a view that was taken before the head was read.
      if !writer.isCheckDue, let latest = writer.remembered,
        let idle = try await round(after: latest, mayWrite: false)
      {
        return idle
      }
      let latest = try await writer.read(substitute: newestReadableManifest)
      let lost = try await lostObjects(of: latest)
      guard let result = try await round(after: latest, lost: lost, mayWrite: true) else {
        preconditionFailure("a round that may write has a result")
      }
      return result
    }
    state.withLock { state in
      state.options.acceptsNewHistory = false
      state.options.isFull = false
    }
    let after = meter.counts
    result.requests = after.requests - before.requests
    result.bytesUploaded = after.bytesWritten - before.bytesWritten
    result.bytesDownloaded = after.bytesRead - before.bytesRead
    result.duration = start.duration(to: .now)
    return result
  }

  /// A full backup needs an earlier manifest only to check the server's history.
  private func newestReadableManifest(in catalog: Catalog, after damage: RepositoryError) async throws
    -> RepositoryManifest?
  {
    let options = state.withLock { $0.options }
    if options.isFull {
      for version in catalog.head.versions.dropLast().reversed() {
        if let manifest = try await catalog.manifestStates(of: [version]).first?.manifest { return manifest }
      }
      if options.acceptsNewHistory { return nil }
    }
    throw RepositoryError(
      damage.code,
      "the latest version cannot be read: \(damage.symptom). Put the object back, or run one backup with "
        + (options.isFull
          ? "--full --after-restore, since no version can confirm the server's history" : "--full"))
  }

  private func lostObjects(of latest: VersionWriter.Latest) async throws -> LostObjects? {
    guard !state.withLock({ $0.options.isFull }) else { return nil }
    return try await writer.lostObjects(in: latest.manifest?.storedKeyspaces ?? [], of: latest)
  }

  /// - Returns: `nil` if the state differs from `latest`, and `mayWrite` is not set.
  private func round(after latest: VersionWriter.Latest, lost: LostObjects? = nil, mayWrite: Bool)
    async throws -> BackupResult?
  {
    let readAt = ContinuousClock.now
    let (options, confirmed) = state.withLock { ($0.options, $0.confirmed) }
    let previous = latest.manifest
    return try await source.withView { view, pull in
      let gap = try gap(between: previous, and: view, confirmed: confirmed)
      let selected = try Self.select(options.keyspaces, from: view)
      let stored = (selected + selected.compactMap(\.deadlineKeyspace)).sorted { $0.name < $1.name }
      let point = Succession.Point(view)
      let hasLedgers = try await has(view.ledgers(of: selected), in: latest.catalog, warns: mayWrite)
      let isCurrent =
        (previous?.storedKeyspaces ?? []).elementsEqual(stored) { $0.describes($1, in: view) }
      if isCurrent, hasLedgers, gap == nil, lost == nil, previous?.gaps.isEmpty ?? true,
        !options.isFull || previous == nil
      {
        state.withLock { $0.confirmed = previous.map { ($0.version, point) } }
        return BackupResult(manifest: previous, isNew: false, index: point.index, readAt: readAt)
      }
      guard mayWrite else { return nil }
      if previous == nil { address.makePrivate(warn: observer.warn) }
      if let previous {
        if let gap, !options.acceptsNewHistory { throw refusal(of: previous, because: gap) }
        let losses = try await Succession.losses(from: previous, to: selected, visible: view.manifest) {
          try await dueKeys(in: $0, of: latest)
        }
        losses.forEach(observer.warn)
        if let lost {
          observer.warn(
            "v\(previous.version) cannot be restored, because \(lost.symptom). This backup uploads the affected keyspaces "
              + "again; `streamdiff repo verify` lists all damaged versions")
        }
      }
      let (keyspaces, gaps) = try await write(selected, of: view, pull, after: latest, lost: lost, options)
      let message = RepositoryManifest.message(options.message, with: gaps)
      var note = LedgerNote()
      note.backedUp = view.ledgers(of: selected, lacking: gaps)
      if !gaps.isEmpty, gap == nil, let previous, previous.message == message,
        previous.storedKeyspaces.elementsEqual(keyspaces, by: { $0.equalsApartFromTime($1) }),
        try await has(note.backedUp, in: latest.catalog, warns: false)
      {
        return BackupResult(manifest: previous, isNew: false, index: point.index, readAt: readAt, gaps: gaps)
      }
      let manifest = try await writer.publish(
        keyspaces, after: latest, origin: .backup(index: point.index, history: point.history),
        message: message, noting: note)
      let changed = manifest.keyspaces.map(\.name).filter { name in
        [name, name.deadlines].contains { manifest[$0]?.position != previous?[$0]?.position }
      }
      return BackupResult(
        manifest: manifest, isNew: true, index: point.index, readAt: readAt, changed: changed, gaps: gaps)
    }
  }

  /// Whether the latest version has these ledgers already.
  private func has(_ ledgers: [KeyspaceName: ReleaseLedger], in catalog: Catalog, warns: Bool) async throws
    -> Bool
  {
    guard !ledgers.isEmpty else { return true }
    var fetched = try await catalog.fetchedLedger()
    guard let damage = fetched.damage else {
      return !fetched.current.add(backedUp: ledgers, after: catalog.head)
    }
    if warns { observer.warn("this backup writes the repository's ledger anew, because \(damage.symptom)") }
    return false
  }

  /// How many keys of the latest version have passed their deadlines on this machine's clock; none if those are damaged.
  private func dueKeys(in name: KeyspaceName, of latest: VersionWriter.Latest) async throws -> Int {
    guard let listed = latest.manifest?[name.deadlines] else { return 0 }
    return try await KeyspaceLoss.dueKeys(at: .now) {
      try await writer.cache.content(of: listed, layers: listed.layers.count, in: latest.catalog)
    }
  }

  private func gap(
    between previous: RepositoryManifest?, and view: LeasedView,
    confirmed: (version: UInt64, point: Succession.Point)?
  ) throws(ClientFailure) -> String? {
    guard let previous else { return nil }
    guard case .backup(let index, let history) = previous.origin else {
      throw Succession.mixture(in: address, holdsBackups: false)
    }
    return Succession.gap(
      between: Succession.Point(index: index, history: history),
      seen: confirmed?.version == previous.version ? confirmed?.point : nil, and: view,
      among: source.succession)
  }

  private func refusal(of previous: RepositoryManifest, because gap: String) -> ClientFailure {
    ClientFailure(
      .refused,
      "this backup would not continue v\(previous.version) of \(address), because \(gap). That version may hold data "
        + "that the server has lost. Check --server; to continue from the server's state, give --after-restore once",
      reason: .historyLost)
  }

  private static func select(_ names: [KeyspaceName]?, from view: LeasedView) throws(ClientFailure)
    -> [SnapshotManifest.Keyspace]
  {
    guard let names else {
      guard view.isComplete else {
        throw ClientFailure(
          .refused,
          "--all needs the role reader in all keyspaces, because the server hides the others: "
            + "grant that role, or name the keyspaces with --keyspace")
      }
      return view.manifest.keyspaces.sorted { $0.name < $1.name }
    }
    return try Set(names).sorted().map { name throws(ClientFailure) in
      if let keyspace = view.manifest[name] { return keyspace }
      throw view.isComplete
        ? ClientFailure(.failed, "there is no keyspace \(name); `streamdiff ls --keyspaces` lists them")
        : ClientFailure(.refused, "there is no keyspace \(name) that this client's roles allow it to read")
    }
  }

  /// Uploads what the keyspaces need beyond the latest version. Damage on the server costs only the versions that have it.
  /// - Returns: the entries of the new version, sorted by name, and what they lack.
  private func write(
    _ selected: [SnapshotManifest.Keyspace], of view: LeasedView, _ pull: @escaping BackupSource.Pull,
    after latest: VersionWriter.Latest, lost: LostObjects?, _ options: BackupOptions
  ) async throws -> ([RepositoryManifest.Keyspace], BackupGaps) {
    let meter = SyncMeter()
    // Differences are found on the way, so only a first backup knows its size.
    let bytes = selected.reduce(0) { $0 + $1.bytes + ($1.deadlines?.bytes ?? 0) }
    let total = options.isFull || latest.manifest == nil ? UInt64(bytes) : 0
    return try await observer.show(.uploading(meter, of: total)) {
      try await withUploads(to: writer.repository.store) { uploader in
        let round = KeyspaceBackup.Round(
          view: view, latest: latest, lost: lost, options: options, cache: writer.cache, uploader: uploader)
        let backups: [KeyspaceBackup] = selected.map { keyspace in
          let reader = BackupReader(
            keyspace: keyspace.name, newest: view.histories[keyspace.name]?.head.number,
            catalog: latest.catalog, unreadable: unreadable, meter: meter, observer: observer)
          return KeyspaceBackup(keyspace: keyspace, round: round, reader: reader)
        }
        let outcomes = try await KeyspaceBackup.run(backups, pull)
        let entries: [RepositoryManifest.Keyspace] = outcomes.flatMap(\.entries)
        if entries.isEmpty, let damage = outcomes.last?.damage { throw damage }
        var gaps = BackupGaps()
        for gap in outcomes.flatMap(\.gaps.listed) { gaps.add(gap.loss, of: gap.keyspace) }
        return (entries.sorted { $0.name < $1.name }, gaps)
      }
    }
  }
}

extension LeasedView {
  /// The ledgers that a backup stores. A keyspace of which it has only an old copy keeps the ledger of that copy.
  fileprivate func ledgers(of selected: [SnapshotManifest.Keyspace], lacking gaps: BackupGaps = BackupGaps())
    -> [KeyspaceName: ReleaseLedger]
  {
    var ledgers: [KeyspaceName: ReleaseLedger] = [:]
    for name in selected.map(\.name) {
      guard let history = histories[name] else { continue }
      let stable: VersionNumber? = history.versions.version(.tag(.stable))?.number
      var ledger: ReleaseLedger? = history.ledger
      for loss in gaps[name] {
        switch loss {
        case .keyspace, .changes: ledger = nil
        case .newest(let number): if number == stable { ledger?.wasStableRemoved = true }
        case .versions(let numbers):
          if numbers.contains(where: { $0 == stable }) { ledger?.wasStableRemoved = true }
        }
      }
      ledgers[name] = ledger
    }
    return ledgers
  }
}

extension Succession.Point {
  init(_ view: LeasedView) {
    let index = view.manifest.index
    self.init(
      index: index,
      history: view.origin.group.map { HistoryID(group: $0, epoch: view.origin.epoch(at: index)) })
  }
}

extension RepositoryManifest.Keyspace {
  /// This entry's layers and patches, with everything else as the server reports it. It has no history.
  func describing(_ keyspace: SnapshotManifest.Keyspace, in view: LeasedView) -> Self {
    var entry = Self(name: keyspace.name, kind: keyspace.kind, position: keyspace.position)
    entry.isArchive = isArchive
    entry.keptVersions = view.keptVersions[keyspace.name]
    entry.lastVersion = view.lastVersions[keyspace.name] ?? lastVersion
    entry.topMode = view.topModes[keyspace.name] ?? topMode
    entry.hasUnfinishedPush = keyspace.hasUnfinishedPush
    entry.layers = layers
    entry.patches = patches.filter(\.changesRoot)
    return entry
  }

  /// Whether a new version would record nothing but a later time.
  fileprivate func describes(_ keyspace: SnapshotManifest.Keyspace, in view: LeasedView) -> Bool {
    var current: Self = describing(keyspace, in: view)
    current.history = history
    return equalsApartFromTime(current)
      && history?.digest == view.histories[keyspace.name].map { SHA256.digest($0.encode()) }
  }

  fileprivate func equalsApartFromTime(_ other: Self) -> Bool {
    var other = other
    if other.lastVersion?.number == lastVersion?.number { other.lastVersion = lastVersion }
    return other == self
  }
}
