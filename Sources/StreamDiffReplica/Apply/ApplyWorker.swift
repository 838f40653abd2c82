import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Owns the state's writes: puts many committed entries into one batch, commits it, and only then calls their
/// completions.
final class ApplyWorker {
  private let store: StateStore
  private let logPacks: LogPacks
  private var machine = StateMachine()
  private let queue: ApplyQueue
  private let node: NodeInbox
  private let trees: TreeWorker
  private let roots: RootNews
  private let marked: MarkedViews
  private let flush: FlushWorker
  private let status: ReplicaStatus
  private let unapplied: UnappliedChanges
  /// The last entry in the state.
  private var applied: LogIndex
  /// The last entry that was applied, or skipped since the state accepts no more.
  private var settled: LogIndex
  /// The end of the log when it was opened.
  private let replayEnd: LogIndex
  private var hasReplayed = false
  /// The entry whose read has halted the state, and when to try it again.
  private var waiting: (entry: CommittedEntry, retry: Duration)?
  let changes: ChangeFeed
  let pushes = PushViews()
  /// Called with the state at exactly the mark.
  var onSnapshotMark: ((SnapshotMark) -> Void)?
  /// Called before the command's completion, if it has one.
  var onVersionCommand: ((VersionCommand, StateMachine.Outcome, _ isOwn: Bool) -> Void)?
  /// Called after a commit that set deadlines, with the earliest one of each keyspace.
  var onDeadlines: (([KeyspaceName: KeyDeadline]) -> Void)?

  init(
    store: StateStore, logPacks: LogPacks, queue: ApplyQueue, node: NodeInbox, trees: TreeWorker,
    roots: RootNews,
    marked: MarkedViews,
    flush: FlushWorker, status: ReplicaStatus, unapplied: UnappliedChanges, replayEnd: LogIndex
  ) {
    (self.store, self.queue, self.node, self.trees) = (store, queue, node, trees)
    self.logPacks = logPacks
    (self.roots, self.marked, self.flush) = (roots, marked, flush)
    (self.status, self.unapplied, self.replayEnd) = (status, unapplied, replayEnd)
    (applied, settled) = (store.recoveredIndex, store.recoveredIndex)
    changes = ChangeFeed(applied: store.recoveredIndex)
  }

  func step(now: Duration) -> Step {
    if let waiting, now >= waiting.retry { retry(waiting.entry, now: now) }
    if !hasReplayed, settled >= replayEnd { replayed() }
    switch queue.take() {
    case .entries(let entries): apply(entries, now: now)
    case .obstacle(let error):
      status.halt(
        error.isPackDamage ? "the log cannot be replayed" : "the log is ahead of this release", error,
        retries: error.isPackDamage)
    case .finished:
      trees.close(status.failure ?? ReplicaError(.unavailable, "the server has stopped"))
      return .ended
    case nil: return .idle(until: waiting?.retry)
    }
    return .again
  }

  private func replayed() {
    hasReplayed = true
    if let damage = store.damagedTable { return status.halt("a table of the state cannot be opened", damage) }
    flush.replayed()
  }

  // MARK: Entries

  /// Why entries cannot be applied.
  private struct Obstacle: Error {
    /// How many of the entries, from the first on, can be applied.
    let applicable: Int
    let doing: String
    let cause: StorageError
    /// The versioned keyspace whose damage is the cause.
    var keyspace: KeyspaceName?
    /// Whether a read has failed. A failed write is final.
    var isRead = false
  }

  /// Applies entries up to the first that cannot be applied. The same log must give the same state everywhere, so that
  /// entry and all later ones are skipped until the replica is opened again.
  private func apply(_ entries: [CommittedEntry], now: Duration) {
    var count = status.halt == nil ? entries.count : 0
    var done = 0
    var obstacle: Obstacle?
    while done < count {
      do throws(Obstacle) {
        done += try commit(entries[done..<count])
      } catch {
        obstacle = obstacle ?? error
        count = done + error.applicable
      }
    }
    if let obstacle {
      status.halt(obstacle.doing, obstacle.cause, stuck: obstacle.keyspace, retries: obstacle.isRead)
      if obstacle.isRead { waiting = (entries[count], now + DamageResponse.retryPause) }
      // So that the next start replays nothing before the obstacle. If the state cannot be written, the flush fails.
      flush.hurry()
    }
    if count < entries.count { skip(entries[count...]) }
    node.applied(
      Node.Progress(
        settled: settled, bytes: entries.reduce(0) { $0 + $1.bytes }, clock: store.sessions.clock))
  }

  /// Tries the entry without committing it. Later entries were skipped, so only a replay of the log can continue.
  private func retry(_ entry: CommittedEntry, now: Duration) {
    guard (try? store.checkWritable()) != nil, (try? prepare([entry])) != nil else {
      return waiting = (entry, now + DamageResponse.retryPause)
    }
    waiting = nil
    status.requestReopening(.replay)
  }

