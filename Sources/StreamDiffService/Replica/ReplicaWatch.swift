import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire
import Synchronization

extension Replica {
  /// Reports applied changes until it throws. Progress follows every applied batch, so an update's index can serve as a barrier.
  /// - Parameter index: at most the applied index; `nil` starts there.
  /// - Throws: see `ReplicaWatch.run`.
  func watch(
    _ filter: WatchFilter, after index: LogIndex?, pool: ReadPool, _ visit: (WatchUpdate) async throws -> Void
  ) async throws {
    try await ReplicaWatch(self, filter, pool: pool).run(after: index, visit)
  }

  /// The id by which clients know this replica's log.
  func groupID(pool: ReadPool) async -> GroupID? {
    if let group = members?.group { return group }
    return await soleGroupID(pool: pool)
  }

  /// The id that stands for the group of a server that was never in one; `nil` if it cannot be stored.
  func soleGroupID(pool: ReadPool) async -> GroupID? {
    if let known = watches.directoryID.withLock({ $0 }) { return known }
    guard let directory = try? await pool.run({ try self.directoryID() }) else { return nil }
    let id = GroupID(high: directory.high, low: directory.low)
    watches.directoryID.withLock { $0 = id }
    return id
  }
}

/// One watcher of a replica. It reads the shared buffer of applied changes, or the log if the buffer lacks them. The changes of a
/// versioned keyspace come from its history instead, one collapsed update for each publish.
final class ReplicaWatch {
  /// Bytes of events in one update, before the event that exceeds it.
  private static let pageBytes = 64 << 10
  /// Keys of a version that are compared at once.
  private static let pageKeys = 256
  private static let longestPage = pageBytes + OperationEncoding.maximumBytes
  /// Updates up to this size need no reservation.
  private static let smallPage = 16 << 10
  /// Rounded up by the hub's ticks.
  private static let progressInterval = Duration.milliseconds(900)
  private static let stopped = GRPCStatus(
    .unavailable, "the server has stopped: resume the watch on another member")

  /// Whether progress is reported after every applied batch, in addition to the periodic reports.
  var reportsEveryIndex = true
  /// Waits until the receiver can take an update of this size. Large updates are not kept in memory meanwhile.
  var reserve: ((_ bytes: Int) async throws -> Void)?
  /// The time between progress messages, if the watcher has asked for its own. The watcher learns of it at once.
  var interval: Duration?

  private let replica: Replica
  private let filter: WatchFilter
  private let pool: ReadPool
  private var cursor = WatchCursor(after: .zero)
  private var quorum: QuorumWatch
  private var group: GroupID?
  private var lastSent = Duration.zero
  private var hasReserved = false
  private var hasSeenVersion = false
  private var lastTagged: WatchedTags.Target?
  private var lastInterval: Duration?
  private var hub: WatchHub { replica.watches }
  private var isProgressDue: Bool {
    replica.now - lastSent >= lastInterval ?? Self.progressInterval || interval != lastInterval
  }

  init(_ replica: Replica, _ filter: WatchFilter, pool: ReadPool) {
    self.replica = replica
    self.filter = filter
    self.pool = pool
    quorum = QuorumWatch(timers: replica.configuration.timers)
    // A replica that has just started gets the usual time to hear from a leader.
    _ = quorum.observe(contact: replica.lastHeartbeat ?? replica.now, now: replica.now)
  }

  /// - Throws: OUT_OF_RANGE if changes are no longer known, NOT_FOUND if the keyspace was dropped, UNAVAILABLE if this replica
  ///   cannot go on, or the error of `visit`.
  func run(after index: LogIndex?, _ visit: (WatchUpdate) async throws -> Void) async throws {
    let subscription = hub.subscribe(to: filter.keyspace)
    defer { hub.unsubscribe(subscription) }
    let applied = replica.store.appliedIndex
    cursor = WatchCursor(after: index ?? applied)
    group = await replica.groupID(pool: pool)
    try checkHealth()
    let isResuming = cursor.index < applied
    if isResuming {
      try checkDrops()
      if let end = try await logEnd(in: currentView()), cursor.index < end {
        _ = try await locate(cursor.index + 1...min(end, applied))
      }
    }
    try await send(WatchUpdate(index: cursor.index), visit)
    if isResuming { try await catchUp(subscription, visit) }
    var wakeups = subscription.wakeups.makeAsyncIterator()
    repeat {
      while try await step(subscription, visit) { await Task.yield() }
    } while await wakeups.next() != nil
    try Task.checkCancellation()
    throw Self.stopped
  }

