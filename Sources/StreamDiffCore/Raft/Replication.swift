// MARK: Following a leader

extension RaftCore {
  /// Handles a message. Several may be handled before the next `takeReady`, which lets one sync and one answer serve them all.
  /// - Parameter log: the log that this replica's owner keeps.
  public mutating func receive(_ message: Message, from sender: NodeID, log: some RaftLog, now: Duration) {
    guard !hasFailed else { return }
    switch message {
    case .preVote(let request): answerPreVote(request, from: sender, now: now)
    case .preVoteAnswer(let answer): receiveVote(answer, isPreVote: true, from: sender, now: now)
    case .vote(let request): answerVote(request, from: sender, now: now)
    case .voteAnswer(let answer): receiveVote(answer, isPreVote: false, from: sender, now: now)
    case .heartbeat(let heartbeat): receive(heartbeat, from: sender, now: now)
    case .heartbeatAnswer(let answer): receive(answer, from: sender, now: now)
    case .append(let append): receive(append, from: sender, log: log, now: now)
    case .appendAnswer(let answer): receive(answer, from: sender, log: log, now: now)
    case .readIndex(let id): receiveReadIndex(id, from: sender)
    case .readIndexAnswer: break  // for the caller, which keeps the waiting reads
    case .timeoutNow(let term):
      guard term == self.term, sender == leader, members.isVoter(id) else { return }
      beginElection(isTransfer: true, now: now)
    }
  }

  private mutating func receive(_ heartbeat: Heartbeat, from sender: NodeID, now: Duration) {
    guard heartbeat.term >= term else { return answer(round: 0, to: sender) }
    guard follow(sender, in: heartbeat.term, now: now) else { return }
    // The leader names only what this replica has acknowledged to it.
    commit = max(commit, min(heartbeat.commit, tail.last.index))
    heardSharedLog = max(heardSharedLog, min(heartbeat.shared, commit))
    leftBehindSince = heartbeat.isLeftBehind ? leftBehindSince ?? now : nil
    heardLacking = heartbeat.isLeftBehind ? heartbeat.lacking : .zero
    leaderHealth = (now, heartbeat.isDamaged)
    answer(round: heartbeat.round, to: sender)
  }

  /// - Parameter round: 0 for the leader of an older term. It learns that there is a newer one, and nothing else: it may lead that
  ///   one itself by now, where its rounds are counted anew.
  private mutating func answer(round: UInt64, to leader: NodeID) {
    ready.messages.append(Envelope(to: leader, .heartbeatAnswer(heartbeatAnswer(round: round))))
  }

  func heartbeatAnswer(round: UInt64) -> HeartbeatAnswer {
    var answer = HeartbeatAnswer(
      term: term, round: round, hasRoom: hasRoom, needsCopy: needsCopy, takesDeletions: takesDeletions)
    answer.isDamaged = isDamaged
    return answer
  }

  private mutating func receive(_ append: Append, from sender: NodeID, log: some RaftLog, now: Duration) {
    guard append.isWellFormed else { return }
    guard append.term >= term else { return answer(round: 0, to: sender) }
    guard follow(sender, in: append.term, now: now) else { return }
    if let entry = committedEntry(contradictedBy: append, log) {
      lostCommit = (entry, sender)
      return fail()
    }
    // Each leader has what is committed, so only later entries can differ.
    guard
      append.previous.index <= commit || tail.term(at: append.previous.index, in: log) == append.previous.term
    else {
      let candidate =
        tail.lastEntry(
          through: append.previous.index, termAtMost: append.previous.term, in: log) ?? .zero
      lacking = candidate.index + 1
      return answer(.refused(previous: append.previous.index, candidate: candidate), to: sender)
    }
    // The leader has the entries that follow this log, so it is not left behind, even if an earlier leader said so.
    (lacking, leftBehindSince) = (.zero, nil)
    // A late append may end before this log does: entries are removed only where they contradict it.
    let firstNew = append.entries.firstIndex { entry in
      entry.index > commit && tail.term(at: entry.index, in: log) != entry.term
    }
    if let firstNew {
      let first = append.entries[firstNew].index
      if first <= tail.last.index { tail.truncate(from: first) }
      tail.append(append.entries[firstNew...])
      noteMembers(in: append.entries[firstNew...], replacing: first, now: now)
    }
    // What follows in this log may be left from another leader.
    commit = max(commit, min(append.commit, append.last))
    answer(.accepted(through: append.last), to: sender)
  }

  private func committedEntry(contradictedBy append: Append, _ log: some RaftLog) -> EntryID? {
    func isContradicted(_ entry: EntryID) -> Bool {
      entry.index <= commit && tail.term(at: entry.index, in: log).map { $0 != entry.term } == true
    }
    let entry =
      isContradicted(append.previous) ? append.previous : append.entries.first { isContradicted($0.id) }?.id
    return entry.flatMap { entry in
      tail.term(at: entry.index, in: log).map { EntryID(entry.index, term: $0) }
    }
  }

