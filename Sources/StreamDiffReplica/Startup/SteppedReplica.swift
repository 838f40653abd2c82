package import Logging
package import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// What a part of a replica did when it was called, and when to call it again.
package enum Step: Hashable, Sendable {
  /// It worked, and there may be more to do now.
  case again
  /// There is nothing to do before `until`, a time since the fixed instant that all steps share, or before it is called.
  case idle(until: Duration?)
  /// It is done for good.
  case ended
}

/// The parts of a replica that work beside each other.
package enum ReplicaPart: Int, CaseIterable, Sendable {
  /// The node: the log and Raft.
  case log
  /// The state's writes.
  case apply
  /// Merkle trees.
  case trees
  /// Flushes, and the disk's free space.
  case flush
  /// Proposes what is due: the expiry of sessions and keys, and the jobs of versioned keyspaces.
  case sessions
  /// Entries for members that lag.
  case lag
  /// What the members' states contain.
  case roots
  /// What nobody reads.
  case scrub
  /// Reclaims the disk space of deleted entries.
  case compaction
}

/// A replica without threads, clock and sockets: parts that each do one step when they are called. `Replica` gives each a
/// thread; a simulator calls them in an order that a seed determines.
package final class SteppedReplica: @unchecked Sendable {  // each part is used by one thread at a time
  /// These belong to their part; everything else may be used from any thread.
  private let node: Node
  private let apply: ApplyWorker
  private let trees: TreeWorker
  private let flush: FlushWorker
  private let compaction: CompactionWorker
  private let sessions: SessionExpirer
  private let versions: VersionWorker
  private let expiry: ExpiryWorker
  private let lagReader: LagReader
  private let roots: RootWorker
  private let rootNews: RootNews
  let scrub: ScrubWorker
  /// The state at the last marks.
  package let marked = MarkedViews()
  package var pushes: PushViews { apply.pushes }

  /// Whether there may be other members.
  package let hasPeers: Bool
  let links: (any PeerLinks)?
  private let inbox: NodeInbox
  private let logHolds = LogHolds()
  package let logHistory: LogHistory
  package var changes: ChangeFeed { apply.changes }
  package var versionProgress: AsyncCondition<VersionProgress> { versions.progress }
  package var overdueKeys: OverdueKeys { expiry.overdue }
  package let clocks: ClockMonitor
  private let applying: ApplyQueue
  private let clock: GroupClock
  private let unapplied: UnappliedChanges
  let disk: DiskSpaceMonitor
  let format: FormatUpgrade
  let baselineLevel: FeatureLevel
  package let status: ReplicaStatus
  package let store: StateStore
  let logPacks: LogPacks
  package let logPath: String
  /// Where a copy grows that is to take the place of the state.
  package let copyPath: String
  /// The torn record that was cut off when the log was opened.
  package let tornTail: TornTail?
  /// Locked until `close`.
  private let directory: Mutex<DataDirectory?>
  private let fileSystem: any FileSystem

  /// Opens the directory, or creates one.
  /// - Parameters:
  ///   - locked: the directory if the caller has locked it.
  ///   - preparesSpares: whether a thread of the log fills spare segments.
  ///   - now: time since the fixed instant that all steps share.
  ///   - copy: a whole state that takes the place of the present one from now on. If the log has gone on without what follows
  ///     it, nothing changes: then the copy has to be brought up to date first.
  ///   - links: called for a member of a group, with its number: what connects it with the others.
  ///   - call: makes a part take a step soon. It may be called on any thread, also on the part's own.
  package init(
    opening configuration: ReplicaConfiguration, locked: DataDirectory? = nil,
    adopting copy: StateRecord? = nil,
    preparesSpares: Bool, logger: Logger, now: Duration = .zero,
    links: (NodeID, GroupMembers) -> (any PeerLinks)? = { _, _ in nil },
    call: @escaping @Sendable (ReplicaPart) -> Void
  ) throws(StorageError) {
    let recovery = try ReplicaRecovery(
      configuration, locked: locked, adopting: copy, preparesSpares: preparesSpares, logger: logger)
    let directory = recovery.directory
    let limits = recovery.limits
    let log = recovery.log
    let store = recovery.store

    let applied = store.recoveredIndex
    let (id, members) = try GroupFounding.identity(of: directory, store, log, configuration)
    let history = try GroupFounding.history(of: id, members, after: applied, in: log)
    let format = try FormatUpgrade(of: directory, store, configuration.fileSystem, logger: logger, now: now)
    let links = members.flatMap { links(id, $0) }
    let raft = RaftCore(
      id: id, members: history, timers: configuration.timers,
      hardState: log.hardState,
      lastEntry: EntryID(log.lastIndex, term: log.lastTerm), applied: applied, random: configuration.seed,
      now: now, termOpening: configuration.termOpening(on: store), isFenced: links?.isFenced ?? false)
    let status = ReplicaStatus(
      raft: raft.status, lastTerm: log.lastTerm, members: members, links: links, applied: applied,
      keptLogBytes: limits.keptLogBytes, state: log.state,
      counters: configuration.counters ?? ReplicaCounters(), damagedFiles: store.damagedFiles, logger: logger)
    let (clock, unapplied) = (GroupClock(status: status), UnappliedChanges())
    let disk = DiskSpaceMonitor(
      directory.path, floor: configuration.diskFloor, limits: limits, fileSystem: configuration.fileSystem,
      logger: logger)
    disk.sample()
    let inbox = NodeInbox(limits: limits) { call(.log) }
    let applying = ApplyQueue(limits: limits) { call(.apply) }

    self.directory = Mutex(directory)
    fileSystem = configuration.fileSystem
    (self.store, tornTail) = (store, log.tornTail)
    logPacks = log.packs
    logPath = directory.logPath
    copyPath = directory.statePath(log.state.number + 1)
    (self.status, self.disk, self.inbox, self.applying) = (status, disk, inbox, applying)
    (self.clock, self.unapplied) = (clock, unapplied)
    (self.format, baselineLevel) = (format, configuration.baselineLevel)
    flush = FlushWorker(
      store: store, node: inbox, threshold: limits.unflushedBytes, disk: disk, status: status
    ) { call(.flush) }
    // A stop flushes the state but does not trim the log, so short runs would let the log grow without bound.
    if log.retainedBytes > UInt64(limits.unflushedBytes + 2 * limits.segmentBytes) { flush.hurry() }
    compaction = CompactionWorker(
      store: store, logPacks: log.packs, node: inbox, flush: flush, disk: disk, marked: marked,
      status: status, logger: logger
    ) { call(.compaction) }
    trees = TreeWorker(store: store, status: status, unapplied: unapplied) {
      call(.trees)
    }
    sessions = SessionExpirer(
      store: store, policy: configuration.sessions, clock: clock, status: status,
      propose: { (command, completion) throws(ReplicaError) in
        try inbox.append(Proposal(command: command, payload: command.encodeSharing(), completion: completion))
      }, call: { call(.sessions) })
    let versions = VersionWorker(
      store: store, trees: trees, clock: clock, status: status, stepSize: limits.versionStep, logger: logger
    ) { call(.sessions) }
    self.versions = versions
    clocks = ClockMonitor(
      wallClock: configuration.wallClock, tolerance: configuration.expiry.clockTolerance, status: status,
      logger: logger)
    let gate = ExpiryGate(rules: configuration.expiry, timers: configuration.timers, logger: logger)
    expiry = ExpiryWorker(store: store, gate: gate, status: status, logger: logger) { call(.sessions) }
    self.links = links
    hasPeers = links != nil
    rootNews = RootNews { call(.roots) }
    roots = RootWorker(
      of: id, members: members.map { Members($0) } ?? Members(voters: [id]),
      interval: configuration.rootInterval,
      clock: clock, status: status, links: links, node: inbox, now: now, news: rootNews, marked: marked,
      propose: { (command) throws(ReplicaError) in
        try inbox.append(Proposal(command: command, payload: command.encodeSharing(), completion: { _ in }))
      })
    scrub = ScrubWorker(
      of: store, every: configuration.scrubPeriod, hasPeers: links != nil, status: status, node: inbox,
      trees: trees, now: now
    ) { call(.scrub) }
    if links != nil { status.whenDamaged(scrub.damageListener) }
    apply = ApplyWorker(
      store: store, logPacks: log.packs, queue: applying, node: inbox, trees: trees, roots: rootNews,
      marked: marked, flush: flush,
      status: status,
      unapplied: unapplied, replayEnd: log.lastIndex)
    let lagReader = LagReader(node: inbox, log: directory.logPath, configuration.fileSystem) { call(.lag) }
    self.lagReader = lagReader
    logHistory = LogHistory(limits: limits, holds: logHolds, node: inbox)
    node = Node(
      log: NodeLog(log, capacity: links == nil ? 0 : limits.recentBytes), raft: raft,
      feed: StateFeed(applying, applied: applied, limits: limits), clock: clock, disk: disk, status: status,
      members: links.map { MemberFeed($0, reader: lagReader, cheapLogBytes: limits.cheapLogBytes) },
      directory: DirectoryNotes(path: directory.path, fileSystem: configuration.fileSystem),
      holds: logHolds, history: logHistory, format: format,
      levels: LevelProposer(
        baseline: configuration.baselineLevel, store: store, format: format, disk: disk, status: status),
      followerReads: FollowerReads(timers: configuration.timers, seed: configuration.seed),
      now: now)
    apply.onSnapshotMark = {
      configuration.onSnapshotMark?($0, store, status.withdrawal ?? disk.refusal, disk.usage?.floor ?? 0)
    }
    compaction.onHealed = scrub.recheck
    apply.onVersionCommand = versions.applied
    apply.onDeadlines = expiry.scheduled
    for damage in store.damagedLeaves { status.noteDamage(damage) }
    for file in configuration.earlierDamage?.files ?? [] { store.damagedFiles.add(file) }
    if recovery.suspectsDamage || configuration.earlierDamage != nil { scrub.suspectDamage(now: now) }
    if let cause = recovery.withdrawal {
      status.repair.cause = cause
      inbox.withdraw(
        cause,
        ReplicaError(
          .unavailable,
          "the state of this member cannot be trusted: it answers nobody until a copy of another member has "
            + "taken its place"))
    }
  }

  /// Lets one part do what it has to do now.
  /// - Parameter now: time since a fixed instant that all calls share.
  package func step(_ part: ReplicaPart, now: Duration) -> Step {
    switch part {
    case .log: stepNode(now)
    case .apply: apply.step(now: now)
    case .trees: trees.step(now: now)
    case .flush: flush.step(now: now)
    case .compaction: compaction.step(now: now)
    case .sessions:
      expiry.step(now: now, on: self).joined(with: sessions.step(now: now))
        .joined(with: versions.step(now: now, on: self))
    case .lag: lagReader.step()
    case .roots: roots.step(now: now)
    case .scrub: scrub.step(now: now)
    }
  }

  private func stepNode(_ now: Duration) -> Step {
    let (takesProposals, awaitsProgress) = (node.takesProposals, node.awaitsProgress)
    let events = inbox.take(proposals: takesProposals, awaitsProgress: awaitsProgress)
    let deadline = node.step(events ?? Node.Events(progress: inbox.takeProgress()), now: now)
    if node.hasEnded {
      refuseProposals()
      logHistory.close()
      return .ended
    }
    // The step may have changed what the node waits for, and the inbox calls it for nothing else: ask again.
    let isUnchanged = node.takesProposals == takesProposals && node.awaitsProgress == awaitsProgress
    return events == nil && isUnchanged ? .idle(until: deadline) : .again
  }

  /// Answers what came after the node failed.
  private func refuseProposals() {
    let reason = status.failure ?? ReplicaError(.unavailable, "the server has stopped")
    inbox.close(reason)
    guard let events = inbox.take(proposals: true, awaitsProgress: false) else { return }
    for proposal in events.proposals { proposal.completion(.failure(reason)) }
    for read in events.reads + events.followerReads { read(reason) }
    events.transfer?.completion(reason)
  }

  // MARK: Use

  /// Queues a command, or throws at once why it cannot. `completion` runs exactly once if this returns, and never if
  /// it throws. Commands of one caller are applied in the order of the calls.
  /// - Parameter wakesLog: `false` lets the command wait for further ones, with which it shares a sync. Call `wake` after them.
  package func submit(
    _ command: Command, at places: PlacedPieces? = nil, wakesLog: Bool = true, now: Duration,
    completion: @escaping ProposalCompletion
  ) throws(ReplicaError) {
    do throws(ReplicaError) {
      try admit(command, now)
      guard let time = clock.time(at: now) else { throw status.noLeader }
      let command = command.stamped(at: time)
      var payload = command.encodeSharing()
      if let places { payload = payload.with(places) }
      guard payload.count <= Limits.commandBytes else {
        throw ReplicaError(
          .tooLarge, "a command of \(payload.count) bytes; the limit is \(Limits.commandBytes)")
      }
      try inbox.append(
        Proposal(command: command, payload: payload, completion: completion).traced(), wakesNode: wakesLog)
    } catch {
      status.counters.refusedProposals.add(1)
      throw error
    }
    status.counters.proposals.add(1)
  }

  /// Compacts the whole state. `completion` gets why that failed.
  package func compact(completion: @escaping @Sendable (ReplicaError?) -> Void) {
    compaction.request(completion)
  }

  /// Takes a message from another member.
  package func receive(_ message: Message, from sender: NodeID) { inbox.append(message, from: sender) }

  /// Takes what was found at a member whose control connection has ended.
  package func reconnected(to member: NodeID, _ result: Reconnection) {
    inbox.reconnected(to: member, result)
  }

  package var isFenced: Bool { links?.isFenced ?? false }

  /// Has the node notice that `isFenced` has changed, or that commands wait.
  package func wake() { inbox.wake() }

  /// Takes what another member has found.
  package func receive(_ report: RootReport, from member: NodeID) { rootNews.found(report, by: member) }

  /// A connection to a member took bytes of entries.
  package func delivered(to member: NodeID) { inbox.delivered(to: member) }

  /// Whether there is room for another message with entries.
  package var hasMessageRoom: Bool { inbox.hasMessageRoom }

  /// Calls `completion` when the state here has everything that was acknowledged before the call, which only a leader can say.
  package func confirmRead(_ completion: @escaping ReadCompletion) {
    if let reason = status.withdrawal { return completion(reason) }
    // The only voter that leads has applied each entry before it is acknowledged.
    guard hasPeers else { return completion(clock.isRunning ? nil : status.noLeader) }
    inbox.append(completion)
  }

  /// Does the same on a follower, which asks its leader for a read index.
  package func confirmFollowerRead(_ completion: @escaping ReadCompletion) {
    if let reason = status.withdrawal { return completion(reason) }
    inbox.append(followerRead: completion)
  }

  /// Hands leadership to another member. `completion` gets why it stayed here.
  package func transferLeadership(
    to target: NodeID, completion: @escaping @Sendable (ReplicaError?) -> Void
  ) {
    inbox.append(
      Node.TransferRequest(
        target: target, roundTrip: links?.roundTrip(to: target) ?? .zero, completion: completion))
  }

  /// The directory's own id.
  /// - Parameter draw: called if it has none yet.
  package func directoryID(drawing draw: () -> DirectoryID) throws(StorageError) -> DirectoryID {
    let fileSystem = fileSystem
    let id = try directory.withLock { (directory) throws(StorageError) in
      try directory?.id(fileSystem, drawing: draw)
    }
    guard let id else { throw StorageError(.closed, "the directory is no longer open") }
    return id
  }

  /// Ends the replica: another one has said why it must not go on.
  package func fail(_ refusal: PeerRefusal) {
    if refusal.code == .forgetful {
      directory.withLock { directory in
        // Without the note, the others refuse it again after the next start.
        try? directory?.noteMissingPromise(refusal.detail, fileSystem)
      }
    }
    status.fail("a member of its group refuses it", refusal)
    inbox.wake()
  }

  /// Keeps at most so many bytes of log for members that lack entries, from now on.
  package func keepLog(bytes: UInt64) {
    status.keptLogBytes = bytes
    inbox.wake()
  }

  /// Keeps the log behind this entry for a copy that is under way; `nil`: there is none any more.
  package func keepLog(behind entry: LogIndex?) { logHolds.keep(after: entry, for: .repair) }

  /// Whether `submit` would refuse a command for want of room.
  package var isFull: Bool { inbox.isFull }

  /// The group's time; `nil` when this replica does not lead, or not yet.
  package func groupTime(at now: Duration) -> LogTime? { clock.time(at: now) }
  /// Whether there is a group time.
  package var leads: Bool { clock.isRunning }
  var leadingSince: Duration? { clock.runningSince }

  /// `completion` gets a view in which the tree of a keyspace is up to date, or all trees for `nil`. Its index is at or
  /// after everything that was acknowledged before the call.
  package func refreshedView(
    of keyspace: KeyspaceName?, completion: @escaping @Sendable (Result<StateView, ReplicaError>) -> Void
  ) {
    trees.refresh(keyspace, completion: completion)
  }

  /// Why the value of a key is unknown; `nil` if it is known.
  package func refusal(of key: [UInt8], in keyspace: KeyspaceName) -> ReplicaError? {
    status.withdrawal ?? unapplied.refusal(of: key, in: keyspace, status.halt)
  }

  /// Why statements about a complete keyspace are impossible; `nil` if they are possible.
  package func refusal(of keyspace: KeyspaceName) -> ReplicaError? {
    status.withdrawal ?? unapplied.refusal(of: keyspace, status.halt)
  }

  /// Why no write is accepted although reads are served; `nil` while writes are accepted.
  package var readOnly: ReplicaError? { status.halt ?? disk.refusal }

  /// Why the group has no room for new data; `nil` if it has.
  package func refusalOfData(now: Duration) -> ReplicaError? { status.refusalOfData(disk.refusal, now: now) }

  // MARK: The end

  /// Refuses further proposals; the parts finish what they have and end.
  package func finish(_ reason: ReplicaError) {
    inbox.close(reason)
    flush.close()
    compaction.close(reason)
    sessions.close()
    versions.close()
    expiry.close()
    lagReader.close()
    rootNews.close()
    scrub.close()
    // The state's files stay open with the last view.
    marked.removeAll()
  }

  /// Flushes the state and unlocks the directory. Call it after the workers have ended.
  /// - Throws: the failure that ended the replica or its writes, or the flush's.
  package func close() throws {
    defer { directory.withLock { $0 = nil } }
    if let failure = status.failure {
      // What is applied is in the log, so it does not matter whether this flush succeeds.
      try? store.close()
      throw failure
    }
    do {
      try store.close()
    } catch {
      throw status.halt ?? error
    }
    if let halt = status.halt { throw halt }
  }
}
