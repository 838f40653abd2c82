import Logging
package import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// What the replica's workers report to each other and to the services: counters, Raft's status, and whether the
/// replica still serves (`failure`) or only reads (`halt`). Both ends are final.
package final class ReplicaStatus: Sendable {
  private struct State {
    var raft: RaftCore.Status
    var peers: [PeerStatus] = []
    /// Who counts in majorities.
    var voting: Members
    var promise: Promise
    var failure: ReplicaError?
    var onFailure: [@Sendable (ReplicaError) -> Void] = []
    var onDamage: (@Sendable (StorageError) -> Void)?
    var halt: ReplicaError?
    var stuckKeyspace: KeyspaceName?
    var withdrawal: ReplicaError?
    var alarm: String?
    var damageAlarm: String?
    var lastScrub: Duration?
    var lastTransfer: TransferTimes?
    /// Messages about damage that were logged, each once.
    var logged: Set<String> = []
  }

  /// How many different messages about damage are logged. Every damaged read is counted.
  private static let loggedDamages = 1000

  package let counters: ReplicaCounters
  package let repair: RepairStatus = RepairStatus()
  /// The group's members, as far as they are committed; `nil` for a group of one that was never formed.
  package var members: GroupMembers? { group.withLock { $0 } }
  /// `members`, for tasks that wait for a change.
  package let group: AsyncCondition<GroupMembers?>
  /// `members` with the addresses in use, which differ from the stored ones while the group moves.
  package var addressedMembers: GroupMembers? { members.map { links?.readdressed($0) ?? $0 } }
  package var disconnectedMembers: [NodeID] { links?.missing ?? [] }
  package var reachesQuorum: Bool {
    let missing = disconnectedMembers
    return voting.isMajority { !missing.contains($0) }
  }
  /// What the directory held at the start: no less than it had promised.
  private let found: Promise
  private let links: (any PeerLinks)?
  private let damagedFiles: DamagedFiles
  /// Takes `true` when a read finds damage in the state, and `false` when a scrub has found none.
  let markDamage: SharedClosure<@Sendable (Bool) -> Void> = SharedClosure()
  private let logger: Logger
  /// `nil` while tracing is off.
  package let traces: EntryTraces?
  private let content: Mutex<State>
  private let hasFailed = Atomic<Bool>(false)
  private let hasHalted = Atomic<Bool>(false)
  private let hasWithdrawn = Atomic<Bool>(false)

  private let lastApplied: Atomic<UInt64>
  private let logBytes: Atomic<UInt64>
  /// Whether this replica leads and has applied what was committed before its term. Tasks wait here for that, or for the end.
  private let leads = AsyncCondition(false)
  /// Since when this replica knows no leader that serves, or since its own election; `nil` while it knows one. Held calls wait here.
  package let leaderlessSince: AsyncCondition<Duration?> = AsyncCondition(.zero)

  init(
    raft: RaftCore.Status, lastTerm: Term, members: GroupMembers?, links: (any PeerLinks)?, applied: LogIndex,
    keptLogBytes: UInt64, state: StateRecord, counters: ReplicaCounters, damagedFiles: DamagedFiles,
    logger: Logger
  ) {
    self.damagedFiles = damagedFiles
    self.counters = counters
    self.state = AsyncCondition(state)
    traces = Tracer.shared.map { EntryTraces(tracer: $0, node: raft.id) }
    (self.links, self.logger, wasNew) = (links, logger, lastTerm == .zero)
    let voting = members.map { Members($0) } ?? Members(voters: [raft.id])
    // In the present term the directory may have promised less than its log holds: the leader may replace the rest.
    let promise = Promise(term: lastTerm, through: raft.lastIndex)
    content = Mutex(State(raft: raft, voting: voting, promise: promise))
    group = AsyncCondition(members)
    found = Promise(term: raft.term, through: raft.lastIndex)
    agreement = AsyncCondition(RootAgreement(of: raft.id, members: voting))
    lastApplied = Atomic(applied.rawValue)
    logBytes = Atomic(keptLogBytes)
  }

  package var raft: RaftCore.Status { content.withLock { $0.raft } }

  /// The member configuration from which Raft computes its quorums.
  var voting: Members { content.withLock { $0.voting } }

  /// How far this directory has promised to keep the log.
  package var promise: Promise { content.withLock { $0.promise } }

  /// What this directory holds: no less than it has promised.
  package var held: Promise { max(found, promise) }

  /// Whether the directory was new when this replica started.
  package let wasNew: Bool

  func note(_ promise: Promise) { content.withLock { $0.promise = max($0.promise, promise) } }

  /// The other members as this leader sees them; empty elsewhere.
  package var peers: [PeerStatus] { content.withLock { $0.peers } }

  /// The last entry in the state.
  package var applied: LogIndex { LogIndex(lastApplied.load(ordering: .acquiring)) }

  /// Called on the apply thread after each version command that this member has proposed, when views show its effect.
  package let ownVersionCommand: SharedClosure<@Sendable (VersionCommand, LogIndex) -> Void> = SharedClosure()

  func reached(_ index: LogIndex) { lastApplied.store(index.rawValue, ordering: .releasing) }

  /// Bytes of log that are kept for members that lack entries.
  var keptLogBytes: UInt64 {
    get { logBytes.load(ordering: .relaxed) }
    set { logBytes.store(newValue, ordering: .relaxed) }
  }

  func setLeads(_ value: Bool) { leads.update { $0 = value } }

  /// Returns when this replica leads, has failed, or the task is cancelled.
  package func waitForLeader() async throws(CancellationError) {
    try await leads.waitUnlessCancelled { [self] leads in leads || failure != nil ? () : nil }
  }

  /// Why data cannot be written now although this replica leads; `nil` if it can.
  /// - Parameters:
  ///   - disk: why this replica's own disk takes none.
  ///   - now: the time on the clock of `PeerStatus.lastContact`.
  func refusalOfData(_ disk: ReplicaError?, now: Duration) -> ReplicaError? {
    guard !peers.isEmpty else { return disk }
    guard let unable = outlook(now: now).withoutRoom(ownRoom: disk == nil) else {
      return disk.map { ReplicaError(.unavailable, "this member hands its leadership over: \($0.detail)") }
    }
    let reasons = unable.map { peer in
      "member \(peer.id.rawValue) \(peer.isLeftBehind ? "needs a copy" : peer.hasRoom ? "does not answer" : "has no room")"
    }
    // Who is silent or gets a copy may take data in a moment; space does not come back by itself.
    return ReplicaError(
      unable.allSatisfy { !$0.hasRoom } ? .readOnly : .unavailable,
      "no majority can take writes: " + (reasons + (disk.map { [$0.detail] } ?? [])).joined(separator: ", "))
  }

  /// Why nothing can be proposed or read here now, while the replica has not failed.
  package var noLeader: ReplicaError { refusalToLead(in: raft) }

  package func refusalToLead(in raft: RaftCore.Status) -> ReplicaError {
    if raft.leader != .none, raft.leader != raft.id {
      guard let address = addressedMembers?[raft.leader]?.address else {
        // It is no member any more, or this replica has not heard of it yet.
        return ReplicaError(
          .unavailable, "member \(raft.leader.rawValue) leads, and this member does not know where: try again"
        )
      }
      var error = ReplicaError(.notLeader, "member \(raft.leader.rawValue) leads, not this one")
      error.leader = address
      error.group = members.map { "\($0.group)" }
      return error
    }
    if raft.role != .leader {
      let missing = disconnectedMembers.map { "member \($0.rawValue)" }.joined(separator: ", ")
      let reason = missing.isEmpty ? "" : "; this member does not reach \(missing)"
      return ReplicaError(.unavailable, "the group has no leader now: try again\(reason)")
    }
    let behind = peers.filter { $0.isVoter && $0.match < raft.lastIndex }.map { "member \($0.id.rawValue)" }
    let cause =
      raft.commit < raft.lastIndex && !behind.isEmpty
      ? "; a quorum has to catch up first (behind: \(behind.joined(separator: ", ")))" : ""
    return ReplicaError(
      .unavailable,
      "this member does not lead yet: it has applied \(applied.rawValue) of \(raft.lastIndex.rawValue) log entries\(cause)"
    )
  }

  func update(_ raft: RaftCore.Status, peers: [PeerStatus], voting: Members, now: Duration) {
    // However long the election took, its winner holds calls until it has committed the first entry of its term.
    if raft.role == .leader, self.raft.role != .leader { leaderlessSince.update { $0 = now } }
    content.withLock { ($0.raft, $0.peers, $0.voting) = (raft, peers, voting) }
    let hasLeader = raft.role == .leader ? leads.withLock { $0 } : raft.leader != .none
    if hasLeader != leaderlessSince.withLock({ $0 == nil }) {
      leaderlessSince.update { $0 = hasLeader ? nil : now }
    }
    if raft.leader != .none { counters.sawLeader(in: raft.term) }
  }

  func follow(_ members: GroupMembers) { group.update { $0 = members } }

  /// What this leader can expect of its group.
  /// - Parameter now: the time on the clock of `PeerStatus.lastContact`.
  package func outlook(now: Duration) -> GroupOutlook {
    content.withLock { GroupOutlook($0.voting, leader: $0.raft.id, peers: $0.peers, now: now) }
  }

  /// Why the replica no longer serves; `nil` while it does. Cheap enough for every request.
  package var failure: ReplicaError? {
    guard hasFailed.load(ordering: .acquiring) else { return nil }
    return content.withLock { $0.failure }
  }

  /// Ends the replica. The first failure counts; later ones follow from it.
  /// - Parameter cause: the error that `doing` met.
  func fail(_ doing: String, _ cause: any Error) {
    var error = ReplicaError(.unavailable, "this member has stopped serving: \(doing): \(cause)")
    error.isDamage = (cause as? StorageError)?.code == .damaged
    let listeners: [@Sendable (ReplicaError) -> Void]? = content.withLock { state in
      guard state.failure == nil else { return nil }
      state.failure = error
      hasFailed.store(true, ordering: .releasing)
      return state.onFailure
    }
    guard let listeners else { return }
    logger.critical("\(error.detail)")
    for listener in listeners { listener(error) }
    leads.update { _ in }
  }

  /// Why entries are no longer applied although reads go on; `nil` while they are. Cheap enough for every request.
  package var halt: ReplicaError? {
    guard hasHalted.load(ordering: .acquiring) else { return nil }
    return content.withLock { $0.halt }
  }

  /// The versioned keyspace whose damage has halted a single server.
  package var stuckKeyspace: KeyspaceName? { content.withLock { $0.stuckKeyspace } }

  /// Freezes the state until the replica is opened again. The first reason counts.
  /// - Parameters:
  ///   - cause: the error that `doing` met.
  ///   - stuck: the versioned keyspace whose damage is the cause.
  ///   - retries: whether the replica continues by itself if the cause passes.
  func halt(_ doing: String, _ cause: StorageError, stuck: KeyspaceName? = nil, retries: Bool = false) {
    let isAlone = (members?.members.count ?? 1) == 1
    var remedy =
      switch cause.code {
      case .damaged where stuck != nil: stuck.map(isAlone ? StuckKeyspace.remedy : DamagedFile.remedy) ?? ""
      case .damaged:
        "restore the state from a copy, or fill an empty directory; `streamdiff check` on the stopped server names "
          + "all that is damaged"
      case .newerFormat: "start this server with that release"
      default: "start again when the disk is healed"
      }
    if retries, !cause.provesLoss { remedy = "writes resume when the read succeeds; if it cannot, " + remedy }
    // In a group, the client should try another member.
    var error = ReplicaError(
      isAlone ? .halted : .unavailable, "read-only: \(doing): \(cause); reads go on; \(remedy)")
    error.isDamage = cause.code == .damaged
    let isFirst = content.withLock { state in
      guard state.halt == nil else { return false }
      (state.halt, state.stuckKeyspace) = (error, isAlone ? stuck : nil)
      hasHalted.store(true, ordering: .releasing)
      return true
    }
    if isFirst { logger.critical("\(error.detail)") }
  }

  /// Asks the owner of a halted replica to open it again. The owner waits for `state`.
  /// - Returns: false if a reopening was already requested.
  @discardableResult
  package func requestReopening(_ reopening: Reopening) -> Bool {
    guard repair.request(reopening) else { return false }
    content.withLock { state in
      guard let former = state.halt else { return }
      state.halt = ReplicaError(.unavailable, "this member opens again to resume writes: try again")
      state.halt?.isDamage = former.isDamage
    }
    state.update { _ in }
    return true
  }

  /// Why this replica answers no client although it votes and keeps the log; `nil` while it does. Cheap enough for every
  /// request.
  package var withdrawal: ReplicaError? {
    guard hasWithdrawn.load(ordering: .acquiring) else { return nil }
    return content.withLock { $0.withdrawal }
  }

  /// - Parameter isFault: false for a replica that is only new, or far behind.
  func withdraw(_ reason: ReplicaError, isFault: Bool) {
    let isFirst = content.withLock { state in
      guard state.withdrawal == nil else { return false }
      state.withdrawal = reason
      return true
    }
    hasWithdrawn.store(true, ordering: .releasing)
    if isFirst { logger.log(level: isFault ? .critical : .notice, "\(reason.detail)") }
  }

  /// Which state the log names, and whether that needs a copy. Tasks wait here for it.
  package let state: AsyncCondition<StateRecord>

  /// A member lacks much of the log: what that takes was compared with what differs.
  func noteChoice(of member: NodeID, log: UInt64, difference: UInt64, isCopy: Bool) {
    if isCopy { counters.advisedCopies.add(1) }
    logger.notice(
      "member \(member.rawValue) lags: \(isCopy ? "it is to take what differs" : "it receives the log")",
      metadata: ["log bytes": "\(log)", "estimated difference": "\(difference)"])
  }

  /// The phases of the last leadership transfer away from this replica.
  package var lastTransfer: TransferTimes? { content.withLock { $0.lastTransfer } }

  /// - Parameter times: `nil` if an election interrupted the transfer.
  func noteTransfer(_ times: TransferTimes?) {
    content.withLock { $0.lastTransfer = times }
    guard let times else { return }
    counters.transfers.add(1)
    logger.notice("transferred leadership: \(times)")
  }

  /// What an operator has to decide; `nil` if there is nothing.
  package var alarm: String? {
    let alarms = content.withLock { [$0.alarm, $0.damageAlarm].compactMap(\.self) }
    return alarms.isEmpty ? nil : alarms.joined(separator: "; ")
  }

  /// The members' states differ, and the group cannot decide.
  /// - Parameter text: `nil` when it is settled.
  func alarm(_ text: String?) { alarm(\.alarm, text) }

  /// This state is damaged, and nobody can repair it.
  /// - Parameter text: `nil` when nothing is damaged any more.
  func alarm(ofDamage text: String?) { alarm(\.damageAlarm, text) }

  private func alarm(_ kind: WritableKeyPath<State, String?>, _ text: String?) {
    let isNew = content.withLock { content in
      defer { content[keyPath: kind] = text }
      return content[keyPath: kind] != text
    }
    if isNew, let text { logger.critical("\(text)") }
  }

  /// When the last pass over the whole state ended, on the clock of all steps; `nil`: none since the start.
  package var lastScrub: Duration? {
    get { content.withLock { $0.lastScrub } }
    set { content.withLock { $0.lastScrub = newValue } }
  }

  /// What is known of the members' roots. Tasks wait here for more.
  package let agreement: AsyncCondition<RootAgreement>

  func setAgreement(_ value: RootAgreement) { agreement.update { $0 = value } }

  /// Calls `listener` for each read that finds damage in the state.
  func whenDamaged(_ listener: @escaping @Sendable (StorageError) -> Void) {
    content.withLock { $0.onDamage = listener }
  }

  /// Counts a read that found damage, and logs the first with each message. Only that read fails; intact data is
  /// served.
  /// - Parameter isInState: whether a copy of another member's state would mend it.
  package func noteDamage(_ error: any Error, isInState: Bool = true) {
    let isDamage =
      (error as? StorageError)?.code == .damaged || (error as? ReplicaError)?.code == .damaged
    guard isDamage else { return }
    counters.damagedReads.add(1)
    let (isNew, onDamage) = content.withLock { state in
      (state.logged.count < Self.loggedDamages && state.logged.insert("\(error)").inserted, state.onDamage)
    }
    if isInState, let damage = error as? StorageError {
      if let file = damage.file { damagedFiles.add(file) }
      if isNew, !damage.isTrackedDamage { damagedFiles.addUnlisted(in: nil) }
      markDamage.current?(true)
      onDamage?(damage)
    }
    guard isNew else { return }
    logger.error(
      "a read found damaged data: \(error); `streamdiff check` on the stopped server names all of it")
  }

  func noteRestoredDigests(_ counts: [KeyspaceName: Int]) {
    for (name, count) in counts.sorted(by: { $0.key < $1.key }) {
      logger.warning(
        "restored missing digest records in keyspace \(name): \(count); `streamdiff verify --deep` checks the rest"
      )
    }
  }

  /// Calls `listener` once: when the replica fails, or now if it has failed.
  package func whenFailed(_ listener: @escaping @Sendable (ReplicaError) -> Void) {
    let failure = content.withLock { state in
      if state.failure == nil { state.onFailure.append(listener) }
      return state.failure
    }
    if let failure { listener(failure) }
  }
}
