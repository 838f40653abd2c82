// The types and properties that release 0.3.0 (374da6fe) adds to the supported API.
// A key path pins the exact type of a property, and a writable one also its setter.
import StreamDiffSync

// MARK: Deadlines

func members(of value: KeyDeadline) -> some Hashable & Comparable & Sendable & CustomStringConvertible {
  let _: KeyPath<KeyDeadline, UInt64> = \.unixMilliseconds
  return value
}

func members(of value: StreamDiffClient.DeadlineChange) -> some Sendable {
  let _: KeyPath<StreamDiffClient.DeadlineChange, LogIndex> = \.index
  let _: KeyPath<StreamDiffClient.DeadlineChange, KeyDeadline?> = \.deadline
  return value
}

// MARK: Keys and watches

func members(of value: StreamDiffClient.Entry) -> some Sendable {
  let _: KeyPath<StreamDiffClient.Entry, UInt64?> = \.version
  let _: KeyPath<StreamDiffClient.Entry, KeyDeadline?> = \.deadline
  return value
}

func members(of value: StreamDiffClient.Page) -> some Sendable {
  let _: KeyPath<StreamDiffClient.Page, HistoryID?> = \.history
  let _: KeyPath<StreamDiffClient.Page, UInt64?> = \.version
  let _: KeyPath<StreamDiffClient.Page, [[UInt8]: KeyDeadline]> = \.deadlines
  return value
}

func members(of value: ProvenEntry) -> some Sendable {
  let _: KeyPath<ProvenEntry, KeyDeadline?> = \.deadline
  return value
}

func members(of value: HistoryID) -> some Hashable & Sendable & LosslessStringConvertible {
  let _: KeyPath<HistoryID, String> = \.description
  return value
}

func members(of value: WatchUpdate) -> some Hashable & Sendable {
  let _: KeyPath<WatchUpdate, LogIndex> = \.index
  let _: KeyPath<WatchUpdate, [WatchEvent]> = \.events
  let _: KeyPath<WatchUpdate, Bool> = \.isCollapsed
  let _: KeyPath<WatchUpdate, Bool> = \.hasMore
  let _: KeyPath<WatchUpdate, KeyspaceKind?> = \.kind
  let _: KeyPath<WatchUpdate, HistoryID?> = \.history
  return value
}

func members(of value: WatchEvent) -> some Hashable & Sendable {
  let _: KeyPath<WatchEvent, [UInt8]> = \.key
  let _: KeyPath<WatchEvent, [UInt8]?> = \.value
  let _: KeyPath<WatchEvent, LogIndex> = \.index
  return value
}

func members(of value: ZoneName) -> some Hashable & Comparable & Sendable & LosslessStringConvertible {
  let _: KeyPath<ZoneName, String> = \.description
  return value
}

// MARK: Transfers

func members(of value: PushOptions) -> some Sendable {
  let _: WritableKeyPath<PushOptions, Bool> = \.isAtomic
  let _: WritableKeyPath<PushOptions, RootCondition> = \.ifRoot
  let _: WritableKeyPath<PushOptions, VersionTag?> = \.tag
  let _: WritableKeyPath<PushOptions, String?> = \.message
  return value
}

func members(of value: PushResult) -> some Sendable {
  let _: KeyPath<PushResult, PublishedVersion?> = \.version
  let _: KeyPath<PushResult, [PullResult.Change]> = \.changes
  return value
}

func members(of value: PullOptions) -> some Sendable {
  let _: WritableKeyPath<PullOptions, [String]> = \.paths
  let _: WritableKeyPath<PullOptions, String?> = \.keyField
  let _: WritableKeyPath<PullOptions, Bool> = \.stopsOnMassDeletion
  let _: WritableKeyPath<PullOptions, Duration> = \.wait
  let _: WritableKeyPath<PullOptions, DeploymentOptions?> = \.deployment
  return value
}

func members(of value: PullResult) -> some Sendable {
  let _: KeyPath<PullResult, Int> = \.patches
  let _: KeyPath<PullResult, String?> = \.patchFailure
  let _: KeyPath<PullResult, UInt64?> = \.version
  let _: KeyPath<PullResult, DeployedTree?> = \.deployed
  let _: KeyPath<PullResult, Bool> = \.hasUnfinishedPush
  return value
}

func members(of value: DeploymentOptions) -> some Sendable {
  let _: WritableKeyPath<DeploymentOptions, Int> = \.keptTrees
  let _: WritableKeyPath<DeploymentOptions, (@Sendable (DeployedTree) async throws -> Void)?> = \.activate
  return value
}

func members(of value: DeployedTree) -> some Sendable {
  let _: KeyPath<DeployedTree, String> = \.path
  let _: KeyPath<DeployedTree, UInt64?> = \.version
  let _: KeyPath<DeployedTree, Digest> = \.root
  let _: KeyPath<DeployedTree, Bool> = \.isNew
  let _: KeyPath<DeployedTree, String?> = \.activationFailure
  return value
}

func members(of value: TransferSummary) -> some Sendable {
  let _: KeyPath<TransferSummary, Int> = \.deadlinesNotCarried
  return value
}

