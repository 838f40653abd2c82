import CLinux
public import Logging
public import StreamDiffCore
public import StreamDiffReplica
public import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import Synchronization

/// A replica with a data directory, on threads of its own. A proposal goes through the log, is committed and applied to the
/// state, and only then completes.
///
///     submit ─▶ inbox ─▶ node ─▶ apply queue ─▶ apply ─▶ completions
///               (bounded) one fdatasync          one batch
///                         per group
///
/// The log is dropped only as far as a flush of the state covers it. A failed write or sync of the log is final: the
/// replica reports why and accepts nothing more. When the state cannot be written, or cannot be read where an entry
/// needs it, the replica becomes read-only.
public final class Replica: Sendable {
  /// Has the server open its halted replica again without a keyspace, and returns the new replica.
  typealias StuckDrop = @Sendable (KeyspaceRecord) async throws -> Replica

  public let configuration: ReplicaConfiguration
  /// The groups that this replica has given up by force.
  let formerMemberships: [FormerMembership]
  let parts: SteppedReplica
  let watches: WatchHub
  let patches: RootPatchKeeper
  /// Takes the events that leave no record in the state, from the call that has caused them.
  let onRemoval: SharedClosure<@Sendable (FleetEvent) -> Void> = SharedClosure()
  let fileCounter = FileCounter()
  let changeTimes: ChangeTimes
  let space: SpaceMeter = SpaceMeter()
  /// `nil` for a single server, whose commits cross no link.
  let bulk: BulkAdmission?
  /// The calls that wait for an election.
  let heldCalls: Atomic<Int> = Atomic(0)
  /// `nil` without other members.
  let memberPatches = Mutex<MemberPatches?>(nil)
  private let threads: Mutex<[WorkerThread]>
  /// How often the node took proposals: tasks wait here for room in its inbox.
  let takings: AsyncCondition<UInt64>
  /// The instant from which the parts count time.
  let start: ContinuousClock.Instant
  private let watchdog: AsyncCondition<NodeWatchdog>
  /// The committed members, with the addresses in use; `nil` for a group of one that was never formed.
  public var members: GroupMembers? { status.addressedMembers }

  public var store: StateStore { parts.store }
  private var status: ReplicaStatus { parts.status }
  /// The committed members, with their stored addresses.
  var committedMembers: AsyncCondition<GroupMembers?> { status.group }
  var versionProgress: AsyncCondition<VersionProgress> { parts.versionProgress }
  var overdueKeys: OverdueKeys { parts.overdueKeys }
  var clocks: ClockMonitor { parts.clocks }
  var traces: EntryTraces? { status.traces }
  var ownVersionCommand: SharedClosure<@Sendable (VersionCommand, LogIndex) -> Void> {
    status.ownVersionCommand
  }

  /// Opens the directory, or creates one, and begins to replay what the log has beyond the state: `waitForLeader` returns
  /// when that is done. Blocks while files are read: call it on a thread that may block.
  /// - Parameters:
  ///   - locked: the directory if the caller has locked it.
  ///   - copy: a whole state that takes the place of the present one; see `SteppedReplica`.
  ///   - start: the instant from which `links` count time.
  ///   - links: called for a member of a group, with its number: what connects it with the others.
  /// - Throws: `StorageError` naming the file.
  public init(
    opening configuration: ReplicaConfiguration, locked: DataDirectory? = nil,
    adopting copy: StateRecord? = nil, logger: Logger, start: ContinuousClock.Instant = .now,
    links: (NodeID, GroupMembers) -> (any PeerLinks)? = { _, _ in nil }
  ) throws(StorageError) {
    let memberships = try? DataDirectory.formerMemberships(
      in: configuration.directory, configuration.fileSystem)
    formerMemberships = memberships ?? []
    let bells = ReplicaPart.allCases.map { _ in Doorbell() }
    var seeded = configuration
    seeded.seed = .random(in: 0 ... .max)
    seeded.wallClock = configuration.wallClock ?? { .now }
    let parts = try SteppedReplica(
      opening: seeded, locked: locked, adopting: copy, preparesSpares: true, logger: logger,
      now: start.duration(to: .now),
      links: links
    ) { part in bells[part.rawValue].ring() }
    parts.rememberDamage(configuration, logger: logger)
    parts.resumeScrub(seeded, logger: logger, now: start.duration(to: .now))
    let takings = AsyncCondition<UInt64>(0)
    (self.configuration, self.parts, self.start, self.takings) = (configuration, parts, start, takings)
    let watchdog = AsyncCondition(NodeWatchdog(timers: configuration.timers))
    self.watchdog = watchdog
    bulk = parts.hasPeers ? BulkAdmission() : nil
    watches = WatchHub(feed: parts.changes, history: parts.logHistory)
    changeTimes = ChangeTimes(of: parts.store, in: configuration.directory)
    patches = RootPatchKeeper(of: parts, configuration, logger: logger)
    threads = Mutex(
      ReplicaPart.allCases.map { part in
        let thread = WorkerThread("sd-\(part)") {
          switch part {
          case .log, .apply: streamdiff_run_soon()
          case .scrub: streamdiff_yield_to_others()
          case .trees, .flush, .sessions, .lag, .roots, .compaction: break
          }
          Self.run(
            part, of: parts, from: start, bells[part.rawValue], watchdog: part == .log ? watchdog : nil
          ) {
            if part == .log { takings.update { $0 += 1 } }
          }
        }
        guard let thread else { preconditionFailure("the system has no thread for \(part)") }
        return thread
      })
  }

