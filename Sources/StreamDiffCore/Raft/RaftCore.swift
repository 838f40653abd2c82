/// One replica's part in consensus (Ongaro, "Consensus: Bridging Theory and Practice"): inputs say what happened,
/// `takeReady` says what to do. It performs no I/O and reads no clock: `now` is the time since an arbitrary start and never
/// moves back.
///
/// A group whose only voter is this replica leads from the start and waits for nobody.
///
/// A replica handles the messages that have arrived before its timers, so that a pause of the process alone starts no
/// election.
public struct RaftCore: Sendable {
  public enum Role: Hashable, Sendable { case follower, candidate, leader }

  /// The state that `status` reports to operators.
  public struct Status: Hashable, Sendable {
    public var id: NodeID
    public var role: Role
    public var term: Term
    /// `.none` while it is unknown.
    public var leader: NodeID
    public var lastIndex: LogIndex
    public var commit: LogIndex
    /// The term of the entry at `lastIndex`.
    package var lastTerm: Term
  }

  /// Returns the payloads with which a leader begins `term`, at least one. `previous` is the term of its log's last entry.
  public typealias TermOpening = @Sendable (_ term: Term, _ previous: Term) -> [[UInt8]]

  let id: NodeID
  private(set) var lists: MemberHistory
  public var members: Members { lists.members }
  var canLead: Bool { !isFenced && lists.canLead(id) }
  /// Whether another group has superseded this one. The replica then neither leads nor stands for election.
  var isFenced: Bool
  var isSoleVoter: Bool {
    let voters = members.allVoters
    return voters.count == 1 && voters[0] == id
  }
  let timers: RaftTimers
  var random: SplitMix64
  let termOpening: TermOpening?

  var term: Term
  var vote: NodeID
  var hardStateIsNew = false
  /// The number of the `Ready` that saves term and vote, until it is durable.
  private var hardStateWrite: UInt64?
  /// The last entry known to be committed. It may not be durable here yet.
  var commit: LogIndex
  var tail: LogTail
  /// The last committed entry that `takeReady` returned for applying.
  private var released: LogIndex
  private var applied: LogIndex

  var leader = NodeID.none
  /// When the leader of this term was last heard.
  var leaderContact: Duration?
  /// When to begin an election; `nil` for a leader and for who has no vote.
  var electionDeadline: Duration?
  var campaign: Campaign?
  var leadership: Leadership?
  /// Set from a sign that the leader has crashed until a leader is heard.
  var succession: Succession?

  /// The last entry that all members have, as far as this replica knows. Up to there no log is kept for others.
  public var sharedLog: LogIndex { leadership?.peers.isEmpty == true ? commit : heardSharedLog }
  /// What leaders have said of it.
  var heardSharedLog = LogIndex.zero

  /// Whether this replica's disk has room for more entries. Leaders learn it from the answers to heartbeats.
  public var hasRoom = true
  /// Whether this replica accepts deletions although `hasRoom` is false.
  public var takesDeletions = false
  /// Whether this replica's state has to be replaced by a copy of another one. Leaders learn it likewise.
  public var needsCopy = false
  /// Whether this replica cannot read all of its state. Heartbeats and their answers tell the other members.
  package var isDamaged: Bool = false
  /// When the last heartbeat arrived, and what it said of the leader's state.
  var leaderHealth: (heard: Duration, isDamaged: Bool)?
  /// Since when leaders have said that their logs no longer have what this replica lacks; `nil` if the last one did not.
  var leftBehindSince: Duration?
  /// The first entry that the leader's log no longer has, by what this replica told it; zero where it did not say so.
  var heardLacking = LogIndex.zero
  /// The first entry that this replica lacks, as it told the leader when it refused entries; zero otherwise.
  var lacking = LogIndex.zero
  /// Whether another replica should lead if one can, because this one cannot apply what is committed. It stands for election
  /// only when others had the time to.
  public var yieldsLeadership = false
  private(set) var hasFailed = false
  /// A committed entry that a leader contradicts, and that leader. Some member has lost what it promised, and this replica
  /// must not go on. Raft rules it out otherwise.
  public internal(set) var lostCommit: (entry: EntryID, leader: NodeID)?

  /// Work that the next `takeReady` returns.
  var ready = Ready()