  /// - Returns: whether more changes are waiting.
  private func step(_ subscription: WatchHub.Subscription, _ visit: (WatchUpdate) async throws -> Void)
    async throws -> Bool
  {
    try checkHealth()
    subscription.publications.discard(through: cursor.index)
    let applied = hub.feed.withBuffer { $0.applied }
    if filter.tag != nil {
      try checkDrops()
      cursor = WatchCursor(after: max(cursor.index, applied))
      if !isProgressDue, try await tagged() == lastTagged {
        return false
      }
      try await send(WatchUpdate(index: cursor.index), visit)
      return false
    }
    var next = cursor
    guard var update = try readBuffer(&next) else {
      try await catchUp(subscription, visit)
      return true
    }
    let bytes = update.events.reduce(0) { $0 + $1.bytes }
    if bytes > Self.smallPage, reserve != nil, !hasReserved {
      update.events = []
      try await reserveSpace(bytes)
      return true
    }
    let isNews = !update.events.isEmpty || reportsEveryIndex && next.index > cursor.index
    cursor = next
    if isNews || isProgressDue { try await send(update, visit) }
    return cursor.index < applied || update.hasMore
  }

  /// - Returns: `nil` if the watcher has fallen behind the buffer.
  private func readBuffer(_ cursor: inout WatchCursor) throws -> WatchUpdate? {
    switch hub.feed.withBuffer({ $0.read(filter.keyspace, after: cursor.index) }) {
    case .behind: return nil
    case .dropped: throw dropped
    case .changes(let changes, let last):
      return cursor.read(changes, through: last, matching: filter, maximumBytes: Self.pageBytes)
    }
  }

  private func reserveSpace(_ bytes: Int) async throws {
    if !hasReserved { try await reserve?(bytes) }
    hasReserved = true
  }

  private func send(_ update: WatchUpdate, _ visit: (WatchUpdate) async throws -> Void) async throws {
    var update = update
    update.kind = try await kind()
    update.group = group
    update.epoch = replica.store.epoch(at: update.reachedIndex)
    lastTagged = try await tagged()
    update.tagged = lastTagged?.named
    update.rollout = lastTagged?.rollout
    lastInterval = interval
    update.interval = lastInterval
    try await visit(update)
    hasReserved = false
    lastSent = replica.now
  }

  private func tagged() async throws -> WatchedTags.Target? {
    guard let tag = filter.tag else { return nil }
    return try await hub.tags.target(of: tag, in: filter.keyspace, on: replica, pool: pool)
  }

  /// A versioned keyspace does not exist for watchers until its first version does.
  private func kind() async throws -> KeyspaceKind? {
    let kind = replica.store.keyspace(named: filter.keyspace)?.kind
    guard !hasSeenVersion, replica.store.isVersioned(filter.keyspace) else { return kind }
    hasSeenVersion = try await pool.run { [replica, filter] in
      try replica.view().keyspace(named: filter.keyspace) != nil
    }
    return hasSeenVersion ? kind : nil
  }

  private func currentView() async throws -> StateView {
    try await pool.run { [replica] in try replica.view() }
  }

  // MARK: Catching up

