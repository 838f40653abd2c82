/// Turns periodic observations of a group into the events that a member logs, each once.
package struct GroupWatch: Sendable {
  package enum Event: Hashable, Sendable {
    case leader(NodeID, Term)
    case lost(NodeID)
    case back(NodeID, after: Duration)
    case added(NodeID)
    case removed(NodeID)
  }

  private struct Absence {
    let since: Duration
    var isReported = false
  }

  private var leaderTerm: Term?
  private var members: Set<NodeID>?
  private var absences: [NodeID: Absence] = [:]
  /// A member that reconnects within this time was not lost.
  private let grace: Duration

  package init(timers: RaftTimers) { grace = timers.election * 2 }

  /// - Parameters:
  ///   - leader: `.none` if unknown.
  ///   - unreachable: the members that do not answer now.
  package mutating func observe(
    leader: NodeID, term: Term, members current: Set<NodeID>, unreachable: Set<NodeID>, now: Duration
  ) -> [Event] {
    var events: [Event] = []
    if let members {
      events += current.subtracting(members).sorted().map { .added($0) }
      events += members.subtracting(current).sorted().map { .removed($0) }
    }
    members = current
    absences = absences.filter { current.contains($0.key) }
    for node in current.sorted() {
      if unreachable.contains(node) {
        var absence = absences[node] ?? Absence(since: now)
        if !absence.isReported, now - absence.since >= grace {
          absence.isReported = true
          events.append(.lost(node))
        }
        absences[node] = absence
      } else if let absence = absences.removeValue(forKey: node), absence.isReported {
        events.append(.back(node, after: now - absence.since))
      }
    }
    // A term has at most one leader.
    if leader != .none, leaderTerm != term {
      leaderTerm = term
      events.append(.leader(leader, term))
    }
    return events
  }
}