  /// One answer serves for all appends since the last `takeReady`.
  private mutating func answer(_ result: AppendAnswer.Result, to leader: NodeID) {
    let answer = Envelope(to: leader, .appendAnswer(AppendAnswer(term: term, result)))
    if case .accepted(let through) = result, let last = ready.messagesAfterPersist.last, last.to == leader,
      case .appendAnswer(let earlier) = last.message, earlier.term == term,
      case .accepted(let before) = earlier.result
    {
      if through > before { ready.messagesAfterPersist[ready.messagesAfterPersist.count - 1] = answer }
      return
    }
    ready.messagesAfterPersist.append(answer)
  }
}

// MARK: Leading

extension RaftCore {
  private mutating func receive(_ answer: HeartbeatAnswer, from sender: NodeID, now: Duration) {
    guard let position = positionOfPeer(sender, answeringIn: answer.term, now: now) else { return }
    leadership?.peers[position].hasRoom = answer.hasRoom
    leadership?.peers[position].takesDeletions = answer.takesDeletions
    leadership?.peers[position].health = (now, answer.isDamaged)
    // A copy has taken the place of its state: what it lacks now is another question.
    let hasCopy = leadership?.peers[position].needsCopy == true && !answer.needsCopy
    leadership?.peers[position].needsCopy = answer.needsCopy
    if hasCopy { leadership?.peers[position].askSoon() }
    leadership?.peers[position].confirm(round: answer.round)
    let confirmed = leadership?.majority(of: members, own: .max, \.confirmedRound) ?? 0
    ready.reads += leadership?.reads.confirm(round: confirmed) ?? []
    ready.messages += leadership?.followerReads.confirm(round: confirmed) ?? []
  }

  private mutating func receive(_ answer: AppendAnswer, from sender: NodeID, log: some RaftLog, now: Duration)
  {
    guard let position = positionOfPeer(sender, answeringIn: answer.term, now: now) else { return }
    switch answer.result {
    case .accepted(let through):
      guard through <= tail.last.index else { return }
      leadership?.peers[position].accepted(through, term: tail.term(at: through, in: log), now: now)
      commitMajority()
      advanceTransfer(now: now)
    case .refused(let previous, let candidate):
      guard leadership?.peers[position].isNews(refusalOf: previous, candidate: candidate.index) == true else {
        return
      }
      let shared = tail.lastEntry(through: candidate.index, termAtMost: candidate.term, in: log)
      let isLeftBehind = leadership?.peers[position].isLeftBehind(at: candidate.index) == true
      guard let shared, !isLeftBehind else {
        leadership?.peers[position].probe(
          tail.last, as: .behindLog, lacking: candidate.index + 1, now: now)
        return
      }
      leadership?.peers[position].probe(shared, now: now)
      ask(position)
    }
  }

  /// - Returns: `nil` unless this replica leads in `term` and the sender is a member.
  private mutating func positionOfPeer(_ sender: NodeID, answeringIn term: Term, now: Duration) -> Int? {
    if term > self.term { becomeFollower(in: term, now: now) }
    guard term == self.term, let position = leadership?.position(of: sender) else { return nil }
    leadership?.peers[position].heard(now: now)
    return position
  }

  /// Commits what a majority has on disk. Only entries of this term count (Raft §5.4.2); earlier ones follow from them.
  mutating func commitMajority() {
    guard let leadership else { return }
    let index = leadership.majority(of: members, own: tail.durable, \.match)
    if index >= leadership.first { commit = max(commit, index) }
  }

  /// Asks for entries to be sent to all members that have room for more, and confirms reads.
  mutating func requestAppends() {
    guard leadership?.peers.isEmpty == false, var leadership else { return }
    self.leadership = nil  // so that the arrays are changed in place
    for position in leadership.peers.indices {
      guard let bytes = leadership.peers[position].takeBudget(last: tail.last.index) else { continue }
      let peer = leadership.peers[position]
      ready.appends.append(
        PendingAppend(to: peer.id, term: term, previous: peer.previous, maximumBytes: bytes, commit: commit))
    }
    self.leadership = leadership
    if leadership.reads.needsRound || leadership.followerReads.needsRound { sendHeartbeats() }
  }

  /// Call it just before sending what `append` asked for.
  /// - Parameters:
  ///   - last: the last of the entries to send.
  ///   - bytes: their payload bytes.
  ///   - now: with the time, the leader can raise the bytes in flight on a long, fast link.
  /// - Returns: whether to send them. If not, the request is out of date: the entries may belong to another leader.
  package mutating func sent(_ append: PendingAppend, through last: EntryID, bytes: Int, now: Duration?)
    -> Bool
  {
    guard append.term == term, let position = leadership?.position(of: append.to) else { return false }
    return leadership?.peers[position].sent(after: append.previous, through: last, bytes: bytes, now: now)
      ?? false
  }

  /// Reports that the log no longer has the entries that `append` asked for.
  public mutating func dropped(_ append: PendingAppend, now: Duration) {
    guard append.term == term, let position = leadership?.position(of: append.to) else { return }
    leadership?.peers[position].probe(tail.last, as: .behindLog, now: now)
  }

