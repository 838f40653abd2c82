/// What replicas of a group say to each other. Votes, heartbeats and their answers have to be on time and travel apart
/// from appends; messages may be lost, repeated, and overtake each other. Whoever decodes them refuses terms and indices
/// above their `maximum`.
public enum Message: Hashable, Sendable {
  /// Asks whether an election could be won. It changes nothing at the receiver (Ongaro §9.6).
  case preVote(VoteRequest)
  case preVoteAnswer(VoteAnswer)
  case vote(VoteRequest)
  case voteAnswer(VoteAnswer)
  case heartbeat(Heartbeat)
  case heartbeatAnswer(HeartbeatAnswer)
  case append(Append)
  case appendAnswer(AppendAnswer)
  /// The leader of this term asks the receiver to begin an election at once (Ongaro §3.10).
  case timeoutNow(Term)
  /// A follower asks its leader which entry a linearizable read has to wait for (Ongaro §6.4).
  case readIndex(ReadID)
  case readIndexAnswer(ReadIndexAnswer)

  /// Whether the message belongs on the connection for bulk data.
  public var isBulk: Bool {
    switch self {
    case .append, .appendAnswer: true
    default: false
    }
  }

  var isAppendAnswer: Bool { if case .appendAnswer = self { true } else { false } }
}

/// A message and its receiver.
public struct Envelope: Hashable, Sendable {
  public var to: NodeID
  public var message: Message

  public init(to: NodeID, _ message: Message) { (self.to, self.message) = (to, message) }
}

public struct VoteRequest: Hashable, Sendable {
  /// The term that the candidate begins; in a pre-vote, the one that it would begin.
  public var term: Term
  /// The last entry of the candidate's log.
  public var lastEntry: EntryID
  /// The old leader asked for this election, so voters do not defend it.
  public var isTransfer: Bool

  public init(term: Term, lastEntry: EntryID, isTransfer: Bool = false) {
    (self.term, self.lastEntry, self.isTransfer) = (term, lastEntry, isTransfer)
  }
}

public struct VoteAnswer: Hashable, Sendable {
  /// The voter's own term. A candidate with a lower one takes it over.
  public var term: Term
  /// The term that the request named.
  public var requested: Term
  public var isGranted: Bool

  public init(term: Term, requested: Term, isGranted: Bool) {
    (self.term, self.requested, self.isGranted) = (term, requested, isGranted)
  }
}

public struct Heartbeat: Hashable, Sendable {
  public var term: Term
  /// The lower of the leader's commit index and the last entry that the receiver has acknowledged in this term.
  public var commit: LogIndex
  /// Counts the leader's heartbeats in this term; the answer repeats it.
  public var round: UInt64
  /// The last entry that all members have: up to there no log needs to be kept for others.
  public var shared: LogIndex
  /// Whether the leader's log no longer has what the receiver lacks.
  public var isLeftBehind: Bool
  /// The first entry of that, by what the receiver has told this leader of its log; zero if it has not.
  public var lacking: LogIndex
  /// Whether the leader's state is damaged or withdrawn, so that followers cannot repair from it.
  package var isDamaged: Bool = false

  public init(
    term: Term, commit: LogIndex, round: UInt64, shared: LogIndex = .zero, isLeftBehind: Bool = false,
    lacking: LogIndex = .zero
  ) {
    (self.term, self.commit, self.round, self.shared) = (term, commit, round, shared)
    (self.isLeftBehind, self.lacking) = (isLeftBehind, lacking)
  }
}

public struct HeartbeatAnswer: Hashable, Sendable {
  public var term: Term
  public var round: UInt64
  /// Whether the follower's disk has room for more entries.
  public var hasRoom: Bool
  /// Whether the member accepts deletions although `hasRoom` is false.
  public var takesDeletions: Bool
  /// Whether the follower's state has to be replaced by a copy of another one.
  public var needsCopy: Bool
  /// Whether the follower cannot read all of its state.
  package var isDamaged: Bool = false

  public init(
    term: Term, round: UInt64, hasRoom: Bool = true, needsCopy: Bool = false, takesDeletions: Bool = false
  ) {
    self.takesDeletions = takesDeletions
    (self.term, self.round, self.hasRoom, self.needsCopy) = (term, round, hasRoom, needsCopy)
  }
}

/// Entries that follow `previous` in the leader's log. Without entries it asks whether the receiver has `previous`.
///
/// A receiver that cannot store all of them may remove the last ones before it hands the message to its `RaftCore`.
public struct Append: Hashable, Sendable {
  public var term: Term
  public var previous: EntryID
  /// The leader's commit index.
  public var commit: LogIndex
  public var entries: [LogEntry]
  /// The traces of sampled entries. Raft ignores them.
  package var traces: [EntryTrace] = []

  public init(term: Term, previous: EntryID, commit: LogIndex, entries: [LogEntry] = []) {
    (self.term, self.previous, self.commit, self.entries) = (term, previous, commit, entries)
  }

  var last: LogIndex { previous.index + UInt64(entries.count) }

  /// Whether indices rise by one, and terms never fall nor pass the leader's own.
  var isWellFormed: Bool {
    var last = previous
    for entry in entries {
      guard entry.index == last.index + 1, entry.term >= last.term else { return false }
      last = entry.id
    }
    return last.term <= term
  }
}

public struct AppendAnswer: Hashable, Sendable {
  public enum Result: Hashable, Sendable {
    /// The follower holds the leader's log up to this entry, on disk.
    case accepted(through: LogIndex)
    /// The follower lacks the entry at index `previous`. It may share the leader's log up to `candidate`, and no further.
    case refused(previous: LogIndex, candidate: EntryID)
  }

  public var term: Term
  public var result: Result

  public init(term: Term, _ result: Result) { (self.term, self.result) = (term, result) }
}
