import StreamDiffCore
import StreamDiffStorage

/// One replica's log, its part in Raft, and the proposals and reads that wait for it. It is driven step by step: by a thread in
/// production, by an event queue in the simulator.
///
/// A step handles everything that has happened, syncs the log once for all of it, and says when the next step is due. It
/// takes as long as the log's disk does and waits for nothing else: committed entries, messages and results are handed
/// out. The node starts nothing and reads no clock.
final class Node {
  /// What has happened since the last step.
  struct Events: Sendable {
    var messages: [(message: Message, sender: NodeID)] = []
    var proposals: [Proposal] = []
    var reads: [ReadCompletion] = []
    var followerReads: [ReadCompletion] = []
    var transfer: TransferRequest?
    /// Members whose connections took bytes of entries.
    var delivered: [NodeID] = []
    /// What was found at members whose connections ended after their `messages`.
    var reconnections: [(member: NodeID, result: Reconnection)] = []
    /// Entries that were read for members that lag.
    var entries: [LagReader.Result] = []
    /// What members that lag would receive instead.
    var estimations: [LagReader.Estimation] = []
    var progress: Progress?
    /// What is wrong with the state, if anything.
    var withdrawal: Withdrawal?
    /// Whether the group has agreed that the state is right.
    var isJudgedWhole = false
    /// A flush of the state covers the log up to this entry.
    var flushed: LogIndex?
    /// Whether a collection wants the log to end its packs.
    var endsPacks: Bool = false
    /// Whether nothing will follow: the node ends with this step.
    var isLast = false
  }

  /// How far the state has come.
  struct Progress: Hashable, Sendable {
    /// The last entry that was applied, or skipped by a state that accepts no more.
    var settled: LogIndex
    /// Payload bytes of the entries settled since the last report.
    var bytes: Int
    /// The group's time in the state.
    var clock: LogTime
  }

  /// Takes the state out of service: a copy of another one has to take its place.
  struct Withdrawal: Sendable {
    var cause: WithdrawalCause
    /// What to tell clients and operators.
    var reason: ReplicaError
  }

  /// Asks for another leader. `completion` runs once, and must not block.
  struct TransferRequest: Sendable {
    var target: NodeID
    var roundTrip: Duration
    var completion: @Sendable (ReplicaError?) -> Void
  }

  private var log: NodeLog
  private var raft: RaftCore
  private var feed: StateFeed
  private var reads = WaitingReads()
  private var followerReads: FollowerReads
  private var transfer = LeadershipHandover()
  private var damage = DamageResponse()
  private var maintenance: LogMaintenance
  private let clock: GroupClock
  private let disk: DiskSpaceMonitor
  private let status: ReplicaStatus
  /// `nil` in a group of one.
  private let members: MemberFeed?
  private let directory: DirectoryNotes
  private let format: FormatUpgrade
  private var levels: LevelProposer

  /// The entry that the state must have before this leader serves, usually the first of its term; `nil` while it does not lead.
  private var termStart: LogIndex?
  /// Whether the disk had no space for the last append. Deletions cannot pass those entries.
  private var hasRefusedEntries = false
  private(set) var hasEnded = false

  init(
    log: NodeLog, raft: RaftCore, feed: StateFeed, clock: GroupClock, disk: DiskSpaceMonitor,
    status: ReplicaStatus, members: MemberFeed?, directory: DirectoryNotes, holds: LogHolds,
    history: LogHistory, format: FormatUpgrade, levels: LevelProposer,
    followerReads: FollowerReads, now: Duration
  ) {
    maintenance = LogMaintenance(
      of: log.disk, holds: holds, history: history, disk: disk, status: status, now: now)
    (self.log, self.raft, self.feed, self.clock) = (log, raft, feed, clock)
    (self.disk, self.status, self.members) = (disk, status, members)
    (self.directory, self.format, self.levels) = (directory, format, levels)
    self.feed.traces = status.traces
    self.followerReads = followerReads
  }

  /// Whether the next step takes proposals. They wait while the state is behind, which bounds memory, and while leadership is
  /// handed over; nothing else does.
  var takesProposals: Bool { feed.keepsUp && !raft.holdsWrites }

  /// Whether progress of the state gives the node something to do.
  var awaitsProgress: Bool {
    !feed.keepsUp || termStart != nil && !clock.isRunning || reads.awaitState || followerReads.awaitState
  }