  /// Sends what has happened since the cursor, up to the next publish or to the current state.
  private func catchUp(_ subscription: WatchHub.Subscription, _ visit: (WatchUpdate) async throws -> Void)
    async throws
  {
    if let view = subscription.publications.take(after: cursor.index),
      let head = try await pool.run({ [filter] in try view.version(of: filter.keyspace) })
    {
      let previous = head.number == .first ? nil : VersionNumber(head.number.rawValue - 1)
      return try await send(VersionReplay.Step(from: previous, to: head), in: view, visit)
    }
    hub.history.keep(after: cursor.index, for: subscription.id)
    defer { hub.history.keep(after: nil, for: subscription.id) }
    let view = try await currentView()
    try checkDrops()
    guard let replay = try await replay(in: view) else {
      return try await sendNetEffect(through: view.index, in: view, visit)
    }
    if let end = replay.logEnd {
      var adopted: StateView?
      if let version = replay.adopted { adopted = try await pin(view, to: version) }
      try await sendNetEffect(through: end, in: adopted, visit)
    }
    hub.history.keep(after: nil, for: subscription.id)
    for step in replay.steps { try await send(step, in: pin(view, to: step.new), visit) }
    cursor = WatchCursor(after: view.index)
  }

  /// - Returns: `nil` if only ordinary writes have changed the keyspace.
  private func replay(in view: StateView) async throws -> VersionReplay? {
    guard view.isVersioned(filter.keyspace) else { return nil }
    let (state, versions) = try await pool.run { [filter] in
      (try view.versionState(of: filter.keyspace), try view.versions(of: filter.keyspace) ?? [])
    }
    // A keyspace that is visible without a version is waiting for its content to become the first one.
    guard let state, state.head != nil || state.isUnpublished else { return nil }
    guard let replay = VersionReplay(after: cursor.index, since: state.since, in: versions) else {
      throw GRPCStatus(
        .outOfRange,
        "keyspace \(filter.keyspace) no longer keeps the versions since index \(cursor.index.rawValue): scan, then "
          + "watch after the index of the scan")
    }
    return replay
  }

  /// The last log entry that catching up reads; `nil` if it needs only the keyspace's history.
  private func logEnd(in view: StateView) async throws -> LogIndex? {
    guard let replay = try await replay(in: view) else { return view.index }
    return replay.logEnd
  }

  private func pin(_ view: StateView, to version: VersionRecord) async throws -> StateView {
    let pinned = try await pool.run { [filter] in try view.pinned(to: version.number, of: filter.keyspace) }
    guard let pinned else { throw historyLost }
    return pinned
  }

  /// Sends the changes of one version.
  /// - Parameter view: shows that version.
  private func send(
    _ step: VersionReplay.Step, in view: StateView, _ visit: (WatchUpdate) async throws -> Void
  ) async throws {
    var last: [UInt8]?
    repeat {
      let page = try await pool.run { [filter, last] in
        try view.changes(
          of: filter.keyspace, since: step.old, prefix: filter.prefix, after: last, limit: Self.pageKeys)
      }
      last = page.last
      guard !page.changes.isEmpty || last == nil else { continue }
      try await send(
        NetEffect.Keys(page.changes.map(\.key)), at: step.new.index, in: view, isLast: last == nil, visit)
    } while last != nil
    cursor = WatchCursor(after: step.new.index)
  }

  /// Sends the net effect of the log from the cursor to `last`.
  /// - Parameter view: shows the keyspace as it was at `last`; `nil` if it was empty.
  private func sendNetEffect(
    through last: LogIndex, in view: StateView?, _ visit: (WatchUpdate) async throws -> Void
  ) async throws {
    var next: [UInt8]? = []
    while let start = next {
      let effect = try await hub.runPass {
        try await readLog(
          into: NetEffect(prefix: filter.prefix, from: start, maximumBytes: $0), through: last)
      }
      defer { hub.release(bytes: effect.bytes) }
      next = effect.end
      let keys = try await pool.run { effect.sortedKeys() }
      try await send(keys, at: last, in: view, isLast: next == nil, visit)
    }
    cursor = WatchCursor(after: last)
  }

