// The supported types of StreamDiffSync for disk space, snapshots, mirrors and migrations.
import StreamDiffSync

// MARK: Disk space

func members(of value: DropPlan) -> some Hashable & Sendable {
  let _: KeyPath<DropPlan, KeyspaceName> = \.keyspace
  let _: KeyPath<DropPlan, UInt32> = \.id
  let _: KeyPath<DropPlan, Int?> = \.entries
  let _: KeyPath<DropPlan, Int?> = \.bytes
  return value
}

func members(of value: CompactionReport) -> some Hashable & Sendable {
  let _: KeyPath<CompactionReport, UInt64> = \.nodeID
  let _: KeyPath<CompactionReport, Int> = \.bytesBefore
  let _: KeyPath<CompactionReport, Int> = \.bytesAfter
  return value
}

// MARK: Snapshots

func members(of value: SnapshotManifest) -> some Hashable & Sendable {
  let _: KeyPath<SnapshotManifest, LogIndex> = \.index
  let _: KeyPath<SnapshotManifest, SnapshotManifest.Kind> = \.kind
  let _: KeyPath<SnapshotManifest, UInt64> = \.created
  let _: KeyPath<SnapshotManifest, [SnapshotManifest.Keyspace]> = \.keyspaces
  let _: KeyPath<SnapshotManifest, Int> = \.entries
  let _: KeyPath<SnapshotManifest, Int> = \.bytes
  let _: KeyPath<SnapshotManifest, SnapshotManifest.Keyspace?> = \.[KeyspaceName.default]
  let _: KeyPath<SnapshotManifest, Bool> = \.hasUnfinishedPush
  return value
}

func members(of value: SnapshotManifest.Keyspace) -> some Hashable & Sendable {
  let _: KeyPath<SnapshotManifest.Keyspace, KeyspaceName> = \.name
  let _: KeyPath<SnapshotManifest.Keyspace, KeyspaceKind> = \.kind
  let _: KeyPath<SnapshotManifest.Keyspace, Digest> = \.root
  let _: KeyPath<SnapshotManifest.Keyspace, Int> = \.entries
  let _: KeyPath<SnapshotManifest.Keyspace, Int> = \.bytes
  let _: KeyPath<SnapshotManifest.Keyspace, Bool> = \.hasUnfinishedPush
  return value
}

func members(of value: SnapshotInfo) -> some Hashable & Sendable {
  let _: KeyPath<SnapshotInfo, SnapshotManifest> = \.manifest
  let _: KeyPath<SnapshotInfo, UInt64> = \.pinnedBytes
  let _: KeyPath<SnapshotInfo, String?> = \.damage
  return value
}

func members(of value: ExportSummary) -> some Sendable {
  let _: KeyPath<ExportSummary, SnapshotManifest> = \.manifest
  let _: KeyPath<ExportSummary, Int> = \.fileBytes
  let _: KeyPath<ExportSummary, HistoryID?> = \.history
  let _: KeyPath<ExportSummary, KeptExport?> = \.kept
  let _: KeyPath<ExportSummary, Int?> = \.dueKeys
  let _: KeyPath<ExportSummary, Int> = \.deadlines
  let _: [KeyspaceName] = Array(value.versions.keys)
  return value
}

func members(of value: KeptExport) -> some Hashable & Sendable {
  let _: KeyPath<KeptExport, String> = \.path
  let _: KeyPath<KeptExport, String> = \.reason
  return value
}

// MARK: Mirrors

func members(of value: MirrorOptions) -> some Sendable {
  let _: WritableKeyPath<MirrorOptions, Bool> = \.follows
  let _: WritableKeyPath<MirrorOptions, Bool> = \.deletesAnyway
  let _: WritableKeyPath<MirrorOptions, @Sendable (MirrorResult) -> Void> = \.onRound
  let _: WritableKeyPath<MirrorOptions, @Sendable (String) -> Void> = \.onWarning
  let _: WritableKeyPath<MirrorOptions, Bool> = \.acceptsLoss
  let _: WritableKeyPath<MirrorOptions, Bool> = \.stopsOnMassDeletion
  let _: WritableKeyPath<MirrorOptions, Bool> = \.isAtomic
  return value
}

func members(of value: MirrorResult) -> some Sendable {
  let _: KeyPath<MirrorResult, LogIndex> = \.sourceIndex
  let _: KeyPath<MirrorResult, Digest> = \.root
  let _: KeyPath<MirrorResult, Bool> = \.compared
  let _: KeyPath<MirrorResult, Int> = \.entriesTotal
  let _: KeyPath<MirrorResult, Int> = \.entriesChanged
  let _: KeyPath<MirrorResult, Int> = \.bytesLogical
  let _: KeyPath<MirrorResult, UInt64> = \.bytesReused
  let _: KeyPath<MirrorResult, UInt64> = \.bytesSent
  let _: KeyPath<MirrorResult, UInt64> = \.bytesReceived
  let _: KeyPath<MirrorResult, Double> = \.seconds
  let _: KeyPath<MirrorResult, LogIndex?> = \.snapshot
  let _: KeyPath<MirrorResult, UInt64?> = \.version
  return value
}

