public import StreamDiffCore
public import StreamDiffStorage

/// Where a replica keeps its data, and how much it holds.
public struct ReplicaConfiguration: Sendable {
  public var directory: String
  /// The replica's number, if it was given one: it has to agree with the directory.
  public var nodeID: NodeID?
  /// Where to look first for other members; see `GroupStart`.
  public var peers: [PeerAddress] = []
  /// Whether a new directory waits until a group takes it in.
  public var joins = false
  /// A group whose majority is lost for good: a member of it becomes a group of one (`LostGroup`).
  public var lostGroup: GroupID?
  /// Where a new group tells others to find this replica, HOST:PORT; `nil` for what `peers` says.
  public var advertisedAddress: String?
  /// Whether `peers` and `advertisedAddress` replace the addresses that the group has stored (`AddressOverride`).
  public var readdresses = false
  /// This member's zone. In a group that names zones, leadership leaves a degraded member.
  public var zone: ZoneName?
  public var timers = RaftTimers()
  /// Seeds election timeouts: a different one for each start of each replica.
  public var seed: UInt64 = 0
  public var limits = ReplicaLimits()
  public var sessions = SessionExpiryPolicy()
  /// Time after which a group that has changed agrees on its roots again.
  public var rootInterval = Duration.seconds(600)
  /// Time within which every value is read and held against its digest.
  public var scrubPeriod = Duration.seconds(86_400)
  public var fileSystem: any FileSystem = PosixFileSystem()
  /// Opens the state in a directory, or creates it if the log allows that.
  public var openState:
    @Sendable (_ directory: String, _ bounds: LogBounds) throws(StorageError) -> StateStore = {
      (directory, bounds) throws(StorageError) in
      var options: StateStore.Options = StateStore.Options()
      // `FormatUpgrade` raises the directory first.
      options.keepsFormat = true
      return try StateStore.open(directory, options: options, for: bounds)
    }
  /// Removes a state that another one has replaced.
  public var removeState: @Sendable (_ directory: String) throws(StorageError) -> Void = {
    (directory) throws(StorageError) in try StateStore.remove(directory)
  }
  /// Free bytes below which no write is accepted; see `DiskSpacePolicy`.
  public var diskFloor: UInt64?
  /// Whether an idle replica writes zeros to its next log segments, which makes their syncs quicker.
  package var prefillsLog = true
  /// Whether an idle server encodes the shared copy of a first version before a machine asks for it.
  package var preparesFirstCopies: Bool = true
  /// The feature level that this replica commits by itself when it leads. All members must support it.
  package var baselineLevel: FeatureLevel = .baseline
  /// Whether this replica begins each of its terms with an `Epoch`, whose id it draws from `seed`. A server sets it.
  package var recordsEpochs = false
  /// Memory for patches between roots, in bytes; 0 turns them off. A server sets it.
  package var patchCacheBytes = 0
  /// Disk space for large patches, in bytes. A server sets it.
  package var patchDiskBytes = 0
  /// The time of day, by which a leader deletes keys. Without it no key expires; `Replica` then uses the system's clock.
  package var wallClock: (@Sendable () -> KeyDeadline)?
  package var expiry = ExpiryRules()
  /// Counters that outlive the replica; `nil` for new ones.
  package var counters: ReplicaCounters?
  /// Called on the apply thread at each snapshot mark, with the reason if this replica cannot take a snapshot.
  package var onSnapshotMark:
    (@Sendable (SnapshotMark, StateStore, ReplicaError?, _ diskFloor: UInt64) -> Void)?
  /// See `StuckKeyspace`.
  package var dropsBeforeReplay: KeyspaceRecord?
  /// Whether a state that has withdrawn for unreadable bytes serves again. That of a group's only voter always does.
  package var returnsToService: Bool = false
  /// The damage that this process has found in the state before it opens it again; `nil` if there is none.
  package var earlierDamage: KnownDamage?

  public init(directory: String) { self.directory = directory }

  func termOpening(on store: StateStore) -> RaftCore.TermOpening? {
    guard recordsEpochs else { return nil }
    return { [seed] term, previous in
      var random = SplitMix64(seed: seed ^ term.rawValue)
      let id = EpochID(using: &random)
      return store.history.epochs.commands(beginning: id, term: term, after: previous).map { $0.encode() }
    }
  }
}

/// Limits on what a replica holds in memory, and on how much log it keeps before it flushes its state.
public struct ReplicaLimits: Hashable, Sendable {
  /// Proposals that wait for the log worker: one group of it; more would only add delay.
  public var queuedProposals = 16_384
  /// Payload bytes of these proposals: about a tenth of a second of a good disk.
  public var queuedProposalBytes = 16 << 20
  /// Messages from other replicas that wait for the log, and their payload bytes: more are dropped.
  public var queuedMessages = 16_384
  public var queuedMessageBytes = 32 << 20
  /// Bytes of log that are kept for members that lack entries; see `LogRetention`.
  public var keptLogBytes: UInt64 = 1 << 30
  /// The log that is kept for watchers. A server sets this from `ServerConfiguration.watchHistory`.
  package var watchHistory = WatchHistory.bytes(0)
  /// Bytes of log up to which a member that lags receives them without a look for a cheaper way.
  public var cheapLogBytes: UInt64 = 64 << 20
  /// Payload bytes of the log's end that stay in memory for other members.
  public var recentBytes = 16 << 20
  /// Committed payload bytes that wait for the state; beyond that new proposals wait.
  public var queuedApplyBytes = 32 << 20
  /// Entries in one state batch. Their completions run together, so this also bounds their delay.
  public var batchEntries = 4096
  /// Payload bytes in one state batch.
  public var batchBytes = 4 << 20
  /// Logged bytes that no flush covers yet: what a restart replays, and what the log keeps on disk.
  public var unflushedBytes = 128 << 20
  /// Size of a log segment; a part of `unflushedBytes`, so that complete segments can be dropped.
  public var segmentBytes = 64 << 20
  /// Bytes in one read of the log during replay.
  public var replayBytes = 4 << 20
  /// The work of one entry that discards, reverts or forgets a version.
  package var versionStep = VersionCommand.StepSize()

  public init() {}

  /// Lowers the limits to what a disk of `total` bytes can hold: a segment takes at most a sixteenth of it, and at
  /// least the 4 MiB that a command may need.
  public mutating func fit(disk total: UInt64) {
    guard total > 0 else { return }
    let unit = 4 << 20
    let fitting = max(unit, Int(clamping: total / 16) / unit * unit)
    guard fitting < segmentBytes else { return }
    segmentBytes = fitting
    // A batch is never split between table files.
    batchBytes = min(batchBytes, Int(TableSizes(disk: total).file))
    unflushedBytes = min(unflushedBytes, 2 * fitting)
    queuedProposalBytes = min(queuedProposalBytes, fitting)
    queuedApplyBytes = min(queuedApplyBytes, fitting)
  }
}
