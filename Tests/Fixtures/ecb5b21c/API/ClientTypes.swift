// The supported types of StreamDiffSync for keys, transfers and versions: their conformances and properties.
// A key path pins the exact type of a property, and a writable one also its setter.
import StreamDiffSync

// MARK: Names and addresses

func members(of value: KeyspaceName) -> some Hashable & Comparable & Sendable {
  let _: KeyPath<KeyspaceName, String> = \.description
  return value
}

func members(of value: LogIndex) -> some Hashable & Comparable & Sendable {
  let _: KeyPath<LogIndex, UInt64> = \.rawValue
  return value
}

func members(of value: Digest) -> some Hashable & Comparable & Sendable {
  let _: KeyPath<Digest, [UInt8]> = \.bytes
  let _: KeyPath<Digest, String> = \.description
  return value
}

func members(of value: ServerAddress) -> some Hashable & Sendable {
  let _: KeyPath<ServerAddress, String> = \.host
  let _: KeyPath<ServerAddress, Int> = \.port
  let _: KeyPath<ServerAddress, String> = \.description
  let _: KeyPath<ServerAddress, Bool> = \.isLoopback
  return value
}

func members(of value: TLSFiles) -> some Hashable & Sendable {
  let _: WritableKeyPath<TLSFiles, String?> = \.certificate
  let _: WritableKeyPath<TLSFiles, String?> = \.key
  let _: WritableKeyPath<TLSFiles, String> = \.ca
  let _: WritableKeyPath<TLSFiles, String?> = \.roles
  let _: WritableKeyPath<TLSFiles, TLSFiles.Mode> = \.mode
  return value
}

func members(of value: ZoneName) -> some Hashable & Comparable & Sendable & LosslessStringConvertible {
  let _: KeyPath<ZoneName, String> = \.description
  return value
}

// MARK: Errors

func members(of value: ClientFailure) -> some Hashable & Error & Sendable {
  let _: KeyPath<ClientFailure, ClientFailure.Kind> = \.kind
  let _: KeyPath<ClientFailure, ClientFailure.Reason?> = \.reason
  let _: KeyPath<ClientFailure, String> = \.detail
  let _: KeyPath<ClientFailure, Bool> = \.isTransient
  let _: KeyPath<ClientFailure, String> = \.description
  return value
}

func members(of value: FileError) -> some Error & Sendable {
  let _: KeyPath<FileError, FileError.Code> = \.code
  let _: KeyPath<FileError, String?> = \.path
  let _: KeyPath<FileError, String> = \.detail
  let _: KeyPath<FileError, String> = \.description
  return value
}

func members(of value: TLSError) -> some Hashable & Error & Sendable {
  let _: KeyPath<TLSError, String> = \.description
  return value
}

// MARK: Keys

func members(of value: StreamDiffClient.Entry) -> some Sendable {
  let _: KeyPath<StreamDiffClient.Entry, [UInt8]?> = \.value
  let _: KeyPath<StreamDiffClient.Entry, KeyspaceKind?> = \.kind
  let _: KeyPath<StreamDiffClient.Entry, LogIndex> = \.index
  let _: KeyPath<StreamDiffClient.Entry, UInt64?> = \.version
  let _: KeyPath<StreamDiffClient.Entry, KeyDeadline?> = \.deadline
  return value
}

func members(of value: StreamDiffClient.Page) -> some Sendable {
  let _: KeyPath<StreamDiffClient.Page, [(key: [UInt8], value: [UInt8])]> = \.entries
  let _: KeyPath<StreamDiffClient.Page, KeyspaceKind?> = \.kind
  let _: KeyPath<StreamDiffClient.Page, LogIndex> = \.index
  let _: KeyPath<StreamDiffClient.Page, HistoryID?> = \.history
  let _: KeyPath<StreamDiffClient.Page, UInt64?> = \.version
  let _: KeyPath<StreamDiffClient.Page, [[UInt8]: KeyDeadline]> = \.deadlines
  return value
}