  /// - Parameter now: time since some fixed instant.
  /// - Returns: when the next step is due, whether or not anything happens until then.
  func step(_ events: consuming Events, now: Duration) -> Duration? {
    guard !hasEnded else { return nil }
    do {
      format.retry(now: now)
      if let progress = events.progress { note(progress, now) }
      if let withdrawal = events.withdrawal { try withdraw(withdrawal) }
      if members != nil, let withdrawal = damage.withdrawal(&raft, status, now: now) {
        try withdraw(withdrawal)
      }
      if events.isJudgedWhole, log.disk.state.isUnjudged { try note { $0.isUnjudged = false } }
      // Who only lacks a newer release, or a copy, goes on logging and voting.
      if let reason = status.failure ?? (raft.yieldsLeadership ? nil : status.halt) {
        retire(&events, reason)
      }
      // What has arrived comes before timers that are due: after a pause, a heartbeat that waits shows that no election is
      // needed.
      if let links = members?.links {
        raft.setFenced(links.isFenced, now: now)
        for member in events.delivered { raft.delivered(to: member, now: now) }
        members?.send(events.entries, &raft, status, now)
        for estimation in events.estimations {
          members?.choose(estimation, from: log.disk, &raft, status, now)
        }
        try hear(events.messages, then: events.reconnections, now)
      }
      try maintenance.trim(flushed: events.flushed, raft, members)
      // The flush that was to follow may have come first.
      if try maintenance.endPacks(isRequested: events.endsPacks) {
        try maintenance.trim(flushed: .zero, raft, members)
      }
      if clock.isRunning { _ = proposeBaseline(now) }
      propose(&events.proposals, now)
      ask(&events.reads)
      followerReads.ask(
        &events.followerReads, raft.status, applied: status.applied, links: members?.links, now: now)
      followerReads.advance(&raft, applied: status.applied, now: now)
      if let request = events.transfer.take() { transfer.begin(request, &raft, status, now) }
      let hasWritten = try settle(now)
      damage.retryReplay(of: feed, from: log, status, now: now)
      maintenance.answerWatchers()
      maintenance.prepareSpares(afterWrite: hasWritten, now: now)
    } catch {
      fail(error, &events)
      return nil
    }
    if events.isLast { end() }
    let level = clock.isRunning ? levels.nextAttempt(in: raft.status.term, now: now) : nil
    let upgrade = Self.earlier(format.nextAttempt, level)
    let upkeep = Self.earlier(upgrade, Self.earlier(maintenance.spareTime, damage.nextRetry))
    return Self.earlier(upkeep, Self.earlier(raft.deadline, followerReads.deadline))
  }

  private static func earlier(_ first: Duration?, _ second: Duration?) -> Duration? {
    if let first, let second { min(first, second) } else { first ?? second }
  }

  /// The state has come further: there is room for more entries, and a new leader may have everything that was committed
  /// before its term. Then it begins to count the group's time, and with that it serves.
  private func note(_ progress: Progress, _ now: Duration) {
    feed.settled(bytes: progress.bytes)
    raft.applied(through: progress.settled)
    reads.reached(progress.settled)
    if let termStart, !clock.isRunning, progress.settled >= termStart {
      // Nobody can refuse the entry of a single server, so its first client can find the level in place.
      if members == nil, let level = proposeBaseline(now) {
        self.termStart = level
        return
      }
      clock.start(from: progress.clock, at: now)
      publish(now)
    }
  }

  private func publish(_ now: Duration) {
    status.update(raft.status, peers: raft.peers, voting: raft.members, now: now)
  }

  /// The state cannot be trusted any more. The log and the vote can: this replica goes on as a member, and hands its leadership
  /// over. No restart forgets it.
  private func withdraw(_ withdrawal: Withdrawal) throws {
    let (known, cause) = (status.repair.cause, withdrawal.cause)
    // Any other cause ends the trust in a state that has only lost some bytes.
    if known == nil || known == .unreadable && cause != known {
      if known != nil || cause != .leftBehind { directory.note(cause, ofState: log.disk.state.number) }
      status.repair.cause = cause
    }
    guard !raft.needsCopy else { return }
    status.withdraw(withdrawal.reason, isFault: cause != .leftBehind)
    (raft.needsCopy, raft.yieldsLeadership) = (true, true)
    // From here on somebody may fetch a copy.
    try note { if !$0.needsCopy { $0.condition = cause.condition } }
  }

