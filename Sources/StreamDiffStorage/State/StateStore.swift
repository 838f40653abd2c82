public import StreamDiffCore
import Synchronization

/// The result of a read of the latest state. The index is that of the last entry applied before the read.
public enum ReadResult: Hashable, Sendable {
  case found([UInt8], LogIndex)
  case absent(LogIndex)
  /// The read needs the disk, but must not block.
  case wouldBlock
}

/// The state of a replica: keyspaces with their entries, digest records and Merkle leaves, and the log index up to
/// which they are applied. A crash loses the last commits since the last flush, each completely or not at all; the log
/// replays them from `recoveredIndex` on.
///
/// One thread builds and commits transactions. All other calls may come from any thread.
public final class StateStore: Sendable {
  public struct Options: Hashable, Sendable {
    /// Bytes collected in memory before the engine writes them to disk by itself. Two such buffers may exist.
    public var writeBufferBytes = 64 << 20
    /// Memory for cached blocks, including indexes and filters.
    public var cacheBytes = 64 << 20
    /// Whether files are compressed with LZ4.
    public var compresses = true
    /// Whether files are merged less often, since a restore does not read the state that it writes.
    package var isBulkLoad = false
    /// Whether the state stays in its format until `raiseFormat`.
    package var keepsFormat = false

    public init() {}
  }

  /// What readers see: replaced with each commit.
  struct Published: Sendable {
    /// `nil` once closed.
    var engine: (any StateEngine)?
    var applied: LogIndex
    var term: Term
    var keyspaces: [KeyspaceName: KeyspaceRecord]
    var sessions: SessionTable
    /// The writers of directory keyspaces. Some may no longer be active.
    var writers: [KeyspaceName: KeyspaceWriter]
    /// Derived from `writers`.
    var epochs: EpochHistory
    /// `nil` in a group of one that was never formed.
    var members: GroupMembers?
    var featureLevel: FeatureLevel
    var drops: DropHistory
    var controls: ControlTable
    /// Whether the next batch writes all copies of system records: it may be the first that the next flush covers.
    var needsCopies = true
    /// The first failed write or flush. None is tried again until the state is reopened.
    var failure: StorageError?
    /// Derived from `keyspaces`: those that have a history.
    var versioned: Set<KeyspaceName> = []
    /// The keyspaces that have a `DeadlineIndex`.
    var expiring: Set<KeyspaceName> = []
    /// By keyspace id. See `StateStore.lastChanges`.
    var lastChanges: [UInt32: Range<LogIndex>] = [:]
    let versionTrees = VersionTrees()
    let writtenKeys = WrittenKeys()
    var digestAudit: DigestAudit?

    mutating func findVersioned() {
      versioned = Set(keyspaces.keys.compactMap(\.historyOwner))
      expiring = Set(keyspaces.keys.compactMap(\.deadlinesOwner))
      engine?.packs?.note(keyspaces.values)
    }
  }

  /// The last entry in the state on disk when it was opened. The log replays later ones.
  public let recoveredIndex: LogIndex
  public let recoveredTerm: Term
  /// The error of a table file that could not be opened. The others can be read; new commits stay in memory.
  public let damagedTable: StorageError?
  /// Errors of Merkle leaves that could not be read. Their trees are rebuilt when they are needed.
  public let damagedLeaves: [StorageError]
  /// The damaged state that this one replaced when it was opened.
  public let replaced: ReplacedState?
  package let path: String
  private let published: Mutex<Published>
  /// Locked from the write of a batch until it is published, so that a view sees the content, its index and its trees
  /// together.
  let trees: Mutex<KeyspaceTrees>
  /// Bytes that were deleted and not yet compacted, by keyspace id.
  let garbage = Mutex<[UInt32: UInt64]>([:])
  /// Finished calls of `StateFiles.compact`.
  package let compactions = Count()
  /// See `StateFiles.retainedBytes`.
  let retainedBytes = Atomic<UInt64>(0)
  package let damagedFiles: DamagedFiles = DamagedFiles()
  let digestAudit: DigestAudit
  /// Commits that created or removed a keyspace.
  private let keyspaceChanges = Atomic<UInt64>(0)