  /// - Parameters:
  ///   - members: those of the log and of what precedes it.
  ///   - hardState: the last persisted one; the initial value for a new replica.
  ///   - lastEntry: the last entry of the log, all of which is durable.
  ///   - applied: the last entry that the state covers. `takeReady` returns later entries as committed again.
  ///   - random: a seed for election timeouts, different for each replica and start.
  ///   - termOpening: `nil` begins each term with a no-op.
  public init(
    id: NodeID, members: MemberHistory, timers: RaftTimers = RaftTimers(), hardState: HardState,
    lastEntry: EntryID,
    applied: LogIndex, random: UInt64, now: Duration, termOpening: TermOpening? = nil, isFenced: Bool = false
  ) {
    precondition(id != .none, "a replica without a number")
    precondition(applied <= lastEntry.index, "applied \(applied) past the log's end \(lastEntry.index)")
    precondition(
      hardState.commit <= lastEntry.index,
      "committed \(hardState.commit) past the log's end \(lastEntry.index)")
    precondition(
      hardState.term >= lastEntry.term, "term \(hardState.term) before the log's \(lastEntry.term)")
    self.isFenced = isFenced
    (self.id, lists, self.timers, self.random) = (id, members, timers, SplitMix64(seed: random))
    self.termOpening = termOpening
    (term, vote) = (hardState.term, hardState.vote)
    commit = max(hardState.commit, applied)
    tail = LogTail(last: lastEntry)
    (released, self.applied) = (applied, applied)
    if isSoleVoter, !isFenced {
      beginElection(isTransfer: false, now: now)
    } else {
      restartElectionTimer(now: now)
    }
  }

  public var status: Status {
    Status(
      id: id, role: leadership != nil ? .leader : campaign != nil ? .candidate : .follower, term: term,
      leader: campaign == nil && succession == nil ? leader : .none, lastIndex: tail.last.index,
      commit: commit, lastTerm: tail.last.term)
  }

  /// The other members in ascending order, as their leader sees them; empty unless this replica leads.
  public var peers: [PeerStatus] {
    leadership?.peers.map { $0.status(isVoter: members.isVoter($0.id)) } ?? []
  }

  /// Whether a transfer of leadership holds up writes. Its result comes with a later `Ready`: then propose them again, or
  /// send them to the new leader.
  public var holdsWrites: Bool { leadership?.transfer?.freezesWrites == true }

  /// When to call `tick`; `nil` when only other inputs matter.
  public var deadline: Duration? {
    guard let leadership else { return electionDeadline }
    guard !leadership.peers.isEmpty else { return nil }
    return leadership.transfer.map { min($0.deadline, leadership.nextHeartbeat) } ?? leadership.nextHeartbeat
  }

  /// Whether only a copy of another state can bring this replica up to date. A leader that has not heard yet what this replica has may
  /// say so for a moment although it is wrong: it asks once in an election timeout. What is committed here is applied before, since the
  /// copy begins with it.
  public func isLeftBehind(now: Duration) -> Bool {
    guard leadership == nil, applied >= commit else { return false }
    let isCertain = lacking > .zero && heardLacking == lacking
    return isCertain || leftBehindSince.map { now - $0 >= timers.longestElection } ?? false
  }

  /// Acts on timers that are due. First call `receive` for all messages that have arrived: after a pause, a heartbeat that
  /// waits shows that no election is needed.
  public mutating func tick(now: Duration) {
    if leadership != nil {
      tickLeader(released: released, applied: applied, now: now)
    } else if let electionDeadline, now >= electionDeadline {
      // The timer may have started before this member's demotion was committed.
      if canLead { beginPreVote(now: now) } else { self.electionDeadline = nil }
    }
  }

  /// Appends entries to the leader's log.
  /// - Returns: the ID of the first entry, which has taken effect once an entry with this ID is committed. If an entry with
  ///   another term is committed at its index, the proposal was not taken. `nil` when this replica is not the leader, or
  ///   `holdsWrites`.
  package mutating func propose(encoded payloads: [EncodedCommand]) -> EntryID? {
    guard leadership != nil, !holdsWrites else { return nil }
    let first = EntryID(tail.last.index + 1, term: term)
    for payload in payloads {
      precondition(payload.count <= Limits.commandBytes, "a command of \(payload.count) bytes")
      tail.append(payload, term: term)
    }
    return first
  }

  /// Reports that the work of `Ready` number `number` and of all before it is durable.
  public mutating func persisted(through number: UInt64) {
    precondition(number < ready.number, "persisted \(number) beyond \(ready.number)")
    tail.persisted(through: number)
    if let write = hardStateWrite, write <= number { hardStateWrite = nil }
    if leadership != nil { commitMajority() }
  }