// MARK: Migrations

func members(of value: MigrationPlan) -> some Hashable & Sendable {
  let _: WritableKeyPath<MigrationPlan, String> = \.store
  let _: WritableKeyPath<MigrationPlan, MigrationSide> = \.origin
  let _: WritableKeyPath<MigrationPlan, [UInt8]> = \.prefix
  let _: WritableKeyPath<MigrationPlan, [[UInt8]]> = \.skipped
  let _: WritableKeyPath<MigrationPlan, [[UInt8]]> = \.excluded
  let _: WritableKeyPath<MigrationPlan, Bool> = \.movesDeadlines
  return value
}

func members(of value: CutoverLimits) -> some Hashable & Sendable {
  let _: WritableKeyPath<CutoverLimits, Int> = \.matches
  let _: WritableKeyPath<CutoverLimits, Double> = \.errorRate
  let _: WritableKeyPath<CutoverLimits, Duration> = \.p99Difference
  let _: WritableKeyPath<CutoverLimits, Double> = \.memoryGrowth
  let _: WritableKeyPath<CutoverLimits, Duration> = \.window
  let _: WritableKeyPath<CutoverLimits, Duration> = \.freeze
  let _: WritableKeyPath<CutoverLimits, Duration> = \.align
  return value
}

func members(of value: MigrationStatus) -> some Hashable & Sendable {
  let _: KeyPath<MigrationStatus, String> = \.id
  let _: KeyPath<MigrationStatus, KeyspaceName> = \.keyspace
  let _: KeyPath<MigrationStatus, MigrationPlan> = \.plan
  let _: KeyPath<MigrationStatus, MigrationSide> = \.owner
  let _: KeyPath<MigrationStatus, MigrationPhase> = \.phase
  let _: KeyPath<MigrationStatus, LogIndex> = \.epoch
  let _: KeyPath<MigrationStatus, String?> = \.problem
  let _: KeyPath<MigrationStatus, Duration> = \.lag
  let _: KeyPath<MigrationStatus, Digest?> = \.groupRoot
  let _: KeyPath<MigrationStatus, Digest?> = \.storeRoot
  let _: KeyPath<MigrationStatus, Int> = \.groupEntries
  let _: KeyPath<MigrationStatus, Int> = \.storeEntries
  let _: KeyPath<MigrationStatus, Double> = \.progress
  let _: KeyPath<MigrationStatus, [MigrationStatus.Outcome: Int]> = \.records
  let _: KeyPath<MigrationStatus, [MigrationGate]> = \.gates
  let _: KeyPath<MigrationStatus, [MigrationStatus.ListedKey]> = \.skipped
  let _: KeyPath<MigrationStatus, [MigrationStatus.ListedKey]> = \.strays
  let _: KeyPath<MigrationStatus, MigrationStatus.Timing?> = \.lastCutover
  let _: KeyPath<MigrationStatus, String?> = \.lastAbort
  let _: KeyPath<MigrationStatus, [String]> = \.notes
  let _: KeyPath<MigrationStatus, [MigrationStatus.KeyCount]> = \.keyCounts
  return value
}

func members(of value: MigrationStatus.ListedKey) -> some Hashable & Sendable {
  let _: KeyPath<MigrationStatus.ListedKey, [UInt8]> = \.key
  let _: KeyPath<MigrationStatus.ListedKey, String> = \.reason
  return value
}

func members(of value: MigrationStatus.Timing) -> some Hashable & Sendable {
  let _: KeyPath<MigrationStatus.Timing, Duration> = \.freeze
  let _: KeyPath<MigrationStatus.Timing, Duration> = \.align
  let _: KeyPath<MigrationStatus.Timing, Duration> = \.switch
  let _: KeyPath<MigrationStatus.Timing, Duration> = \.pause
  return value
}

func members(of value: MigrationGate) -> some Hashable & Sendable {
  let _: KeyPath<MigrationGate, String> = \.name
  let _: KeyPath<MigrationGate, Bool> = \.isOpen
  let _: KeyPath<MigrationGate, String> = \.value
  let _: KeyPath<MigrationGate, String> = \.limit
  return value
}

func members(of value: MigrationStatus.KeyCount) -> some Hashable & Sendable {
  let _: KeyPath<MigrationStatus.KeyCount, MigrationStatus.KeyCount.Fate> = \.fate
  let _: KeyPath<MigrationStatus.KeyCount, String> = \.kind
  let _: KeyPath<MigrationStatus.KeyCount, Int> = \.keys
  let _: KeyPath<MigrationStatus.KeyCount, [UInt8]> = \.example
  return value
}
