/// The leader's response to a follower that wants to serve a linearizable read (Ongaro §6.4).
public struct ReadIndexAnswer: Hashable, Sendable {
  public var id: ReadID
  /// A committed entry of the leader's term that covers every write acknowledged before the request. `nil` is a refusal.
  public var entry: EntryID?

  public init(id: ReadID, entry: EntryID?) {
    self.id = id
    self.entry = entry
  }
}

extension RaftCore {
  /// Queues the answer until a quorum has confirmed that this replica still leads.
  mutating func receiveReadIndex(_ id: ReadID, from follower: NodeID) {
    // A new leader does not know the commit index before an entry of its own term is committed.
    guard let first = leadership?.first, commit >= first, leadership?.position(of: follower) != nil else {
      return ready.messages.append(
        Envelope(to: follower, .readIndexAnswer(ReadIndexAnswer(id: id, entry: nil))))
    }
    let answer = ReadIndexAnswer(id: id, entry: EntryID(commit, term: term))
    leadership?.followerReads.add(Envelope(to: follower, .readIndexAnswer(answer)))
  }

  /// Commits up to the entry of a `ReadIndexAnswer` if the log has it, so that the read need not wait for a heartbeat.
  package mutating func learnCommit(of entry: EntryID) {
    // A log that ends in a term is a prefix of the log of that term's leader (Raft §5.3).
    guard tail.last.term == entry.term, tail.last.index >= entry.index else { return }
    commit = max(commit, entry.index)
  }
}