  init(
    _ engine: any StateEngine, _ state: Published, _ trees: KeyspaceTrees, damagedTable: StorageError?,
    damagedLeaves: [StorageError], replaced: ReplacedState?
  ) {
    path = engine.path
    (self.damagedTable, self.damagedLeaves, self.replaced) = (damagedTable, damagedLeaves, replaced)
    (recoveredIndex, recoveredTerm) = (state.applied, state.term)
    var state = state
    state.findVersioned()
    let isSnapshot = engine.database?.configuration.isSnapshot == true
    // A snapshot cannot tell a stray entry of a versioned keyspace from an orphan, and has the published roots.
    let audited = state.keyspaces.values.filter { !isSnapshot || !state.versioned.contains($0.name) }
    digestAudit = DigestAudit(of: audited, isOfSnapshot: isSnapshot)
    state.digestAudit = digestAudit
    published = Mutex(state)
    self.trees = Mutex(trees)
  }

  package var usesPacks: Bool { published.withLock { $0.engine?.packs?.usesPacks == true } }
  package var packsHistory: Bool { published.withLock { $0.engine?.packs?.packsHistory == true } }
  public var appliedIndex: LogIndex { published.withLock { $0.applied } }
  public var appliedTerm: Term { published.withLock { $0.term } }

  /// All stored keyspaces, sorted by name: also histories, and keyspaces that were never published.
  public var keyspaces: [KeyspaceRecord] {
    published.withLock { $0.keyspaces.values.sorted { $0.name < $1.name } }
  }

  /// The applied index before and after the last commit that has changed each keyspace, if one has since the state was opened.
  package var lastChanges: [KeyspaceName: Range<LogIndex>] {
    published.withLock { state in state.keyspaces.compactMapValues { state.lastChanges[$0.id] } }
  }

  public func keyspace(named name: KeyspaceName) -> KeyspaceRecord? {
    published.withLock { $0.keyspaces[name] }
  }

  /// Whether the keyspace is versioned, even if it has no version yet.
  package func isVersioned(_ name: KeyspaceName) -> Bool {
    published.withLock { $0.versioned.contains(name) }
  }

  /// Whether a read needs a view, because it takes more than the entry. It is true before `get` can return a value
  /// that has a deadline.
  package func hasVersionsOrDeadlines(_ name: KeyspaceName) -> Bool {
    published.withLock { $0.versioned.contains(name) || $0.expiring.contains(name) }
  }

  /// Data about all sessions together.
  public var sessions: SessionTable { published.withLock { $0.sessions } }

  /// The group's members as of the last entry applied; `nil` in a group of one that was never formed.
  public var members: GroupMembers? { published.withLock { $0.members } }

  /// Whether no other member has a copy of this state.
  package var isOnlyCopy: Bool { members?.hasOneMember ?? true }

  public var featureLevel: FeatureLevel { published.withLock { $0.featureLevel } }
  package var drops: DropHistory { published.withLock { $0.drops } }
  package var controls: ControlTable { published.withLock { $0.controls } }
  package var writers: WriterRecords { WriterRecords(published.withLock { $0.writers }) }
  package var history: (epochs: EpochHistory, applied: EntryID) {
    published.withLock { ($0.epochs, EntryID($0.applied, term: $0.term)) }
  }

  /// The session that writes a directory keyspace; `nil` if another may begin at `now`.
  public func writer(of name: KeyspaceName, now: LogTime) throws(StorageError) -> KeyspaceWriter? {
    let (engine, state) = try current()
    guard let writer = state.writers[name] else { return nil }
    let record = try engine.latest.session(writer.session)
    return state.sessions.isWriting(writer, record: record, now: now) ? writer : nil
  }

  // MARK: Writing

  /// Begins a transaction on top of the committed state.
  public func transaction() throws(StorageError) -> StateStoreTransaction {
    let (engine, state) = try current()
    return StateStoreTransaction(engine, state)
  }

  /// Commits a transaction atomically. A failure is final: the state stays as it was and can be read, but neither this
  /// object nor the engine writes or flushes anything until the state is reopened.
  /// - Parameters:
  ///   - index: the last log entry in the state after the commit; never lower than before.
  ///   - term: the term of that entry.
  public func commit(
    _ transaction: StateStoreTransaction, appliedIndex index: LogIndex, term: Term
  ) throws(StorageError) {
    guard let pieces = transaction.pieces, !pieces.bytes.isEmpty, let packs = transaction.engine.packs else {
      return try commit(transaction, appliedIndex: index, term: term, piecesAt: nil)
    }
    try packs.store(pieces) { (start) throws(StorageError) in
      try commit(transaction, appliedIndex: index, term: term, piecesAt: start)
    }
  }

