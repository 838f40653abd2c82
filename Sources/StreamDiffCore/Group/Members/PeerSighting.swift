/// The latest sign of life from another member, and how long its log was known to be then.
///
/// Raft's own record starts empty in every term, so it says nothing about a member that failed before the election. This
/// one outlasts terms. It serves only the status: no commit depends on it.
package struct PeerSighting: Hashable, Sendable {
  package var time: Duration
  package private(set) var held: Promise

  package init(time: Duration, held: Promise) {
    self.time = time
    self.held = held
  }

  package mutating func note(_ promise: Promise) { held = max(held, promise) }

  /// Notes what a message reveals about its sender's log.
  package mutating func note(_ message: Message) {
    switch message {
    case .heartbeat(let heartbeat): note(Promise(term: heartbeat.term, through: heartbeat.commit))
    case .append(let append):
      if let last = append.entries.last { note(Promise(term: append.term, through: last.id.index)) }
    case .appendAnswer(let answer):
      if case .accepted(let last) = answer.result { note(Promise(term: answer.term, through: last)) }
    default: break
    }
  }

  package mutating func merge(_ other: PeerSighting) {
    time = max(time, other.time)
    note(other.held)
  }

  /// The last entry to show for a member that has acknowledged nothing to the leader whose log ends at `lastIndex`. Its
  /// log can be longer than the leader's, but it lacks at least the entry that opened the term.
  package func match(below lastIndex: LogIndex) -> LogIndex {
    min(held.through, LogIndex(max(lastIndex.rawValue, 1) - 1))
  }
}