  /// - Parameter hasWorked: called after each step that did something, and at the end.
  private static func run(
    _ part: ReplicaPart, of parts: SteppedReplica, from start: ContinuousClock.Instant, _ bell: Doorbell,
    watchdog: AsyncCondition<NodeWatchdog>?, hasWorked: () -> Void
  ) {
    var timer = StepTimer(part, parts.status.counters)
    while true {
      let now = start.duration(to: .now)
      watchdog?.withLock { $0.stepStart = now }
      let step = parts.step(part, now: now)
      watchdog?.withLock { $0.stepStart = nil }
      timer?.stepEnded(since: start + now)
      switch step {
      case .again: hasWorked()
      case .idle(let deadline): bell.wait(for: deadline.map { max(.zero, $0 - now) })
      case .ended: return hasWorked()
      }
    }
  }

  // MARK: Leadership

  /// How long a call waits for a leader: a script that starts a server and uses it at once need not wait by itself.
  private static let patience = Duration.seconds(5)

  /// Returns when this replica leads and has applied everything that was committed before. A group of one needs a moment
  /// for that after its start; a member of a larger one waits for an election that is under way.
  /// - Throws: why it does not, if that takes longer than 5 s, or why the replica has failed.
  public func waitForLeader() async throws {
    await holdDuringElection()
    try await requireLeadership()
  }

  /// Does what `waitForLeader` does without waiting for an election. Work that has begun must fail when its leader steps down.
  func requireLeadership() async throws {
    if !parts.leads, !parts.hasPeers {
      _ = try? await withDeadline(.now + Self.patience) { [status] in try await status.waitForLeader() }
    }
    if let reason = health.readRefusal { throw reason }
    if let refusalToLead { throw refusalToLead }
  }

  /// Why this replica does not lead now; `nil` if it does.
  var refusalToLead: ReplicaError? {
    stallRefusal ?? (parts.leads ? nil : status.noLeader)
  }

  /// Whether `whenLeading` would succeed at once.
  var takesProposals: Bool { parts.leads && status.withdrawal == nil && stalledStatus == nil }

  /// Whether the thread that runs Raft has waited too long for its disk.
  var isStalled: Bool { watchdog.withLock { $0 }.isStalled(isSoleVoter: !hasOtherVoters, now: now) }
  /// When a leader was last heard, on the clock of `now`.
  var lastHeartbeat: Duration? { watchdog.withLock { $0.lastHeartbeat } }
  var disconnectedMembers: [NodeID] { status.disconnectedMembers }
  var hasOtherVoters: Bool {
    let id = status.raft.id
    return status.members?.members.contains { $0.votes && $0.node != id } ?? false
  }

  /// Replaces the published status while this replica is stalled and another could lead.
  private var stalledStatus: RaftCore.Status? {
    guard parts.hasPeers else { return nil }
    let now = now
    let watchdog = watchdog.withLock { $0 }
    guard watchdog.isStalled(isSoleVoter: false, now: now), hasOtherVoters else { return nil }
    return watchdog.stalledStatus(after: status.raft, now: now)
  }

  /// Sends clients elsewhere instead of queueing their calls behind a hung disk.
  var stallRefusal: ReplicaError? {
    guard let stalled = stalledStatus else { return nil }
    guard stalled.leader == .none else { return status.refusalToLead(in: stalled) }
    return ReplicaError(.unavailable, "the disk of this server does not respond: try another member")
  }

  /// Calls `body` when this replica leads: at once, on this thread, if it does now.
  public func whenLeading(_ body: @escaping @Sendable ((any Error)?) -> Void) {
    if parts.leads { return body(status.withdrawal ?? stallRefusal) }
    Task {
      do { try await requireLeadership() } catch { return body(error) }
      body(nil)
    }
  }