  /// Sends keys of a collapsed update with their values in `view`.
  /// - Parameter isLast: whether they complete the update, which brings the watcher to `index`.
  private func send(
    _ keys: NetEffect.Keys, at index: LogIndex, in view: StateView?, isLast: Bool,
    _ visit: (WatchUpdate) async throws -> Void
  ) async throws {
    var keys = keys
    repeat {
      try checkHealth()
      // A reservation of the longest page for each follower would exceed the server's limit.
      let bytes = filter.keysOnly ? keys.bytesWithoutValues(upTo: Self.pageBytes) : Self.longestPage
      if bytes > Self.smallPage { try await reserveSpace(bytes) }
      let events = try await takeEvents(of: &keys, at: index, in: view)
      let hasMore = !isLast || !keys.remaining.isEmpty
      let reached = hasMore ? cursor.index : index
      try await send(WatchUpdate(index: reached, events: events, isCollapsed: true, hasMore: hasMore), visit)
    } while !keys.remaining.isEmpty
  }

  private func takeEvents(of keys: inout NetEffect.Keys, at index: LogIndex, in view: StateView?) async throws
    -> [WatchEvent]
  {
    let page = try await pool.run { [keys, filter] in
      let record = view?.keyspace(named: filter.keyspace)
      var rest = keys
      let events = try rest.takeEvents(at: index, maximumBytes: Self.pageBytes) { key in
        guard let view, let record else { return nil }
        guard filter.keysOnly else { return try view.get(key, in: record) }
        return try view.digests(in: record, ranges: [(key, key + [0])]).isEmpty ? nil : []
      }
      return (events: events, rest: rest)
    }
    keys = page.rest
    return page.events
  }

  private func readLog(into empty: NetEffect, through last: LogIndex) async throws -> NetEffect {
    let effect = Mutex(empty)
    var next = cursor.index + 1
    while next <= last {
      for section in try await locate(next...last) {
        try Task.checkCancellation()
        do {
          try await pool.run { [filter] in
            for entry in try LogSectionReader().read(section) where entry.index <= last {
              guard let batch = try Command(decoding: entry.payload).batch, batch.keyspace == filter.keyspace
              else { continue }
              effect.withLock { $0.add(batch) }
            }
          }
        } catch is StorageError {
          // The segment was reused, or it is damaged. The state does not depend on it.
          throw historyLost
        }
        next = section.end
      }
    }
    return effect.withLock { $0 }
  }

  private func locate(_ range: ClosedRange<LogIndex>) async throws -> [LogSection] {
    let answer = await withCheckedContinuation { continuation in
      hub.history.locate(range) { continuation.resume(returning: $0) }
    }
    switch answer {
    case .sections(let sections): return sections
    case .trimmed: throw historyLost
    case .stopped: throw Self.stopped
    }
  }

  // MARK: Reasons to end

  /// A replica that no longer follows its group ends its watches, since progress messages would hide that.
  private func checkHealth() throws {
    try Task.checkCancellation()
    if let reason = replica.health.problem {
      throw GRPCStatus(.unavailable, reason.detail)
    }
    guard replica.hasOtherVoters else { return }
    guard !replica.isStalled else {
      throw GRPCStatus(
        .unavailable, "the disk of this member does not respond: resume the watch on another one")
    }
    let now = replica.now
    _ = quorum.observe(contact: replica.raft.role == .leader ? now : replica.lastHeartbeat, now: now)
    guard quorum.hasQuorum else {
      throw GRPCStatus(
        .unavailable, "this member has no contact with a leader: resume the watch on another one")
    }
  }

  private func checkDrops() throws {
    guard let refusal = replica.store.drops.refusal(ofPushTo: filter.keyspace, since: cursor.index) else {
      return
    }
    throw refusal == .dropped(filter.keyspace) ? dropped : historyLost
  }

  private var dropped: GRPCStatus {
    GRPCStatus(.notFound, "keyspace \(filter.keyspace) was dropped after index \(cursor.index.rawValue)")
  }

  private var historyLost: GRPCStatus {
    GRPCStatus(
      .outOfRange,
      "the changes after index \(cursor.index.rawValue) are beyond this member's --watch-history, or from "
        + "before a restore or a failover: scan, then watch after the index of the scan")
  }
}
