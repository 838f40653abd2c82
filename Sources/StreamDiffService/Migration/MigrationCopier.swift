import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores

/// Keeps the copy equal to the owner. It is the copy's only writer, and has one batch in flight.
///
/// Each round reads the store's changes into the index, compares the index with the keyspace by their Merkle trees, and
/// copies what differs. So the first copy, later changes and repairs take the same path, and nothing is queued for a
/// side that is down. The copier runs on a thread that may block, and ends with the first error.
///
/// The price of this design is that the leader reads the whole store again after an election, a gap in the change feed
/// or the move of a cluster slot. The copy may also omit intermediate values, and reorder the changes of different
/// keys.
final class MigrationCopier {
  private static let period = Duration.milliseconds(20)
  /// Barriers also show that the feed is alive. Each adds a revision to etcd, so an idle migration takes few.
  private static let busyBarrierPeriod = Duration.seconds(1)
  private static let idleBarrierPeriod = Duration.seconds(5)
  private static let batchKeys = 1024

  let keyspace: MigratingKeyspace
  let link: StoreLink
  let progress: MigrationProgress
  private let index: StoreIndex
  private let feed: any StoreFeed
  private let deletions: DeletionWatch
  private let strays: StrayCollector
  /// The group as it was when the first pass began.
  private var baseline: StateView?
  /// The applied index at the last comparison; `nil` if the index has changed since.
  private var compared: LogIndex?
  private var lastBarrier = Duration.zero
  private var hasDirectDeletions = false
  private var storeTime = StoreTime()
  private var copied: CopiedRevisions

  var now: Duration { keyspace.replica.now }
  private var store: any ExternalStore { link.store }

  init(
    _ keyspace: MigratingKeyspace, _ link: StoreLink, _ progress: MigrationProgress, index: StoreIndex,
    feed: any StoreFeed
  ) throws {
    let record = try link.check()
    deletions = try DeletionWatch(keyspace, record, ledger: progress.ledger)
    strays = try StrayCollector(keyspace, record, progress, index: index)
    self.keyspace = keyspace
    self.link = link
    self.progress = progress
    self.index = index
    self.feed = feed
    copied = CopiedRevisions(after: feed.startRevision)
  }

  func run() async throws -> Never {
    // Checks the store's identity before anything is copied.
    _ = try await feed.barrier()
    // Slots may have moved since the last mark.
    if try link.check().owner == .store { try await link.prover.prove() }
    try await task(.copy) {
      if !index.isComplete { baseline = try keyspace.replica.view() }
      try await readAll { try await readFeed(feed.pending) }
      baseline = nil
      link.prover.checkedAllKeys()
      try await readClock()
      try index.moveHorizon(for: storeTime.latest)
      if try link.check().owner == .group {
        try await strays.endPass(over: store, storeTime: storeTime.latest)
      }
      try await synchronize(toBarrier: true)
    }
    progress.report { $0.beganFollowing(now: now) }
    while true {
      try await advance()
      try await synchronize(toBarrier: false)
      try await deletions.tidy()
      if try index.moveHorizon(for: storeTime.latest), keyspace.record?.owner == .group {
        try await strays.announce([])
      }
      if let side = progress.current.wantedOwner {
        try await changeOwner(to: side)
        if keyspace.record?.owner == .group { try await strays.announce([]) }
        progress.report { $0.ownerRequestAnswered() }
      }
      if feed.pending < Self.batchKeys { try await Task.sleep(for: Self.period) }
    }
  }

  /// Runs `body` in a span, and records how long it took.
  func task(_ task: MigrationMetrics.Activity, _ body: () async throws -> Void) async throws {
    let start = now
    let id = try link.check().id
    try await TraceSpan.run(
      "migration.\(task.rawValue)",
      ["streamdiff.migration.id": .string("\(id)"), "streamdiff.keyspace": .string("\(keyspace.name)")]
    ) { try await body() }
    keyspace.environment.metrics.completed(task, in: now - start)
  }

  /// Moves through the phases that need no operator.
  private func advance() async throws {
    if try link.check().stage != .shadow || progress.current.needsVerification {
      try await link.commit(.advance(.tail))
      progress.report { $0.beganVerification() }
      try await task(.verification) { try await readAll { try await synchronize(toBarrier: false) } }
      progress.report { $0.endedVerification() }
      try await link.commit(.advance(.shadow))
      keyspace.log(.notice, "the copy of \(index.count) keys is verified")
    }
    let phase = try link.check().phase
    progress.report { $0.sawPhase(phase, now: now) }
  }

  // MARK: Reading the store