func members(of value: ProvenEntry) -> some Sendable {
  let _: KeyPath<ProvenEntry, [UInt8]> = \.value
  let _: KeyPath<ProvenEntry, LogIndex> = \.index
  let _: KeyPath<ProvenEntry, Digest> = \.root
  let _: KeyPath<ProvenEntry, MerkleProof> = \.proof
  let _: KeyPath<ProvenEntry, KeyDeadline?> = \.deadline
  return value
}

func members(of value: MerkleProof) -> some Hashable & Sendable {
  let _: KeyPath<MerkleProof, [Digest]> = \.leaf
  let _: KeyPath<MerkleProof, [MerkleProof.Step]> = \.path
  return value
}

func members(of value: MerkleProof.Step) -> some Hashable & Sendable {
  let _: KeyPath<MerkleProof.Step, Digest> = \.sibling
  let _: KeyPath<MerkleProof.Step, Bool> = \.isLeft
  return value
}

func members(of value: KeyDeadline) -> some Hashable & Comparable & Sendable & CustomStringConvertible {
  let _: KeyPath<KeyDeadline, UInt64> = \.unixMilliseconds
  return value
}

func members(of value: StreamDiffClient.DeadlineChange) -> some Sendable {
  let _: KeyPath<StreamDiffClient.DeadlineChange, LogIndex> = \.index
  let _: KeyPath<StreamDiffClient.DeadlineChange, KeyDeadline?> = \.deadline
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

// MARK: Transfers

func members(of value: PushOptions) -> some Sendable {
  let _: WritableKeyPath<PushOptions, SyncOptions.Deletions> = \.deletions
  let _: WritableKeyPath<PushOptions, [String]> = \.exclude
  let _: WritableKeyPath<PushOptions, Bool> = \.isDryRun
  let _: WritableKeyPath<PushOptions, SourceFormat> = \.format
  let _: WritableKeyPath<PushOptions, ScanCache> = \.cache
  let _: WritableKeyPath<PushOptions, Bool> = \.overwrites
  let _: WritableKeyPath<PushOptions, Duration> = \.wait
  let _: WritableKeyPath<PushOptions, KeyspaceName?> = \.exportedKeyspace
  let _: WritableKeyPath<PushOptions, Bool> = \.isAtomic
  let _: WritableKeyPath<PushOptions, RootCondition> = \.ifRoot
  let _: WritableKeyPath<PushOptions, VersionTag?> = \.tag
  let _: WritableKeyPath<PushOptions, String?> = \.message
  return value
}

func members(of value: PullOptions) -> some Sendable {
  let _: WritableKeyPath<PullOptions, SyncOptions.Deletions> = \.deletions
  let _: WritableKeyPath<PullOptions, [String]> = \.exclude
  let _: WritableKeyPath<PullOptions, Bool> = \.isDryRun
  let _: WritableKeyPath<PullOptions, DestinationFormat> = \.format
  let _: WritableKeyPath<PullOptions, ScanCache> = \.cache
  let _: WritableKeyPath<PullOptions, [String]> = \.paths
  let _: WritableKeyPath<PullOptions, String?> = \.keyField
  let _: WritableKeyPath<PullOptions, Bool> = \.stopsOnMassDeletion
  let _: WritableKeyPath<PullOptions, Duration> = \.wait
  let _: WritableKeyPath<PullOptions, DeploymentOptions?> = \.deployment
  return value
}

func members(of value: ScanCache) -> some Sendable {
  let _: WritableKeyPath<ScanCache, String?> = \.directory
  let _: WritableKeyPath<ScanCache, Bool> = \.readsEverything
  return value
}

func members(of value: TransferSummary) -> some Sendable {
  let _: KeyPath<TransferSummary, TransferSummary.Mode> = \.mode
  let _: KeyPath<TransferSummary, Int> = \.entriesTotal
  let _: KeyPath<TransferSummary, Int> = \.entriesChanged
  let _: KeyPath<TransferSummary, Int> = \.conflicts
  let _: KeyPath<TransferSummary, UInt64> = \.bytesLogical
  let _: KeyPath<TransferSummary, UInt64> = \.bytesReused
  let _: KeyPath<TransferSummary, UInt64> = \.bytesSent
  let _: KeyPath<TransferSummary, UInt64> = \.bytesReceived
  let _: KeyPath<TransferSummary, Double> = \.seconds
  let _: KeyPath<TransferSummary, Digest> = \.root
  let _: KeyPath<TransferSummary, Int> = \.deadlinesNotCarried
  return value
}

func members(of value: PushResult) -> some Sendable {
  let _: KeyPath<PushResult, TransferSummary> = \.summary
  let _: KeyPath<PushResult, Int> = \.deleted
  let _: KeyPath<PushResult, [LogIndex]> = \.comparedAt
  let _: KeyPath<PushResult, LogIndex> = \.index
  let _: KeyPath<PushResult, [[UInt8]]> = \.differing
  let _: KeyPath<PushResult, Bool> = \.stillDiffers
  let _: KeyPath<PushResult, [UnreadEntry]> = \.unread
  let _: KeyPath<PushResult, ClientFailure?> = \.refusal
  let _: KeyPath<PushResult, Bool> = \.isComplete
  let _: KeyPath<PushResult, PublishedVersion?> = \.version
  let _: KeyPath<PushResult, [PullResult.Change]> = \.changes
  return value
}

func members(of value: UnreadEntry) -> some Sendable {
  let _: KeyPath<UnreadEntry, [UInt8]> = \.path
  let _: KeyPath<UnreadEntry, FileError> = \.error
  return value
}

func members(of value: PullResult) -> some Sendable {
  let _: KeyPath<PullResult, TransferSummary> = \.summary
  let _: KeyPath<PullResult, Int> = \.deleted
  let _: KeyPath<PullResult, [SkippedEntry]> = \.skipped
  let _: KeyPath<PullResult, Int> = \.skippedCount
  let _: KeyPath<PullResult, Bool> = \.isDryRun
  let _: KeyPath<PullResult, [PullResult.Change]> = \.changes
  let _: KeyPath<PullResult, ClientFailure?> = \.refusal
  let _: KeyPath<PullResult, Bool> = \.isComplete
  let _: KeyPath<PullResult, Int> = \.patches
  let _: KeyPath<PullResult, String?> = \.patchFailure
  let _: KeyPath<PullResult, UInt64?> = \.version
  let _: KeyPath<PullResult, DeployedTree?> = \.deployed
  let _: KeyPath<PullResult, Bool> = \.hasUnfinishedPush
  return value
}

func members(of value: PullResult.Change) -> some Sendable {
  let _: KeyPath<PullResult.Change, [UInt8]> = \.path
  let _: KeyPath<PullResult.Change, Bool> = \.isDeletion
  return value
}

func members(of value: SkippedEntry) -> some Hashable & Sendable {
  let _: KeyPath<SkippedEntry, [UInt8]> = \.path
  let _: KeyPath<SkippedEntry, String> = \.reason
  return value
}

func members(of value: VerifyResult) -> some Sendable {
  let _: KeyPath<VerifyResult, Bool> = \.isEqual
  let _: KeyPath<VerifyResult, [VerifyResult.Difference]> = \.differences
  let _: KeyPath<VerifyResult, Int> = \.differenceCount
  let _: KeyPath<VerifyResult, Int> = \.entries
  let _: KeyPath<VerifyResult, Digest> = \.root
  let _: KeyPath<VerifyResult, Digest> = \.localRoot
  let _: KeyPath<VerifyResult, Bool> = \.hasUnfinishedPush
  let _: KeyPath<VerifyResult, Int> = \.deadlinesNotCarried
  return value
}

func members(of value: VerifyResult.Difference) -> some Hashable & Sendable {
  let _: KeyPath<VerifyResult.Difference, [UInt8]> = \.key
  let _: KeyPath<VerifyResult.Difference, VerifyResult.Difference.Kind> = \.kind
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
