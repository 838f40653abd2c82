import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Measures a replica for `SnapshotTrigger` and `SnapshotRetention`. Its calls block.
struct AutomaticSnapshots {
  struct Context {
    let replica: Replica
    let settings: SnapshotSettings
    let areCommitsLate: Bool
    let backups: BackupMonitor
    /// Reads the snapshots that stay out of rotation.
    let heldSnapshots: (Replica) throws -> Set<LogIndex>
  }

  /// Time between two listings of the state's files, while disk space is plentiful.
  private static let surveyPeriod = Duration.seconds(2)

  private let catalog: SnapshotCatalog
  private var trigger: SnapshotTrigger
  /// The applied index and the counter of logged bytes at the last snapshot.
  private var last = (index: LogIndex.zero, loggedBytes: UInt64(0))
  private var nextSurvey = Duration.zero
  /// The table files of each snapshot, by inode.
  private var tables: [LogIndex: [UInt64: UInt64]] = [:]
  /// The inodes of the state's files at the last survey.
  private var formerlyLive: Set<UInt64> = []
  /// The size of each keyspace at an index.
  private var measured: (index: LogIndex, bytes: [KeyspaceName: Int]) = (.zero, [:])
  /// The count of compactions at that time.
  private var compactions: UInt64?

  init(_ catalog: SnapshotCatalog) {
    self.catalog = catalog
    trigger = SnapshotTrigger(now: catalog.now)
  }

  /// - Returns: what `status` says about the next snapshot.
  mutating func proposeIfDue(_ context: Context) -> String {
    let replica = context.replica
    let logged = replica.counters.loggedBytes.value
    let applied = replica.applied
    if let newest = catalog.snapshots.map(\.manifest.index).last(where: { $0 <= applied }),
      newest > last.index
    {
      last = (newest, logged)
      trigger = SnapshotTrigger(now: catalog.now)
    }
    guard replica.refusalToLead == nil, let files = StateFiles(of: replica.store) else {
      return "the leader decides when the next one is due"
    }
    guard replica.readOnly == nil else { return "the server takes no writes" }
    guard retention(context).allowsAnother else { return SnapshotRetention.Reason.diskSpace.rawValue }
    var reading = SnapshotTrigger.Reading()
    // A restored log begins far above zero.
    reading.entries = applied - min(applied, max(last.index, replica.state.base.index))
    reading.loggedBytes = logged - last.loggedBytes
    reading.appliedGap = max(replica.raft.commit, applied) - applied
    reading.stateBytes = files.totalBytes + files.bufferedBytes
    reading.isUnderLoad = context.areCommitsLate || files.isBusy
    reading.isPushRunning = replica.store.hasRunningPush
    let hasData = replica.store.keyspaces.contains { $0.name != .reserved }
    reading.isBackupDue = context.backups.isDue(context.settings, hasData: hasData)
    var random = SystemRandomNumberGenerator()
    if case .wait(let reason) = trigger.decide(reading, context.settings, now: catalog.now, using: &random) {
      return reason
    }
    context.backups.snapshotRequested()
    do { try replica.submit(SnapshotMark.automatic.command) { _ in } } catch { return error.detail }
    return "a snapshot is being taken"
  }

  /// The snapshots to release now. It also updates the pinned bytes of all snapshots.
  mutating func releases(_ context: Context) -> [(index: LogIndex, reason: SnapshotRetention.Reason)] {
    let manifests = catalog.snapshots.map(\.manifest)
    guard !manifests.isEmpty || !tables.isEmpty else { return [] }
    let retention = retention(context)
    let hasChanged = manifests.count != tables.count || manifests.contains { tables[$0.index] == nil }
    guard hasChanged || !retention.allowsAnother || catalog.now >= nextSurvey else { return [] }
    nextSurvey = catalog.now + Self.surveyPeriod
    var candidates = survey(manifests, context)
    var releases: [(index: LogIndex, reason: SnapshotRetention.Reason)] = []
    // After a release for disk space, the next call measures the disk again.
    while releases.last?.reason != .diskSpace, let release = retention.next(of: candidates) {
      releases.append(release)
      candidates.removeAll { $0.index == release.index }
      // A snapshot that is released at once must not make the next one due.
      if release.index > last.index { last = (release.index, context.replica.counters.loggedBytes.value) }
    }
    return releases
  }

  private func retention(_ context: Context) -> SnapshotRetention {
    let disk = context.replica.diskHeadroom()
    return SnapshotRetention(context.settings, diskBytes: disk.total, headroom: disk.available)
  }

  private mutating func survey(_ manifests: [SnapshotManifest], _ context: Context) -> [SnapshotRetention
    .Candidate]
  {
    let replica = context.replica
    guard let files = StateFiles(of: replica.store), let live = try? SnapshotDirectory.tables(in: files.path)
    else { return [] }
    // An open pack grows after a snapshot has linked it, so a size is final only once the state has dropped the file.
    let dropped = exchange(&formerlyLive, with: Set(live.keys)).subtracting(live.keys)
    let known = tables.filter { dropped.isDisjoint(with: $0.value.keys) }
    tables = [:]
    var manual: Set<UInt64> = []
    for manifest in manifests {
      let index = manifest.index
      let own = known[index] ?? (try? SnapshotDirectory.tables(in: catalog.directory.path(of: index))) ?? [:]
      tables[index] = own
      catalog.setPinned(own.filter { live[$0.key] == nil }.values.reduce(0, +), of: index)
      if manifest.kind == .manual { manual.formUnion(own.keys) }
    }
    files.retainedBytes = live.filter { manual.contains($0.key) }.values.reduce(0, +)
    let automatic = manifests.filter { $0.kind == .automatic }
    if !automatic.isEmpty { measureKeyspaces(of: replica) }
    let leased = Set(catalog.leases.map(\.index))
    // A replica that cannot read which snapshots a migration holds keeps all of them within the budget.
    let held = replica.health.isWithdrawn ? nil : try? context.heldSnapshots(replica)
    let expiring = Set(replica.store.keyspaces.compactMap(\.name.deadlinesOwner))
    let damage = replica.store.knownDamage
    return automatic.map { manifest in
      let pinned = tables[manifest.index, default: [:]].filter {
        live[$0.key] == nil && !manual.contains($0.key)
      }
      var candidate = SnapshotRetention.Candidate(index: manifest.index, pinned: pinned)
      if manifest.index <= measured.index {
        candidate.deletedBytes = SnapshotRetention.deletedBytes(
          in: manifest, fileBytes: tables[manifest.index]?.values.reduce(0, +) ?? 0, live: measured.bytes,
          expiring: expiring)
      }
      candidate.isLeased = leased.contains(manifest.index)
      candidate.isHeld =
        held?.contains(manifest.index) ?? true
        || catalog.directory.holdsMissingPack(manifest.index, of: damage)
      return candidate
    }
  }

  /// Refreshing the trees has a cost, so it happens only after a start and after a compaction of deleted entries.
  private mutating func measureKeyspaces(of replica: Replica) {
    // The state of a replica under repair says nothing about what the group has deleted.
    guard !replica.health.isWithdrawn else {
      compactions = nil
      return
    }
    let count = replica.store.compactions.value
    guard count != compactions else { return }
    guard let view = try? replica.store.refreshedView(), let keyspaces = try? view.manifestKeyspaces() else {
      return
    }
    compactions = count
    measured = (view.index, Dictionary(uniqueKeysWithValues: keyspaces.map { ($0.name, $0.bytes) }))
  }
}