  func commit(
    _ transaction: StateStoreTransaction, appliedIndex index: LogIndex, term: Term,
    piecesAt start: PackWriter.Start?
  ) throws(StorageError) {
    let batch = transaction.seal(appliedIndex: index, term: term, piecesAt: start)
    let epochs = transaction.hasNewWriters ? EpochHistory(transaction.writers) : nil
    defer { transaction.finish() }
    do throws(StorageError) {
      try trees.withLock { (trees) throws(StorageError) in
        try checkUsable()
        trees.mark(transaction.overlay, in: batch)
        // Under the lock, because `raiseFormat` may have run since the transaction began.
        if transaction.needsCopies {
          let format = [UInt8](littleEndian: transaction.engine.formatNumber)
          batch.put(SystemCopies.key(of: StoreKey.format), format)
        }
        // Last, so that it covers what the same batch wrote to those keyspaces.
        for id in transaction.removedKeyspaces { batch.deleteKeyspace(id) }
        if transaction.hasNewKeyspaces {
          // Reads without a view see the batch before it is published; see `hasVersionsOrDeadlines`.
          let expiring = transaction.keyspaces.keys.compactMap(\.deadlinesOwner)
          published.withLock { $0.expiring.formUnion(expiring) }
        }
        let shared = try transaction.settleSharedPlaces(in: batch)
        try transaction.engine.write(batch, .stateBatch)
        transaction.engine.packs?.emptying.note(shared)
        transaction.engine.packs?.liveSize.withLock { $0.add(transaction.packedGrowth) }
        for id in transaction.removedKeyspaces { trees.remove(id) }
        published.withLock { state in
          precondition(index >= state.applied, "applied moved back: \(state.applied) to \(index)")
          for id in transaction.overlay.keyspaces { state.lastChanges[id] = state.applied..<index }
          (state.applied, state.term) = (index, term)
          if state.keyspaces != transaction.keyspaces {
            state.keyspaces = transaction.keyspaces
            state.findVersioned()
            keyspaceChanges.add(1, ordering: .sequentiallyConsistent)
          }
          state.writers = transaction.writers
          if let epochs { state.epochs = epochs }
          state.members = transaction.members
          state.featureLevel = transaction.featureLevel
          state.drops = transaction.drops
          state.controls = transaction.controls
          state.sessions = transaction.sessions.table
          // A flush that ended since then requests them again.
          if transaction.needsCopies { state.needsCopies = false }
        }
      }
    } catch {
      throw stopped(by: error)
    }
    let deleted = transaction.deletedBytes
    if !deleted.isEmpty { garbage.withLock { $0.merge(deleted, uniquingKeysWith: +) } }
    let dropped = transaction.removedKeyspaces
    if !dropped.isEmpty { StateFiles(of: self)?.countGarbage(ofDropped: dropped) }
  }

  /// Gives the state the newest format, so that later transactions store pieces in packs. A failure is final, like that of
  /// `commit`.
  package func raiseFormat() throws(StorageError) {
    guard let packs = try current().0.packs else { return }
    do throws(StorageError) {
      try trees.withLock { (_) throws(StorageError) in
        try checkUsable()
        try packs.raiseFormat()
      }
    } catch {
      throw stopped(by: error)
    }
  }

  /// Allows the engine to rewrite its files in the background. Call it after the replay: damaged files stop the
  /// engine's writes, and acknowledged entries must be in the state by then. Later calls do nothing.
  public func startCompaction() throws(StorageError) { try current().0.startCompaction() }

  /// Checks whether the engine has stopped by itself, for example because compaction found damage.
  /// - Throws: why nothing can be committed any more.
  public func checkWritable() throws(StorageError) {
    let (engine, state) = try current()
    if let failure = state.failure { throw failure }
    do throws(StorageError) { try engine.checkBackground() } catch { throw stopped(by: error) }
  }

  /// Makes all commits durable. A failure is final, like that of `commit`.
  /// - Returns: an index that the flush covers. The log up to it may be dropped.
  public func flush() throws(StorageError) -> LogIndex {
    // Read before the flush begins: it may or may not cover commits made meanwhile.
    let (engine, state) = try current()
    do throws(StorageError) {
      try checkUsable()
      try engine.flush(.stateFlush)
    } catch {
      throw stopped(by: error)
    }
    renewCopies()
    return state.applied
  }