  /// Changes durably what the log says of the state.
  private func note(_ change: (inout StateRecord) -> Void) throws {
    var state = log.disk.state
    change(&state)
    if state != log.disk.state {
      try directory.allowCopies()
      try log.disk.begin(with: state)
    }
    status.state.update { $0 = state }
  }

  private func hear(
    _ messages: [(message: Message, sender: NodeID)],
    then reconnections: [(member: NodeID, result: Reconnection)], _ now: Duration
  ) throws {
    // A state that takes no more entries needs all of them for ever.
    let isOverfull = status.halt != nil && log.disk.retainedBytes > status.keptLogBytes
    let accepted = isOverfull ? SpaceDemand.upkeep : disk.accepted
    // A leader does not count on a member without room when it logs a level by itself.
    let takesLevels = format.isComplete
    raft.hasRoom = accepted == .newData && takesLevels
    let takesAll = takesLevels && accepted >= .replication
    raft.takesDeletions = !raft.hasRoom && (takesAll || accepted >= .deletion && !hasRefusedEntries)
    for (var message, sender) in messages {
      if case .append(var append) = message, !append.entries.isEmpty {
        hasRefusedEntries = append.limit(to: accepted, takesLevels: takesLevels)
        message = .append(append)
      }
      if case .readIndexAnswer(let answer) = message { followerReads.receive(answer) }
      raft.receive(message, from: sender, log: log.disk, now: now)
    }
    for (member, result) in reconnections {
      raft.reconnected(
        to: member, result, roundTrip: { [members] in members?.links.roundTrip(to: $0) ?? .zero }, now: now)
      publish(now)
    }
    if let (entry, leader) = raft.lostCommit {
      let error = StorageError(
        .damaged,
        "member \(leader.rawValue) leads without entry \(entry.index.rawValue) of term \(entry.term.rawValue), which was "
          + "committed. Some member has lost what it promised: an older copy of its directory may have been put back. "
          + "Keep all directories, and find out which members hold what is missing")
      status.fail("its group has lost entries", error)
      throw error
    }
    if !raft.needsCopy || status.repair.cause == .unreadable, raft.isLeftBehind(now: now) {
      try withdraw(
        Withdrawal(
          cause: .leftBehind,
          reason: ReplicaError(
            .unavailable,
            "the logs of its group no longer have what this member lacks, or a copy is cheaper: it answers nobody until what "
              + "differs from another one's state has arrived")))
    }
    raft.tick(now: now)
    if termStart != nil { transfer.yieldIfUnfit(&raft, now) }
  }

  private func propose(_ proposals: inout [Proposal], _ now: Duration) {
    if proposals.contains(where: \.changesMembers) {
      for change in proposals where change.changesMembers { self.change(change, now) }
      proposals.removeAll(where: \.changesMembers)
    }
    guard !proposals.isEmpty else { return }
    if !raft.holdsWrites, let level = levels.entry(before: proposals, in: raft.status.term) {
      proposals.insert(level, at: 0)
    }
    guard let first = raft.propose(encoded: proposals.map(\.payload)) else {
      return Self.refuse(&proposals, status.noLeader)
    }
    feed.add(proposals, at: first)
    proposals = []
  }

  /// - Returns: the index of the entry, if one was due.
  private func proposeBaseline(_ now: Duration) -> LogIndex? {
    guard !raft.holdsWrites, let level = levels.baselineEntry(in: raft.status.term, now: now),
      let entry = raft.propose(encoded: [level.payload])
    else { return nil }
    feed.add([level], at: entry)
    return entry.index
  }

  private func ask(_ new: inout [ReadCompletion]) {
    guard !new.isEmpty else { return }
    let id = reads.add(new)
    new = []
    if !raft.read(id) {
      reads.receive(ReadAnswer(id: id, index: nil), applied: .zero, refusal: status.noLeader)
    }
  }