func members(of value: VerifyResult) -> some Sendable {
  let _: KeyPath<VerifyResult, Bool> = \.hasUnfinishedPush
  let _: KeyPath<VerifyResult, Int> = \.deadlinesNotCarried
  return value
}

// MARK: Versions

func members(of value: KeyspaceVersions) -> some Sendable {
  let _: KeyPath<KeyspaceVersions, KeyspaceName> = \.keyspace
  return value
}

func members(of value: PublishedVersion) -> some Hashable & Sendable {
  let _: KeyPath<PublishedVersion, UInt64> = \.number
  let _: KeyPath<PublishedVersion, Bool> = \.isNew
  return value
}

func members(of value: VersionTag) -> some Hashable & Comparable & Sendable & CustomStringConvertible {
  let _: KeyPath<VersionTag, String> = \.description
  return value
}

func members(of value: VersionLog) -> some Hashable & Sendable {
  let _: KeyPath<VersionLog, [VersionLog.Version]> = \.versions
  let _: KeyPath<VersionLog, VersionLog.Version?> = \.head
  let _: KeyPath<VersionLog, KeyspaceKind> = \.kind
  let _: KeyPath<VersionLog, Int> = \.keep
  let _: KeyPath<VersionLog, VersionLog.Draft?> = \.draft
  let _: KeyPath<VersionLog, String?> = \.job
  let _: KeyPath<VersionLog, LogIndex> = \.index
  let _: KeyPath<VersionLog, Int> = \.retainedBytes
  return value
}

func members(of value: VersionLog.Version) -> some Hashable & Sendable {
  let _: KeyPath<VersionLog.Version, UInt64> = \.number
  let _: KeyPath<VersionLog.Version, String> = \.name
  let _: KeyPath<VersionLog.Version, Digest> = \.root
  let _: KeyPath<VersionLog.Version, Int> = \.entries
  let _: KeyPath<VersionLog.Version, Int> = \.bytes
  let _: KeyPath<VersionLog.Version, UInt64> = \.created
  let _: KeyPath<VersionLog.Version, String> = \.writer
  let _: KeyPath<VersionLog.Version, String> = \.message
  let _: KeyPath<VersionLog.Version, [String]> = \.tags
  let _: KeyPath<VersionLog.Version, Int> = \.retainedBytes
  let _: KeyPath<VersionLog.Version, Bool> = \.hasUnfinishedPush
  return value
}

func members(of value: VersionLog.Draft) -> some Hashable & Sendable {
  let _: KeyPath<VersionLog.Draft, String?> = \.writer
  let _: KeyPath<VersionLog.Draft, Int> = \.retainedBytes
  return value
}

func members(of value: VersionDiff) -> some Hashable & Sendable {
  let _: KeyPath<VersionDiff, VersionLog.Version> = \.from
  let _: KeyPath<VersionDiff, VersionLog.Version> = \.to
  let _: KeyPath<VersionDiff, KeyspaceKind> = \.kind
  let _: KeyPath<VersionDiff, [VersionDiff.Change]> = \.changes
  return value
}

func members(of value: VersionDiff.Change) -> some Hashable & Sendable {
  let _: KeyPath<VersionDiff.Change, [UInt8]> = \.key
  let _: KeyPath<VersionDiff.Change, VersionDiff.Change.Kind> = \.kind
  return value
}

// MARK: Snapshots and exports

func members(of value: SnapshotManifest) -> some Hashable & Sendable {
  let _: KeyPath<SnapshotManifest, Bool> = \.hasUnfinishedPush
  return value
}

func members(of value: SnapshotManifest.Keyspace) -> some Hashable & Sendable {
  let _: KeyPath<SnapshotManifest.Keyspace, Bool> = \.hasUnfinishedPush
  return value
}

func members(of value: ExportSummary) -> some Sendable {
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

// MARK: Mirrors and migrations

func members(of value: MirrorOptions) -> some Sendable {
  let _: WritableKeyPath<MirrorOptions, Bool> = \.acceptsLoss
  let _: WritableKeyPath<MirrorOptions, Bool> = \.stopsOnMassDeletion
  let _: WritableKeyPath<MirrorOptions, Bool> = \.isAtomic
  return value
}

func members(of value: MirrorResult) -> some Sendable {
  let _: KeyPath<MirrorResult, LogIndex?> = \.snapshot
  let _: KeyPath<MirrorResult, UInt64?> = \.version
  return value
}

func members(of value: MigrationPlan) -> some Hashable & Sendable {
  let _: WritableKeyPath<MigrationPlan, [[UInt8]]> = \.excluded
  let _: WritableKeyPath<MigrationPlan, Bool> = \.movesDeadlines
  return value
}

func members(of value: MigrationStatus) -> some Hashable & Sendable {
  let _: KeyPath<MigrationStatus, [MigrationStatus.KeyCount]> = \.keyCounts
  return value
}

func members(of value: MigrationStatus.KeyCount) -> some Hashable & Sendable {
  let _: KeyPath<MigrationStatus.KeyCount, MigrationStatus.KeyCount.Fate> = \.fate
  let _: KeyPath<MigrationStatus.KeyCount, String> = \.kind
  let _: KeyPath<MigrationStatus.KeyCount, Int> = \.keys
  let _: KeyPath<MigrationStatus.KeyCount, [UInt8]> = \.example
  return value
}