  /// Calls `body` when the state here has everything that was acknowledged before the call: at once, on this thread, if it
  /// has now. Every read that must not be stale begins with it.
  public func whenCurrent(_ body: @escaping @Sendable ((any Error)?) -> Void) {
    if let stallRefusal { return body(stallRefusal) }
    // The only voter that leads has applied each entry before it is acknowledged.
    if parts.hasPeers { parts.confirmRead { body($0) } } else { whenLeading(body) }
  }

  public func waitUntilCurrent() async throws {
    try await withCheckedThrowingContinuation { (continuation: CheckedContinuation<Void, any Error>) in
      whenCurrent { refusal in
        if let refusal { continuation.resume(throwing: refusal) } else { continuation.resume() }
      }
    }
  }

  /// A follower's `whenCurrent`; see `FollowerReadGate`.
  func confirmFollowerRead(_ body: @escaping ReadCompletion) { parts.confirmFollowerRead(body) }

  // MARK: Other members

  /// Takes a message from another member.
  public func receive(_ message: Message, from sender: NodeID) {
    if case .heartbeat(let heartbeat) = message {
      watchdog.withLock { $0.heard(sender, term: heartbeat.term, now: now) }
    }
    parts.receive(message, from: sender)
  }

  /// Returns when there is room for another message with entries.
  public func waitForMessageRoom() async {
    let count = takings.withLock { $0 }
    guard !parts.hasMessageRoom else { return }
    _ = try? await takings.waitUnlessCancelled { $0 == count ? nil : () }
  }

  /// Takes what another member has found.
  public func receive(_ report: RootReport, from member: NodeID) { parts.receive(report, from: member) }

  /// What is known of the members' roots. Tasks wait here for more.
  public var agreement: AsyncCondition<RootAgreement> { status.agreement }

  /// What an operator has to decide; `nil` if there is nothing.
  public var alarm: String? {
    let alarms = [status.alarm, repairAlarm.withLock { $0 }].compactMap(\.self)
    return alarms.isEmpty ? nil : alarms.joined(separator: "; ")
  }

  /// Why this replica answers no client although it votes and keeps the log; `nil` while it does.
  public var withdrawal: ReplicaError? { status.withdrawal }

  // MARK: Maintenance

  /// Compacts this replica's state. `completion` gets why that failed.
  func compact(completion: @escaping @Sendable (ReplicaError?) -> Void) {
    patches.releaseViews { [parts] in parts.compact(completion: completion) }
  }

  /// The disk's size, and its free space above the floor. Blocks.
  func diskHeadroom() -> DiskSpace { parts.diskHeadroom() }
  var diskUsage: DiskUsage? { parts.diskUsage }

  // MARK: Scrubs

  /// Reads nothing by itself while `isBusy` returns true.
  public func pauseScrub(while isBusy: @escaping @Sendable () -> Bool) { parts.pauseScrub(while: isBusy) }
  /// Takes what a pass over all of the state has found, for what follows from damage.
  func take(_ pass: StateScrub) { parts.take(pass) }
  func didHeal() throws(StorageError) { try parts.didHeal() }
  var stuckKeyspace: KeyspaceName? { status.stuckKeyspace }
  /// Time since the end of the last pass over all of the state; `nil`: there was none since the start.
  var sinceScrub: Duration? { status.lastScrub.map { now - $0 } }

  // MARK: Copies

  /// Which state the log names.
  var state: StateRecord { status.state.withLock { $0 } }
  /// Set while the repair makes no progress.
  let repairAlarm = Mutex<String?>(nil)
  /// The calls of `push --repair` that are running, and whether one has ended.
  let healings = AsyncCondition<(running: Int, hasEnded: Bool)>((0, false))
  func nextStep(of target: inout RepairTarget) -> RepairTarget.Step { parts.nextStep(of: &target, now: now) }
  /// Where that copy grows.
  var copyPath: String { parts.copyPath }
  func checkSpace() throws(ReplicaError) { try parts.checkSpace() }
  func keepLog(behind entry: LogIndex?) { parts.keepLog(behind: entry) }
  func find(_ mark: LogIndex) -> MarkedViews.Marked? { parts.marked.find(mark) }
  func add(_ marked: MarkedViews.Marked) { parts.marked.add(marked) }

  /// A connection to a member took bytes of entries.
  public func delivered(to member: NodeID) { parts.delivered(to: member) }

  /// How far this directory has promised to keep the log.
  public var promise: Promise { status.promise }

  /// What this directory holds: no less than it has promised.
  public var held: Promise { status.held }

  /// Whether the directory was new when this replica started.
  var wasNew: Bool { status.wasNew }

  /// The directory's own id, drawn now if it has none. Blocks.
  func directoryID() throws(StorageError) -> DirectoryID {
    var random = SystemRandomNumberGenerator()
    return try parts.directoryID { DirectoryID(using: &random) }
  }

  /// What this leader can expect of its group now.
  var outlook: GroupOutlook { status.outlook(now: now) }