  /// Does the work that the core asks for until there is none: everything proposed is then durable. Messages leave and committed
  /// entries go to the state first, so that neither waits for the sync of others.
  /// - Returns: whether the log was written.
  private func settle(_ now: Duration) throws -> Bool {
    var hasWritten = false
    while let ready = takeReady(now) {
      log.prepare(ready)
      members?.send(ready, from: log, &raft, now)
      if case .gained(let first) = ready.leadership { termStart = first.index }
      try feed.advance(to: ready.committed?.upperBound, from: log)
      publish(now)
      if ready.committed != nil { followMembers() }
      if ready.leadership == .lost { loseLeadership() }
      for answer in ready.reads {
        reads.receive(answer, applied: status.applied, refusal: status.noLeader)
      }
      if ready.transfer == .leadershipLost { status.noteTransfer(ready.transferTimes) }
      if let result = ready.transfer { transfer.end(result) }
      if ready.needsPersist {
        hasWritten = true
        members?.links.speak(for: raft.repeater(now: now))
        try log.write(ready, committed: feed.committed)
        members?.links.speak(for: nil)
        maintenance.wrote(ready)
        status.traces?.persisted(ready.entries)
        raft.persisted(through: ready.number)
      }
      if let links = members?.links {
        notePromise(of: ready)
        if !ready.messagesAfterPersist.isEmpty { links.send(ready.messagesAfterPersist) }
      }
    }
    try feed.advance(to: nil, from: log)
    if feed.obstacle != nil { raft.yieldsLeadership = true }
    return hasWritten
  }

  private func takeReady(_ now: Duration) -> Ready? {
    if let next = raft.endOfJointChange {
      let command = Command.members(next)
      change(Proposal(command: command, payload: command.encodeSharing(), completion: { _ in }), now)
    }
    return raft.takeReady()
  }

  /// Everything is on disk. What a leader has itself counts as acknowledged, too.
  private func notePromise(of ready: Ready) {
    if termStart != nil, let last = ready.entries.last {
      status.note(Promise(term: last.term, through: last.index))
    }
    for envelope in ready.messagesAfterPersist {
      guard case .appendAnswer(let answer) = envelope.message, case .accepted(let last) = answer.result else {
        continue
      }
      status.note(Promise(term: answer.term, through: last))
    }
  }

  // MARK: Members

  /// Proposes a list of members.
  private func change(_ proposal: Proposal, _ now: Duration) {
    guard case .members(let next) = proposal.command else { return }
    guard termStart != nil else { return proposal.completion(.failure(status.noLeader)) }
    do throws(MemberRefusal) {
      feed.add([proposal], at: try raft.propose(next, now: now))
    } catch {
      proposal.completion(.failure(ReplicaError(.unavailable, error.description)))
    }
  }

  /// Once a change is committed, others connect with whom it names, and with nobody else.
  private func followMembers() {
    guard let links = members?.links, let group = raft.settledGroup, group != status.members else { return }
    status.follow(group)
    directory.note(group)
    links.follow(group)
    // One that was removed leads until somebody else does.
    if group[raft.status.id] == nil { raft.yieldsLeadership = true }
  }

  // MARK: Leadership

  private func loseLeadership() {
    termStart = nil
    clock.stop()
    feed.loseProposals(
      ReplicaError(.uncertain, "this member lost its leadership before the write was committed"))
  }

  // MARK: The end

  /// A replica whose state has failed is silent to the others of its group: they elect another leader.
  private func retire(_ events: inout Events, _ reason: ReplicaError) {
    Self.refuse(&events.proposals, reason)
    guard members != nil else { return }
    raft.fail()
    Self.refuse(&events, reason)
    events.messages = []
  }

  private func end() {
    clock.stop()
    let reason = ReplicaError(.uncertain, "the server has stopped")
    feed.loseProposals(reason)
    leave(reason)
    log.disk.close()
  }

  /// Ends the replica. A failed log is never written again: it is unknown whether the failed sync left its bytes on
  /// disk.
  private func fail(_ error: any Error, _ events: inout Events) {
    status.fail("the log failed", error)
    let reason = status.failure ?? ReplicaError(.unavailable, "\(error)")
    clock.stop()
    feed.loseProposals(ReplicaError(.uncertain, reason.detail))
    // The log does not have these.
    Self.refuse(&events.proposals, reason)
    Self.refuse(&events, reason)
    leave(reason)
  }

  private func leave(_ reason: ReplicaError) {
    reads.refuse(reason)
    followerReads.refuse(reason)
    transfer.cancel(reason)
    members?.links.speak(for: nil)
    feed.close()
    hasEnded = true
  }

  private static func refuse(_ proposals: inout [Proposal], _ reason: ReplicaError) {
    for proposal in proposals { proposal.completion(.failure(reason)) }
    proposals = []
  }

  /// Answers reads and a transfer.
  private static func refuse(_ events: inout Events, _ reason: ReplicaError) {
    for read in events.reads + events.followerReads { read(reason) }
    events.reads = []
    events.followerReads = []
    events.transfer.take()?.completion(reason)
  }
}