  /// Commits one batch.
  /// - Returns: how many of the entries it holds, from the first on.
  private func commit(_ waiting: ArraySlice<CommittedEntry>) throws(Obstacle) -> Int {
    let sealPatches = waiting.first.flatMap(trees.prepareSeals)
    let (transaction, outcomes) = try prepare(waiting)
    let entries = waiting.prefix(outcomes.count)
    guard let first = entries.first, let last = entries.last else { return 0 }
    precondition(first.id.index == applied + 1, "apply left the order: \(first.id.index) after \(applied)")
    let special = entries.allSatisfy(\.isPlainWrite) ? [] : entries
    // Entries of a versioned keyspace can write much more than their own size, and a replay would write it again.
    let copied = special.contains { $0.command.requiredLevel == .versions } ? transaction.byteCount : 0
    pushes.willCommit(special, to: store)
    let formerVersions = pushes.viewBeforeVersions(special, in: store)
    do throws(StorageError) {
      try store.commit(transaction, appliedIndex: last.id.index, term: last.id.term)
      (applied, settled) = (last.id.index, last.id.index)
    } catch {
      throw Obstacle(applicable: 0, doing: "the state cannot be written", cause: error)
    }
    pushes.reportVersions(special, outcomes, before: formerVersions, in: store)
    flush.copied(bytes: copied)
    for loss in transaction.losses { status.noteDamage(loss) }
    count(outcomes)
    if transaction.expiredKeys > 0 { status.counters.expiredKeys.add(transaction.expiredKeys) }
    if !transaction.earliestDeadlines.isEmpty { onDeadlines?(transaction.earliestDeadlines) }
    status.traces?.applied(entries)
    changes.publish(entries, outcomes, in: store)
    if let mark = SnapshotMark(last.command) { onSnapshotMark?(mark) }
    pushes.didCommit(special, to: store)
    status.reached(applied)
    if transaction.operations > 0 { roots.changed() }
    // A batch ends with a mark.
    if case .mark = last.command { mark(last.id) }
    for (entry, outcome) in zip(entries, outcomes) {
      if case .verdict(let root) = entry.command { roots.decided(root) }
      if case .version(let command) = entry.command {
        onVersionCommand?(command, outcome, entry.completion != nil)
        if entry.completion != nil { status.ownVersionCommand.current?(command, entry.id.index) }
      }
      guard let completion = entry.completion else { continue }
      if case .seal(let keyspace) = entry.command {
        trees.seal(keyspace, at: applied, completion: completion)
      } else if let sealPatches {
        sealPatches(outcome, completion)
      } else {
        completion(.success(Applied(index: entry.id.index, outcome: outcome, view: nil)))
      }
    }
    flush.applied(bytes: max(copied, entries.reduce(0) { $0 + $1.bytes }))
    return entries.count
  }

  /// Has the root found of the state as it is now.
  private func mark(_ entry: EntryID) {
    let id = status.raft.id
    roots.reached(entry, members: store.members.map { Members($0) } ?? Members(voters: [id]))
    trees.mark { [roots, marked, status] result in
      switch result {
      case .success(let found):
        marked.add(found)
        let isUnjudged = status.state.withLock(\.isUnjudged)
        roots.found(RootReport(found.root, isUnjudged: isUnjudged), by: id)
      // Its root stays unknown.
      case .failure(let error): status.noteDamage(error)
      }
    }
  }

  private func prepare(
    _ entries: ArraySlice<CommittedEntry>
  ) throws(Obstacle) -> (StateStoreTransaction, [StateMachine.Outcome]) {
    var outcomes: [StateMachine.Outcome] = []
    outcomes.reserveCapacity(entries.count)
    do throws(StorageError) {
      var transaction = try store.transaction()
      for position in entries.indices {
        let entry = entries[position]
        if !outcomes.isEmpty, !(entries[position - 1].isPlainWrite && entry.isPlainWrite),
          transaction.mustCommit(between: entries[position - 1].command, and: entry.command)
        {
          break
        }
        if let places = entry.places, let batch = entry.command.placeableBatch {
          transaction.offer(places, in: batch.operations, of: logPacks)
        }
        outcomes.append(try machine.apply(entry.command, at: entry.id.index, to: &transaction))
      }
      return (transaction, outcomes)
    } catch {
      // The transaction holds a part of the failed entry: the entries before it are applied again in another one.
      let failed = entries[entries.startIndex + outcomes.count]
      throw Obstacle(
        applicable: outcomes.count, doing: "entry \(failed.id.index.rawValue) of the log cannot be applied",
        cause: error, keyspace: error.code == .damaged ? failed.command.versionedKeyspace : nil, isRead: true)
    }
  }