  private func readAll(betweenPages: () async throws -> Void) async throws {
    index.pass += 1
    let expected = max(1, index.count, progress.current.estimatedKeys)
    var scanned = 0
    var next: StoreCursor? = .start
    while let cursor = next {
      progress.report { $0.passAdvanced(to: min(0.99, Double(scanned) / Double(expected))) }
      let page = try await store.scan(from: cursor)
      try await observe(page.records)
      progress.count(.scanned, page.records.count)
      scanned += page.records.count
      next = page.next
      try await betweenPages()
    }
    var start: [UInt8]? = index.pass > 1 ? [] : nil
    while let key = start {
      let missed = try index.scratch.keys(missedBy: index.pass, from: key, limit: Self.batchKeys)
      try await readAgain(missed.keys.filter(store.scope.contains))
      start = missed.next
    }
    index.isComplete = true
    progress.report { $0.passAdvanced(to: 1) }
  }

  private func readAgain(_ keys: [[UInt8]]) async throws {
    try await observe(keys.isEmpty ? [] : store.read(keys))
  }

  private func readFeed(_ count: Int) async throws {
    var left = count
    repeat {
      // Also for an empty queue, to learn of a gap.
      let records = try await feed.take(atMost: Self.batchKeys)
      if records.isEmpty { return }
      try await observe(records, areFromFeed: true)
      left -= records.count
    } while left > 0
  }

  private func readToBarrier() async throws {
    progress.ledger.withLock { $0.beginBarrier() }
    copied.beginBarrier()
    try await readFeed(feed.barrier())
    copied.endBarrier()
    progress.ledger.withLock { $0.endBarrier() }
    lastBarrier = now
    try await readClock()
  }

  private func readClock() async throws {
    let before = storeTime.latest
    storeTime = try await StoreTime(of: store, progress)
    // A clock that goes back makes keys live that the last comparison excused.
    if let old = before, let new = storeTime.latest, new < old { compared = nil }
  }

  /// Redis reports an expiry only when it notices it, which can take minutes. A read makes it notice.
  private func readDueKeys() async throws {
    guard let time = storeTime.passed else { return }
    var page = try index.due(at: time, after: nil)
    while let last = page.last {
      try await readAgain(page.map(\.key))
      page = try index.due(at: time, after: last)
    }
  }

  /// Takes in records that were just read from the store.
  private func observe(_ records: [StoreRecord], areFromFeed: Bool = false) async throws {
    let owner = try link.check().owner
    guard !records.isEmpty else { return }
    let observations = try index.compare(records)
    let changes = observations.filter { $0.old != $0.new }
    if changes.contains(where: { $0.new == nil && cause(of: $0) == .directWrite }) { try await readClock() }
    let direct = changes.filter { !$0.isSupported || cause(of: $0) == .directWrite }
    if !changes.isEmpty { compared = nil }
    if !direct.isEmpty {
      hasDirectDeletions = hasDirectDeletions || direct.contains { $0.new == nil }
      progress.report { $0.sawDirectWrites(direct.count, now: now) }
    }
    // Saved first: a value can be overwritten as soon as the index has it.
    if owner == .group {
      try await strays.saveExpiring(observations)
      try await saveStrays(direct.filter(\.isSupported), areFromFeed: areFromFeed)
    }
    if owner == .store, link.prover.mayHaveRestoredKeys { try await checkForRestoredKeys(observations) }
    try index.adopt(observations)
    progress.count(.skipped, changes.count { !$0.isSupported })
    progress.report { $0.indexed(entries: index.count) }
    guard owner == .store else { return }
    deletions.saw(
      expired: changes.count { $0.isSupported && cause(of: $0) == .expiry },
      created: changes.count { $0.old == nil })
    if store.address.kind == .etcd { try await rewriteUnchanged(observations, areFromFeed: areFromFeed) }
    // A key that reads the same may have moved to another shard, whose mark has to cover it from now on.
    if areFromFeed, store.address.kind != .etcd, changes.count < observations.count {
      try await link.prover.prove()
    }
    // Direct deletions wait for the comparison, which sees how many there are.
    let wanted = observations.filter { $0.digest != nil || ($0.new == nil && cause(of: $0) != .directWrite) }
    let differences = try wanted.differing(from: keyspace.replica.view(), in: keyspace.name)
    try await copyToGroup(
      differences.filter { !$0.isInDeadlineAlone }.map { Operation($0.observation.record) },
      deadlines: differences.filter(\.isInDeadlineAlone).map(\.observation.record))
  }

