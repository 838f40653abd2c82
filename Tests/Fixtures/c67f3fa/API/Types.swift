// The supported types of StreamDiffSync in release c67f3fa: their conformances and properties.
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
  return value
}

func members(of value: StreamDiffClient.Page) -> some Sendable {
  let _: KeyPath<StreamDiffClient.Page, [(key: [UInt8], value: [UInt8])]> = \.entries
  let _: KeyPath<StreamDiffClient.Page, KeyspaceKind?> = \.kind
  let _: KeyPath<StreamDiffClient.Page, LogIndex> = \.index
  return value
}

func members(of value: ProvenEntry) -> some Sendable {
  let _: KeyPath<ProvenEntry, [UInt8]> = \.value
  let _: KeyPath<ProvenEntry, LogIndex> = \.index
  let _: KeyPath<ProvenEntry, Digest> = \.root
  let _: KeyPath<ProvenEntry, MerkleProof> = \.proof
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
  return value
}

func members(of value: PullOptions) -> some Sendable {
  let _: WritableKeyPath<PullOptions, SyncOptions.Deletions> = \.deletions
  let _: WritableKeyPath<PullOptions, [String]> = \.exclude
  let _: WritableKeyPath<PullOptions, Bool> = \.isDryRun
  let _: WritableKeyPath<PullOptions, DestinationFormat> = \.format
  let _: WritableKeyPath<PullOptions, ScanCache> = \.cache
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
  return value
}

func members(of value: VerifyResult.Difference) -> some Hashable & Sendable {
  let _: KeyPath<VerifyResult.Difference, [UInt8]> = \.key
  let _: KeyPath<VerifyResult.Difference, VerifyResult.Difference.Kind> = \.kind
  return value
}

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
  return value
}

func members(of value: SnapshotManifest.Keyspace) -> some Hashable & Sendable {
  let _: KeyPath<SnapshotManifest.Keyspace, KeyspaceName> = \.name
  let _: KeyPath<SnapshotManifest.Keyspace, KeyspaceKind> = \.kind
  let _: KeyPath<SnapshotManifest.Keyspace, Digest> = \.root
  let _: KeyPath<SnapshotManifest.Keyspace, Int> = \.entries
  let _: KeyPath<SnapshotManifest.Keyspace, Int> = \.bytes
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
  return value
}

// MARK: Mirrors

func members(of value: MirrorOptions) -> some Sendable {
  let _: WritableKeyPath<MirrorOptions, Bool> = \.follows
  let _: WritableKeyPath<MirrorOptions, Bool> = \.deletesAnyway
  let _: WritableKeyPath<MirrorOptions, @Sendable (MirrorResult) -> Void> = \.onRound
  let _: WritableKeyPath<MirrorOptions, @Sendable (String) -> Void> = \.onWarning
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
  return value
}

// MARK: Migrations

func members(of value: MigrationPlan) -> some Hashable & Sendable {
  let _: WritableKeyPath<MigrationPlan, String> = \.store
  let _: WritableKeyPath<MigrationPlan, MigrationSide> = \.origin
  let _: WritableKeyPath<MigrationPlan, [UInt8]> = \.prefix
  let _: WritableKeyPath<MigrationPlan, [[UInt8]]> = \.skipped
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
