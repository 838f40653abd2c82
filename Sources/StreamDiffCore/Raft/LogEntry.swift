/// The index of a log entry and the term in which it was created. Two logs that have an entry with the same ID are
/// identical up to it (Raft §5.3).
public struct EntryID: Hashable, Sendable {
  public var index: LogIndex
  public var term: Term

  public init(_ index: LogIndex, term: Term) {
    self.index = index
    self.term = term
  }

  /// The ID that precedes the first entry.
  public static let zero = EntryID(.zero, term: .zero)
}

/// One entry of the replicated log.
public struct LogEntry: Hashable, Sendable {
  public var index: LogIndex
  public var term: Term
  /// A command (`Command.encode`), at most `Limits.commandBytes`.
  public var encoded: EncodedCommand

  public init(index: LogIndex, term: Term, encoded: EncodedCommand) {
    self.index = index
    self.term = term
    self.encoded = encoded
  }

  public init(index: LogIndex, term: Term, payload: [UInt8]) {
    self.init(index: index, term: term, encoded: EncodedCommand(payload))
  }

  /// The command in one array. Reading it may copy the bytes, which `encoded` does not.
  public var payload: [UInt8] {
    get { encoded.joined }
    set { encoded = EncodedCommand(newValue) }
  }

  public var id: EntryID { EntryID(index, term: term) }
}

/// The state that must be durable before a replica responds to any message (Raft, Figure 2). `commit` is a hint: if
/// it is lost, the replica finds it again.
public struct HardState: Hashable, Sendable {
  public var term: Term
  public var vote: NodeID
  public var commit: LogIndex

  public init(term: Term = .zero, vote: NodeID = .none, commit: LogIndex = .zero) {
    self.term = term
    self.vote = vote
    self.commit = commit
  }
}