  /// Has the next commit write copies of all system records, since it starts a new table file.
  func renewCopies() { published.withLock { $0.needsCopies = true } }

  /// Flushes, unless a write or flush has failed, and releases the engine in any case. The engine closes with the last
  /// view. Later calls throw `.closed`.
  public func close() throws(StorageError) {
    defer { releaseEngine() }
    _ = try flush()
  }

  func checkUsable() throws(StorageError) {
    if let failure = published.withLock({ $0.failure }) { throw failure }
  }

  /// Records a failure. The first one counts; later ones follow from it.
  func stopped(by error: StorageError) -> StorageError {
    published.withLock { state in
      let failure = state.failure ?? error
      state.failure = failure
      return failure
    }
  }

  private func releaseEngine() {
    // Released outside the lock, since closing an engine takes time.
    let former = published.withLock { state in
      defer { state.engine = nil }
      return state.engine
    }
    withExtendedLifetime(former) {}
  }

  // MARK: Reading

  /// Reads one value of the latest state and checks it against its digest. In a versioned keyspace it reads the head.
  /// - Parameter blocking: false on an event loop: then only memory is searched.
  public func get(
    _ key: [UInt8], in name: KeyspaceName, blocking: Bool = true
  ) throws(StorageError) -> ReadResult {
    let changes = keyspaceChanges.load(ordering: .sequentiallyConsistent)
    let (engine, applied, keyspace, isVersioned) = published.withLock {
      ($0.engine, $0.applied, $0.keyspaces[name], $0.versioned.contains(name))
    }
    guard let engine else { throw closed }
    guard let keyspace else { return .absent(applied) }
    if !isVersioned {
      let result = try getStored(key, in: keyspace, engine, at: applied, blocking: blocking)
      // The keyspace may have become versioned during the read. That commit is counted before a draft can begin.
      if keyspaceChanges.load(ordering: .sequentiallyConsistent) == changes { return result }
    }
    // The history and the entry must be read in one view, and taking a view waits for a commit in progress.
    guard blocking else { return .wouldBlock }
    let view = try view()
    guard let keyspace = view.keyspace(named: name), let value = try view.get(key, in: keyspace) else {
      return .absent(view.index)
    }
    return .found(value, view.index)
  }

  private func getStored(
    _ key: [UInt8], in keyspace: KeyspaceRecord, _ engine: any StateEngine, at applied: LogIndex,
    blocking: Bool
  ) throws(StorageError) -> ReadResult {
    let reads = blocking ? engine.latest : engine.cached
    do throws(StorageError) {
      guard let value = try EntryReader(reads, keyspace).get(key) else { return .absent(applied) }
      return .found(value, applied)
    } catch {
      switch error.code {
      case .notCached: return .wouldBlock
      case .damaged: break
      default: throw error
      }
    }
    // A commit between the two reads can make them disagree. In one view they must agree.
    guard blocking else { return .wouldBlock }
    let value = try EntryReader(engine.readView(), keyspace).get(key)
    return value.map { .found($0, applied) } ?? .absent(applied)
  }

  public func session(_ id: SessionID) throws(StorageError) -> SessionRecord? {
    try current().0.latest.session(id)
  }

  /// The least recently used session, and the least recently used one that is not expired.
  public func oldestSessions() throws(StorageError) -> (oldest: SessionUse?, alive: SessionUse?) {
    let (engine, state) = try current()
    let uses = SessionUses(engine.latest)
    let oldest = try uses.first(from: .zero)?.1
    let alive = try state.sessions.oldestAlive { (index) throws(StorageError) in
      try uses.first(from: index)?.1
    }
    return (oldest, alive)
  }

  /// The state between two commits. Waits for a commit in progress.
  public func view() throws(StorageError) -> StateView {
    try trees.withLock { (trees) throws(StorageError) in
      let (engine, state) = try current()
      return StateView(engine.readView(), state, trees.latest)
    }
  }

  func current() throws(StorageError) -> (any StateEngine, Published) {
    let state = published.withLock { $0 }
    guard let engine = state.engine else { throw closed }
    return (engine, state)
  }

  private var closed: StorageError {
    StorageError(.closed, path: path, "the state was closed; start again")
  }
}
