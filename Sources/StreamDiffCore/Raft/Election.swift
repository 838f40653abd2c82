/// The votes for this replica in one election, or in the pre-vote before it.
struct Campaign: Sendable {
  let term: Term
  let isPreVote: Bool
  private var votes: [(voter: NodeID, isGranted: Bool)] = []

  init(term: Term, isPreVote: Bool) { (self.term, self.isPreVote) = (term, isPreVote) }

  /// The first answer of each voter counts.
  mutating func count(_ isGranted: Bool, from voter: NodeID, of members: Members) -> Members.Outcome {
    if !votes.contains(where: { $0.voter == voter }) { votes.append((voter, isGranted)) }
    return members.outcome { id in votes.first { $0.voter == id }?.isGranted }
  }
}

extension EntryID {
  /// Whether a log that ends here may replace one that ends at `other` (Raft §5.4.1).
  func isAtLeastAsUpToDate(as other: EntryID) -> Bool { (term, index) >= (other.term, other.index) }
}

// MARK: Asking for votes

extension RaftCore {
  /// Asks whether an election could be won, so that a replica that was cut off disturbs nobody when it returns.
  mutating func beginPreVote(now: Duration) {
    if succession?.takeTurn() == false { succession = nil }
    begin(Campaign(term: term.next, isPreVote: true), isTransfer: false, now: now)
  }

  mutating func beginElection(isTransfer: Bool, now: Duration) {
    (term, vote, leader, leaderContact) = (term.next, id, .none, nil)
    hardStateIsNew = true
    begin(Campaign(term: term, isPreVote: false), isTransfer: isTransfer, now: now)
  }

  private mutating func begin(_ campaign: Campaign, isTransfer: Bool, now: Duration) {
    self.campaign = campaign
    restartElectionTimer(now: now)
    let request = VoteRequest(term: campaign.term, lastEntry: tail.last, isTransfer: isTransfer)
    for voter in members.allVoters where voter != id {
      // The own vote has to be durable before others can complete it to a majority.
      if campaign.isPreVote {
        ready.messages.append(Envelope(to: voter, .preVote(request)))
      } else {
        ready.messagesAfterPersist.append(Envelope(to: voter, .vote(request)))
      }
    }
    count(true, from: id, now: now)
  }

  mutating func receiveVote(_ answer: VoteAnswer, isPreVote: Bool, from voter: NodeID, now: Duration) {
    if answer.term > term { return becomeFollower(in: answer.term, now: now) }
    guard let campaign, campaign.isPreVote == isPreVote, campaign.term == answer.requested else { return }
    count(answer.isGranted, from: voter, now: now)
  }

  private mutating func count(_ isGranted: Bool, from voter: NodeID, now: Duration) {
    let members = members
    guard let isPreVote = campaign?.isPreVote,
      let outcome = campaign?.count(isGranted, from: voter, of: members)
    else { return }
    switch outcome {
    case .undecided: return
    case .lost: campaign = nil
    case .won where isPreVote: beginElection(isTransfer: false, now: now)
    case .won: becomeLeader(now: now)
    }
  }

  private mutating func becomeLeader(now: Duration) {
    leadership = Leadership(of: id, members: members, lastEntry: tail.last, now: now)
    (leader, campaign, electionDeadline) = (id, nil, nil)
    succession = nil
    ready.leadership = .gained(first: EntryID(tail.last.index + 1, term: term))
    for payload in termOpening?(term, tail.last.term) ?? [RaftPayload.noop] {
      tail.append(payload, term: term)
    }
    beat(now: now)
  }
}

// MARK: Answering and following

extension RaftCore {
  mutating func answerPreVote(_ request: VoteRequest, from candidate: NodeID, now: Duration) {
    let isGranted =
      request.term > term && !isInTouch(now: now) && request.lastEntry.isAtLeastAsUpToDate(as: tail.last)
    if isGranted, succession != nil { yieldTurn(to: candidate, now: now) }
    // A refusal tells this replica's term. Without it, one with a longer log and one with a higher term would refuse each
    // other for ever.
    let answer = VoteAnswer(term: term, requested: request.term, isGranted: isGranted)
    ready.messages.append(Envelope(to: candidate, .preVoteAnswer(answer)))
  }

  /// A learner votes too: it may have become a voter without knowing it yet.
  mutating func answerVote(_ request: VoteRequest, from candidate: NodeID, now: Duration) {
    // Whoever hears a leader does not help to replace it (Ongaro §4.2.3).
    guard request.isTransfer || !isInTouch(now: now) else { return }
    if request.term > term { becomeFollower(in: request.term, now: now) }
    let isGranted =
      request.term == term && (vote == .none || vote == candidate)
      && request.lastEntry.isAtLeastAsUpToDate(as: tail.last)
    if isGranted {
      if vote == .none { (vote, hardStateIsNew) = (candidate, true) }
      restartElectionTimer(now: now)
    }
    let answer = VoteAnswer(term: term, requested: request.term, isGranted: isGranted)
    ready.messagesAfterPersist.append(Envelope(to: candidate, .voteAnswer(answer)))
  }

  private func isInTouch(now: Duration) -> Bool {
    leadership != nil || leaderContact.map { now - $0 < timers.election } ?? false
  }

  /// Follows the sender of a leader's message.
  /// - Returns: `false` when the message has to be ignored, because another replica leads this term. There is only one leader
  ///   in a term (Raft §5.2), so a second one has forgotten a vote, or its voters have.
  mutating func follow(_ sender: NodeID, in newTerm: Term, now: Duration) -> Bool {
    guard newTerm > term || leader == .none || leader == sender else { return false }
    becomeFollower(in: newTerm, now: now)
    (leader, leaderContact) = (sender, now)
    succession = nil
    restartElectionTimer(now: now)
    return true
  }

  mutating func becomeFollower(in newTerm: Term, now: Duration) {
    if newTerm > term {
      if let transfer = leadership?.transfer { ready.transferTimes = transfer.times(endingAt: now) }
      (term, vote, leader, leaderContact) = (newTerm, .none, .none, nil)
      hardStateIsNew = true
      // The next leader may remove entries that an answer to an earlier one still promises.
      ready.messagesAfterPersist.removeAll { $0.message.isAppendAnswer }
    }
    campaign = nil
    if resign() || succession != nil { restartElectionTimer(now: now) }
  }

  /// Ends this replica's leadership and tells whoever waits for it.
  /// - Returns: whether it led.
  @discardableResult mutating func resign() -> Bool {
    guard let leadership else { return false }
    (self.leadership, leader, ready.leadership) = (nil, .none, .lost)
    if leadership.transfer != nil { ready.transfer = .leadershipLost }
    ready.reads += leadership.reads.abandon()
    return true
  }

  /// A fenced replica gives up its leadership, so that even a sole voter adds nothing to its log.
  package mutating func setFenced(_ fenced: Bool, now: Duration) {
    guard fenced != isFenced, !hasFailed else { return }
    isFenced = fenced
    resign()
    (campaign, succession, leader, leaderContact) = (nil, nil, .none, nil)
    restartElectionTimer(now: now)
  }

  mutating func restartElectionTimer(now: Duration) {
    let patience = yieldsLeadership ? timers.longestElection * 2 : .zero
    electionDeadline = canLead ? now + patience + timers.randomElection(&random) : nil
    advanceElection(to: succession?.delay(awaitsElection: campaign?.isPreVote != true), now: now)
  }
}