  /// Leaves entries to the log: a repaired state will apply them.
  private func skip(_ entries: ArraySlice<CommittedEntry>) {
    guard let last = entries.last else { return }
    let uncertain = ReplicaError(
      .uncertain, (status.halt ?? status.failure)?.detail ?? "the server has stopped")
    for entry in entries {
      // An earlier process or another member may have applied it, and served the result.
      if entry.completion == nil || !store.isOnlyCopy { unapplied.note(entry.command) }
      entry.completion?(.failure(uncertain))
    }
    settled = last.id.index
  }

  // MARK: Counting

  private func count(_ outcomes: [StateMachine.Outcome]) {
    let counters = status.counters
    counters.batches.add(1)
    counters.appliedEntries.add(outcomes.count)
    for outcome in outcomes {
      switch outcome {
      case .applied(let operations, let conflicts): count(operations, conflicts)
      case .advanced(let advance):
        count(advance.operations, advance.conflicts)
        counters.skippedOperations.add(advance.skipped)
      case .opened: counters.openedSessions.add(1)
      case .expired(let forgotten): counters.forgottenSessions.add(forgotten)
      case .refused(.sessionExpired), .refused(.sessionUnknown): counters.expiredRefusals.add(1)
      case .refused(.superseded), .refused(.gap): counters.supersededRefusals.add(1)
      case .none, .published, .refused: break
      }
    }
  }

  private func count(_ operations: Int, _ conflicts: [Ordinal]) {
    status.counters.appliedOperations.add(operations)
    if !conflicts.isEmpty { status.counters.conflicts.add(conflicts.count) }
  }
}

/// Keys and keyspaces changed by log entries that a start could not apply. An earlier process may have applied and
/// acknowledged these entries, so the state may be out of date there: reads of it are refused, others are served.
final class UnappliedChanges: Sendable {
  /// Hashes of keys, by keyspace. A collision causes a needless refusal, never a stale read.
  private let keys = Mutex<[KeyspaceName: Set<Int>]>([:])
  private let dropped = Mutex<Set<KeyspaceName>>([])
  private let isEmpty = Atomic<Bool>(true)

  func note(_ command: Command) {
    switch command {
    case .noop, .seal, .openSession, .expireSessions, .leave, .members, .mark, .verdict, .featureLevel,
      .control, .draft:
      return
    case .version(let command):
      switch command.action {
      case .publish, .finish: return note(.dropKeyspace(command.keyspace, id: 0))
      // Reads by tag, and of old versions, are unknown. The head's entries are not.
      case .tag, .untag, .move, .batches, .keep:
        keys.withLock { $0[command.keyspace, default: []].formUnion([]) }
      case .enable, .begin, .revert, .discard, .step, .amend: return
      }
    case .migration(let step):
      // The owner may have changed, so no value of the keyspace is known.
      return note(.dropKeyspace(step.keyspace, id: 0))
    case .dropKeyspace(let name, _):
      dropped.withLock { _ = $0.insert(name) }
      keys.withLock { $0[name] = [] }
    case .createKeyspace(let name, _): keys.withLock { $0[name, default: []].formUnion([]) }
    case .operations(let batch):
      let bytes = batch.operations.bytes
      // A read returns a key's deadline with its value.
      let owner = batch.keyspace.deadlinesOwner ?? batch.keyspace
      keys.withLock { keys in
        for operation in batch.operations {
          keys[owner, default: []].insert(Self.hash(bytes[operation.key]))
        }
      }
    }
    isEmpty.store(false, ordering: .releasing)
  }

  /// Why the value of a key is unknown; `nil` if it is known.
  /// - Parameter cause: why entries cannot be applied.
  func refusal(of key: [UInt8], in keyspace: KeyspaceName, _ cause: ReplicaError?) -> ReplicaError? {
    guard !isEmpty.load(ordering: .acquiring) else { return nil }
    let isStale =
      dropped.withLock { $0.contains(keyspace) }
      || keys.withLock { $0[keyspace]?.contains(Self.hash(key[...])) ?? false }
    return isStale ? refusal("this key", cause) : nil
  }

  /// Why the root, the key order and the number of entries of a keyspace are unknown; `nil` if they are known.
  func refusal(of keyspace: KeyspaceName, _ cause: ReplicaError?) -> ReplicaError? {
    guard !isEmpty.load(ordering: .acquiring) else { return nil }
    let owner = keyspace.deadlinesOwner ?? keyspace
    return keys.withLock { $0[owner] != nil } ? refusal("keyspace \(keyspace)", cause) : nil
  }

  private func refusal(_ what: String, _ cause: ReplicaError?) -> ReplicaError {
    ReplicaError(
      .damaged, "the log changes \(what) in entries that cannot be applied: \(cause?.detail ?? "")")
  }

  private static func hash(_ key: ArraySlice<UInt8>) -> Int {
    var hasher = Hasher()
    key.withUnsafeBytes { hasher.combine(bytes: $0) }
    return hasher.finalize()
  }
}