  private func checkForRestoredKeys(_ observations: [StoreIndex.Observation]) async throws {
    let view = try keyspace.replica.view()
    guard let record = view.keyspace(named: keyspace.name) else { throw MigrationSuperseded() }
    let keys = observations.filter { $0.digest != nil }.map(\.record.key)
    let known = Set(try view.digests(in: record, ranges: keys.map { ($0, $0 + [0]) }).map(\.key))
    try await link.prover.checkAreNew(keys.filter { !known.contains($0) })
  }

  /// Gives watchers an event for each key that changed and changed back. A scan of etcd may have seen the value between.
  /// An event that an earlier read has overtaken needs none: that read was copied after the change.
  private func rewriteUnchanged(_ observations: [StoreIndex.Observation], areFromFeed: Bool) async throws {
    let recent = observations.filter {
      $0.isSupported && (areFromFeed || $0.record.revision > feed.startRevision)
    }
    guard !recent.isEmpty else { return }
    let changed = Set(
      try recent.differing(from: keyspace.replica.view(), in: keyspace.name).map(\.observation.record.key))
    var operations: [Operation] = []
    for record in recent.map(\.record) {
      if !changed.contains(record.key) {
        guard areFromFeed, !copied.hasCopied(record.key, changedAt: record.eventRevision) else { continue }
        operations.append(Operation(record))
      }
      copied.copied(record.key, through: record.revision)
    }
    try await link.copy(operations)
  }

  private func cause(of observation: StoreIndex.Observation) -> WriteLedger.Cause {
    progress.ledger.withLock { [time = storeTime.latest] in
      $0.cause(of: observation.write, replacing: observation.old?.deadline, storeTime: time)
    }
  }

  private func saveStrays(_ direct: [StoreIndex.Observation], areFromFeed: Bool) async throws {
    guard let baseline else { return try await strays.save(direct) }
    try await strays.suspect(
      direct.differing(from: baseline, in: keyspace.name).map(\.observation), areFromFeed: areFromFeed)
  }

  // MARK: Rounds

  /// Runs one round. After one to a barrier, the published roots cover all that was acknowledged before the call.
  func synchronize(toBarrier: Bool) async throws {
    let round = progress.report { $0.beganRound(now: now) }
    let period = progress.ledger.withLock { $0.isEmpty } ? Self.idleBarrierPeriod : Self.busyBarrierPeriod
    let doubt = link.prover.doubt
    try await readDueKeys()
    if toBarrier || doubt != nil || round.isAwaited || round.start - lastBarrier > period {
      try await readToBarrier()
    } else {
      try await readFeed(feed.pending)
    }
    // The first deletions of a wipe must be judged together with the rest.
    for _ in 0..<3 where exchange(&hasDirectDeletions, with: false) { try await readToBarrier() }
    if doubt != nil || compared != keyspace.replica.store.appliedIndex { try await copyDifferences() }
    if let doubt { try await link.prover.resolve(doubt) }
    progress.report { $0.endedRound(round, now: now) }
  }

  private func copyDifferences() async throws {
    let record = try link.check()
    var group = try await keyspace.content()
    compared = group.index
    if record.owner == .store, !record.acceptsLoss {
      try await deletions.check(group, against: index, over: link, storeTime: storeTime.latest)
    }
    var pages = try DifferencePages(group, index)
    var outside: [[UInt8]] = []
    var hasCopied = false
    while let page = try pages.next() {
      try index.leaveOut(page.filter { record.plan.skips($0.key) })
      let wanted = page.filter { store.scope.contains($0.key) }
      if wanted.count < page.count, outside.count < MigrationStatus.listLimit {
        outside += page.map(\.key).filter { !store.scope.contains($0) && !record.plan.skips($0) }
      }
      guard !wanted.isEmpty else { continue }
      hasCopied = true
      if record.owner == .group {
        try await copyToStore(wanted, of: group)
        if record.stage == .copy {
          let share = min(1, Double(index.count) / Double(max(1, group.tree.count)))
          progress.report { $0.passAdvanced(to: share) }
        }
      } else {
        try await copyToGroup(
          wanted.filter { $0.store == nil }.map { Operation(key: $0.key, change: .delete) })
        try await readAgain(wanted.filter { $0.store != nil }.map(\.key))
      }
    }
    if hasCopied, record.owner == .store { group = try await keyspace.content() }
    try publish(group, record, outside: outside)
  }

