/// Work for the caller, in this order: send `messages` and what `appends` ask for; apply `committed`; save `hardState`,
/// truncate the log and append `entries`, with one sync; call `persisted`; send `messagesAfterPersist`.
///
/// What a crash leaves of a write has to be a beginning of it in this order: a truncation without the term that caused it
/// would look as if the replica had lost what it acknowledged.
public struct Ready: Hashable, Sendable {
  /// Counts the results of `takeReady`; the argument of `persisted`.
  public var number: UInt64 = 0
  /// `nil` when term and vote are unchanged.
  public var hardState: HardState?
  /// This entry and all later ones are removed from the log before `entries` are appended.
  public var truncateFrom: LogIndex?
  /// To append to the log, in order.
  public var entries: [LogEntry] = []
  /// Messages to send at once.
  public var messages: [Envelope] = []
  /// Entries to send at once, from the log or from `entries`: a leader sends while it writes them itself.
  public var appends: [PendingAppend] = []
  /// Votes and append answers, to send only when this and all earlier work is durable.
  public var messagesAfterPersist: [Envelope] = []
  /// Entries that are safe to apply. They are always durable.
  public var committed: ClosedRange<LogIndex>?
  public var leadership: LeadershipChange?
  public var reads: [ReadAnswer] = []
  public var transfer: TransferResult?
  /// Accompanies the result of a transfer that went through all its phases.
  package var transferTimes: TransferTimes?

  public init() {}

  /// Whether there is something to sync.
  public var needsPersist: Bool { hardState != nil || !entries.isEmpty }

  public var isEmpty: Bool {
    !needsPersist && messages.isEmpty && appends.isEmpty && messagesAfterPersist.isEmpty && committed == nil
      && leadership == nil && reads.isEmpty && transfer == nil
  }
}

public enum LeadershipChange: Hashable, Sendable {
  /// This replica leads. Its term begins with the entry `first`: until that is applied, the state may lack what earlier
  /// leaders committed, and the group's time stands still.
  case gained(first: EntryID)
  /// This replica no longer leads. Proposals that are not committed yet may still be committed by the next leader: what
  /// became of one shows when an entry is applied at its index, with its term or with another.
  case lost
}

/// Entries that the leader wants to send. The caller reads at least one of them, calls `RaftCore.sent`, and sends `message`
/// if that agrees. It may do so later; a newer request for the same peer replaces this one. If the log no longer has them, it
/// calls `RaftCore.dropped`.
public struct PendingAppend: Hashable, Sendable {
  public var to: NodeID
  public var term: Term
  /// The entry before the first one to send.
  public var previous: EntryID
  /// Limit on the payload bytes. One entry may be sent even if it is larger.
  public var maximumBytes: Int
  public var commit: LogIndex

  /// The message that carries `entries`, which follow `previous`.
  public func message(_ entries: [LogEntry]) -> Message {
    .append(Append(term: term, previous: previous, commit: commit, entries: entries))
  }
}