  /// The other members as this leader sees them; empty elsewhere.
  public var peers: [PeerStatus] { status.peers }

  /// The clock of `peers`.
  public var now: Duration { start.duration(to: .now) }

  /// Hands leadership to another member. `completion` gets why it stayed here.
  public func transferLeadership(
    to target: NodeID, completion: @escaping @Sendable (ReplicaError?) -> Void
  ) {
    parts.transferLeadership(to: target, completion: completion)
  }

  func yieldIfOutvoted(_ verdict: ClockVerdict) { parts.yieldIfOutvoted(verdict, now: now) }

  var lastTransfer: TransferTimes? { status.lastTransfer }

  /// Keeps at most so many bytes of log for members that lack entries, from now on.
  public func keepLog(bytes: UInt64) { parts.keepLog(bytes: bytes) }

  /// Ends the replica: another one has said why it must not go on.
  public func fail(_ refusal: PeerRefusal) { parts.fail(refusal) }

  // MARK: Reading

  /// Reads one value of the latest state.
  /// - Parameter blocking: false on an event loop: then only memory is searched.
  public func get(_ key: [UInt8], in keyspace: KeyspaceName, blocking: Bool) throws -> ReadResult {
    if let refusal = parts.refusal(of: key, in: keyspace) { throw refusal }
    return try store.get(key, in: keyspace, blocking: blocking)
  }

  /// Why statements about a complete keyspace are impossible; `nil` if they are possible.
  public func refusal(of keyspace: KeyspaceName) -> ReplicaError? { parts.refusal(of: keyspace) }

  /// The current state. Its trees may have dirty leaves: `refreshedView` gives clean ones.
  public func view() throws -> StateView {
    if let failure = status.failure { throw failure }
    return try store.view()
  }

  /// Reads the state with its Merkle trees up to date, at some index at or after everything that was acknowledged
  /// before the call. `completion` runs on a thread of the replica and must not block.
  /// - Parameter keyspace: the keyspace whose tree is needed; `nil` for all.
  public func refreshedView(
    of keyspace: KeyspaceName?, completion: @escaping @Sendable (Result<StateView, ReplicaError>) -> Void
  ) {
    parts.refreshedView(of: keyspace, completion: completion)
  }

  public func refreshedView(of keyspace: KeyspaceName?) async throws -> StateView {
    try await waitUntilCurrent()
    return try await appliedView(refreshing: keyspace)
  }

  /// Like `refreshedView(of:)`, but does not wait until the replica is current.
  func appliedView(refreshing keyspace: KeyspaceName?) async throws -> StateView {
    try await withCheckedThrowingContinuation { continuation in
      refreshedView(of: keyspace) { continuation.resume(with: $0) }
    }
  }

  /// The session that writes a directory keyspace; `nil` when another may begin. Blocks.
  public func writer(of keyspace: KeyspaceName) throws -> KeyspaceWriter? {
    if let failure = status.failure { throw failure }
    guard let time = parts.groupTime(at: start.duration(to: .now)) else { throw status.noLeader }
    return try store.writer(of: keyspace, now: time)
  }

  // MARK: Life

  /// Why the replica accepts no writes although it serves reads; `nil` while it accepts them.
  public var readOnly: ReplicaError? { parts.readOnly }
  var refusalOfData: ReplicaError? { parts.refusalOfData(now: now) }

  /// What the replica can still do. Cheap enough for every request.
  var health: ReplicaHealth { ReplicaHealth(status) }

  /// Why the replica no longer serves; `nil` while it does.
  public var failure: ReplicaError? { status.failure }
  public func whenFailed(_ listener: @escaping @Sendable (ReplicaError) -> Void) {
    status.whenFailed(listener)
  }
  /// Counts and logs an error if it is a read that found damage.
  public func noteDamage(_ error: any Error) { status.noteDamage(error) }
  public var counters: ReplicaCounters { status.counters }
  public var raft: RaftCore.Status { stalledStatus ?? status.raft }
  public var applied: LogIndex { status.applied }

  /// Stops accepting proposals, finishes all accepted ones, flushes the state and unlocks the directory. Blocks; only
  /// the first call has an effect.
  /// - Throws: the failure that ended the replica or its writes, or the flush's.
  public func stop() throws {
    let threads = threads.withLock { threads in
      defer { threads = [] }
      return threads
    }
    guard !threads.isEmpty else { return }
    watches.close()
    patches.stop()
    parts.finish(ReplicaError(.unavailable, "the server is going down"))
    for thread in threads { thread.join() }
    changeTimes.stop()
    try parts.close()
  }

  /// Without `stop` the threads still end; the next start replays what they had not finished.
  deinit {
    patches.close()
    parts.finish(ReplicaError(.unavailable, "the server is gone"))
  }
}