  /// Reports that the state covers all entries up to `index`.
  public mutating func applied(through index: LogIndex) {
    precondition(index <= released, "applied \(index) beyond \(released)")
    applied = max(applied, index)
  }

  /// Ends this replica's part for good, because its log or its state has failed: it is silent to its peers, and nothing is to
  /// be written or applied any more. The next `Ready` tells whoever waits for its leadership.
  public mutating func fail() {
    resign()
    (campaign, electionDeadline, hasFailed) = (nil, nil, true)
    var last = Ready()
    (last.number, last.leadership, last.reads, last.transfer) =
      (ready.number, ready.leadership, ready.reads, ready.transfer)
    ready = last
  }

  /// - Returns: `nil` when there is nothing to do.
  public mutating func takeReady() -> Ready? {
    if !hasFailed { gatherWork() }
    guard !ready.isEmpty else { return nil }
    var next = Ready()
    next.number = ready.number + 1
    swap(&ready, &next)
    return next
  }

  /// Whether term and vote are on disk.
  var isTermDurable: Bool { !hardStateIsNew && hardStateWrite == nil }

  private mutating func gatherWork() {
    if hardStateIsNew {
      // A commit index on disk must not point past the log on disk.
      ready.hardState = HardState(term: term, vote: vote, commit: min(commit, tail.durable))
      (hardStateIsNew, hardStateWrite) = (false, ready.number)
    }
    if !isTermDurable {
      // No message may name a term that a crash could undo.
      ready.messagesAfterPersist.insert(contentsOf: ready.messages, at: 0)
      ready.messages.removeAll()
    } else if leadership != nil {
      requestAppends()
    }
    tail.take(into: &ready)
    let durable = min(commit, tail.durable)
    if released < durable {
      ready.committed = (released + 1)...durable
      released = durable
      lists.commit(through: durable)
    }
  }
}

// MARK: Members

extension RaftCore {
  /// The list of the group's members as far as it is committed and on disk here; `nil` in a group of one that was never formed.
  public var settledGroup: GroupMembers? { lists.group(at: released) }

  /// The list that ends the joint change under way, once this leader can propose it. Whoever leads then does.
  public var endOfJointChange: GroupMembers? {
    guard let group = lists.group, group.isJoint, obstacleToChange == nil else { return nil }
    return group.settled
  }

  /// Appends a list of members to the leader's log. It is in force from now on.
  /// - Returns: its entry.
  /// - Throws: why that is not possible now. Nothing has changed then.
  public mutating func propose(_ next: GroupMembers, now: Duration) throws(MemberRefusal) -> EntryID {
    if let obstacle = obstacleToChange { throw MemberRefusal(.unavailable, obstacle) }
    guard lists.group.map({ next.version == $0.version + 1 }) ?? (next.version == 0) else {
      throw MemberRefusal(.unavailable, "the members have changed meanwhile: try again")
    }
    let payload = RaftPayload.encode(next)
    tail.append(payload, term: term)
    lists.append(payload, at: tail.last.index)
    membersChanged(now: now)
    return tail.last
  }

  /// One change at a time; and none before an entry of the own term is committed, since an earlier leader's change might
  /// otherwise come back beside it.
  private var obstacleToChange: String? {
    guard let leadership, !holdsWrites else { return "this member does not lead, or hands over" }
    guard commit >= leadership.first else { return "this member has just begun to lead" }
    return lists.last <= commit ? nil : "another change of the members is under way"
  }

  /// Takes note of entries from another leader.
  /// - Parameter first: this entry and all later ones were removed before.
  mutating func noteMembers(in entries: ArraySlice<LogEntry>, replacing first: LogIndex, now: Duration) {
    var hasChanged = lists.truncate(from: first)
    for entry in entries where lists.append(entry.encoded.head, at: entry.index) { hasChanged = true }
    if hasChanged { membersChanged(now: now) }
  }

  private mutating func membersChanged(now: Duration) {
    guard !hasFailed else { return }
    guard leadership != nil else { return restartElectionTimer(now: now) }
    let others = members.all.filter { $0 != id }
    leadership?.follow(others, lastEntry: tail.last, now: now)
    if let target = leadership?.transfer?.target, !members.isVoter(target) {
      leadership?.transfer = nil
      ready.transfer = .targetBehind
    }
    // Nobody is left whose answer could confirm them.
    if isSoleVoter { ready.reads += leadership?.reads.confirmAll() ?? [] }
  }
}