  /// Reports that the log has the entries that `append` asked for, but cannot read them. The state must cover them.
  package mutating func failedToRead(_ append: PendingAppend, now: Duration) {
    if append.term == term { takeCopy(append.to, now: now) }
  }

  /// Has a member take a copy of the state, because that is cheaper than the log entries that it lacks.
  public mutating func takeCopy(_ peer: NodeID, now: Duration) {
    guard let position = leadership?.position(of: peer) else { return }
    leadership?.peers[position].takeCopy(last: tail.last, now: now)
  }

  /// Reports that the connection to `peer` took bytes of entries. A large entry on a slow link is progress too.
  public mutating func delivered(to peer: NodeID, now: Duration) {
    guard let position = leadership?.position(of: peer) else { return }
    leadership?.peers[position].lastProgress = now
  }

  mutating func tickLeader(released: LogIndex, applied: LogIndex, now: Duration) {
    let members = members
    let shouldStepDown = leadership?.shouldStepDown(
      members, timers: timers, applied: applied, released: released, now: now)
    // A member may have been elected while its demotion was not yet committed.
    let isDemoted = !canLead && members.learners.contains(id)
    if isDemoted || shouldStepDown == true && !isSoleVoter {
      becomeFollower(in: term, now: now)
      // Others get the chance to lead first.
      electionDeadline = electionDeadline.map { $0 + timers.longestElection }
      return
    }
    if let result = leadership?.transfer?.expired(now: now) {
      leadership?.transfer = nil
      ready.transfer = result
    }
    if let next = leadership?.nextHeartbeat, now >= next { beat(now: now) }
  }

  /// Sends the heartbeat that is due, and asks members from whom nothing came back how far they are.
  mutating func beat(now: Duration) {
    guard let leadership, !leadership.peers.isEmpty else { return }
    self.leadership?.nextHeartbeat = now + timers.heartbeat
    sendHeartbeats()
    for position in leadership.peers.indices {
      self.leadership?.peers[position].expectAnswer(now: now)
      if self.leadership?.peers[position].shouldAsk(last: tail.last, after: timers.election, now: now) == true
      {
        ask(position)
      }
    }
  }

  private mutating func sendHeartbeats() {
    guard var leadership else { return }
    self.leadership = nil
    leadership.round += 1
    leadership.begin(round: leadership.round)
    heardSharedLog = max(heardSharedLog, leadership.peers.map(\.match).min() ?? .zero)
    for peer in leadership.peers {
      var heartbeat = Heartbeat(
        term: term, commit: min(commit, peer.match), round: leadership.round, shared: heardSharedLog,
        isLeftBehind: peer.state == .behindLog, lacking: peer.lacking)
      heartbeat.isDamaged = isDamaged || needsCopy
      ready.messages.append(Envelope(to: peer.id, .heartbeat(heartbeat)))
    }
    self.leadership = leadership
  }

  /// Has a leader ask a member how far it is, unless it has acknowledged the whole log.
  mutating func askIfBehind(_ peer: NodeID) {
    guard let leadership, let position = leadership.position(of: peer),
      leadership.peers[position].match < tail.last.index
    else { return }
    ask(position)
  }

  private mutating func ask(_ position: Int) {
    guard let peer = leadership?.peers[position] else { return }
    let question = Append(term: term, previous: peer.previous, commit: commit)
    ready.messages.append(Envelope(to: peer.id, .append(question)))
  }
}

// MARK: Reads and transfers

extension RaftCore {
  /// Asks for a linearizable read. Its result comes with a later `Ready`.
  /// - Returns: `false` when this replica is not the leader.
  public mutating func read(_ id: ReadID) -> Bool {
    guard let first = leadership?.first else { return false }
    // What earlier leaders committed precedes the first entry of this term.
    let read = ReadAnswer(id: id, index: max(commit, first))
    if isSoleVoter {
      ready.reads.append(read)
    } else {
      leadership?.reads.add(read)
    }
    return true
  }

  /// Hands leadership to `target`, which the result in a later `Ready` confirms.
  /// - Parameter roundTrip: the latency to the target, which extends the time limits.
  /// - Returns: `false` when this replica is not the leader, a transfer is under way, or `target` is not another voter.
  public mutating func transfer(to target: NodeID, roundTrip: Duration = .zero, now: Duration) -> Bool {
    guard let leadership, leadership.transfer == nil, target != id, members.isVoter(target) else {
      return false
    }
    self.leadership?.transfer = LeadershipTransfer(
      to: target, last: tail.last.index, timers: timers, roundTrip: roundTrip, now: now)
    advanceTransfer(now: now)
    return true
  }

  private mutating func advanceTransfer(now: Duration) {
    guard let target = leadership?.transfer?.target, let position = leadership?.position(of: target),
      let match = leadership?.peers[position].match,
      leadership?.transfer?.advance(match: match, last: tail.last.index, now: now) == true
    else { return }
    ready.messages.append(Envelope(to: target, .timeoutNow(term)))
  }
}