  private func publish(_ group: ReplicaContent, _ record: MigrationRecord, outside: [[UInt8]]) throws {
    let tree = try index.scratch.refreshedTree()
    let excluded = index.scratch.excludedCount
    var skipped = outside.map { MigrationStatus.ListedKey($0, reason: "is outside the prefix, or reserved") }
    if excluded > 0 { skipped += try index.listExclusions() }
    var comparison = CoordinatorState.Comparison(groupRoot: group.tree.root, storeRoot: tree.root)
    if record.plan.movesDeadlines {
      comparison.areDeadlinesEqual =
        try group.deadlineTree.root == index.scratch.refreshedTree(of: .deadlines).root
      comparison.differsOnlyByExpiry = try !comparison.areLiveKeysEqual && differsOnlyByExpiry(group, record)
    }
    comparison.groupEntries = max(0, group.tree.count - index.leftOut)
    comparison.unsupportedKeys = excluded + outside.count
    comparison.skipped = skipped
    comparison.storeTree = tree
    comparison.indexCacheBytes = index.scratch.cacheBytes
    progress.report { $0.compared(comparison) }
  }

  /// Redis goes on expiring keys while an owning group cannot, as in a freeze, so their roots may never be equal.
  private func differsOnlyByExpiry(_ group: ReplicaContent, _ record: MigrationRecord) throws -> Bool {
    guard index.scratch.excludedCount == 0 else { return false }
    let time = record.owner == .group ? storeTime.latest : nil
    var pages = try DifferencePages(group, index)
    while let page = try pages.next() {
      guard page.allSatisfy({ $0.isExpiry(at: time) || record.plan.skips($0.key) }) else { return false }
    }
    return true
  }

  // MARK: Writing the copy

  /// - Parameter deadlines: keys whose values the group has. Its watchers see nothing of these.
  private func copyToGroup(_ operations: [Operation], deadlines: [StoreRecord] = []) async throws {
    if operations.contains(where: { $0.change == .delete }) { link.prover.noteDeletion() }
    do {
      try await link.copy(
        operations, deadlines: deadlines.map { Operation(settingDeadline: $0.deadline, of: $0.key) })
    } catch {
      progress.count(.failed, operations.count + deadlines.count)
      throw error
    }
    count(copied: operations)
    progress.count(.copied, deadlines.count)
  }

  /// Each write expects what the index has, so that it cannot replace a direct write that is not saved yet.
  private func copyToStore(_ page: [DifferencePages.Difference], of group: ReplicaContent) async throws {
    // A key that is due counts as absent. The store would drop it at once, but may hold an older version that lives longer.
    var differences = page.filter { !$0.isExpiry(at: storeTime.latest) }
    for position in differences.indices
    where (differences[position].group?.deadline).isDue(at: storeTime.latest) {
      differences[position].group = nil
    }
    guard !differences.isEmpty else { return }
    var operations = differences.map {
      Operation(key: $0.key, expectation: $0.store?.digest.map { .digest($0) } ?? .absent, change: .delete)
    }
    let puts = differences.indices.filter { differences[$0].group != nil }
    try group.readValues(of: puts.map { differences[$0].key }) { position, value in
      operations[puts[position]].change = .put(value: value.withUnsafeBytes { Array($0) })
      operations[puts[position]].deadline = differences[puts[position]].group?.deadline
    }
    let writes = zip(operations, differences).map { [scope = store.scope] in
      StoreWrite(
        $0, expectingDeadline: scope.carriesDeadlines && $1.store != nil ? .exactly($1.store?.deadline) : .any
      )
    }
    try await strays.announce(differences)
    let outcomes: [StoreOutcome]
    do { outcomes = try await progress.ledger.noting(operations) { try await store.write(writes) } } catch {
      progress.count(.failed, operations.count)
      throw error
    }
    count(copied: zip(operations, outcomes).filter { $1 == .applied }.map(\.0))
    let refused = zip(differences, outcomes).filter { $1 != .applied }.map(\.0)
    try await readAgain(refused.map(\.key))
    try await readToBarrier()
    compared = nil
    // The store dropped these just as the group refreshed them. They cannot wait for the next round, which a cutover lacks.
    let dropped = try refused.filter {
      try $0.group != nil && $0.store?.deadline != nil && index.scratch.entry(of: $0.key) == nil
    }
    try await copyToStore(dropped.map { .init(key: $0.key, group: $0.group, store: nil) }, of: group)
  }

  private func count(copied operations: [Operation]) {
    let deleted = operations.count { $0.change == .delete }
    progress.count(.deleted, deleted)
    progress.count(.copied, operations.count - deleted)
  }
}

extension Operation {
  fileprivate init(_ record: StoreRecord) {
    self.init(key: record.key, change: record.value.map { .put(value: $0) } ?? .delete)
    if record.value != nil { deadline = record.deadline }
  }
}
