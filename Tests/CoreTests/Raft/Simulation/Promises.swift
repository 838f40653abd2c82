import StreamDiffCore

/// A broken promise of Raft.
struct Violation: Error, CustomStringConvertible {
  let description: String
  init(_ description: String) { self.description = description }
}

/// Holds every step of a group against what Raft promises (Raft, Figure 3), and counts what happened.
struct Promises {
  private struct Written: Equatable {
    var payload: [UInt8]
    var previousTerm: Term?
  }

  private struct Acknowledgement {
    var term = Term.zero
    var through = LogIndex.zero
  }

  private var leaders: [Term: NodeID] = [:]
  private var written: [EntryID: Written] = [:]
  /// The last acknowledgement of each replica in its latest term.
  private var acknowledged: [NodeID: Acknowledgement] = [:]
  /// All entries that any replica has applied.
  private(set) var committed: [LogEntry] = []
  /// The lists of members among them, the newest last.
  private(set) var groups: [GroupMembers] = []
  /// Who counts in majorities after the last of them.
  private var members: Members
  /// All lists that were ever in a log.
  private var lists: [(entry: LogIndex, members: Members)] = []
  private(set) var counts: [String: Int] = [:]

  /// - Parameter members: those that no entry names.
  init(_ members: Members) { self.members = members }

  mutating func count(_ event: String) { counts[event, default: 0] += 1 }

  /// - Parameter replica: has `ready` in its log, and not on disk.
  mutating func check(_ ready: Ready, of replica: ModelReplica, in replicas: [ModelReplica]) throws {
    if let from = ready.truncateFrom {
      count("truncation")
      if from <= replica.applied { throw Violation("\(replica) removes applied entry \(from.rawValue)") }
    }
    for entry in ready.entries { try matches(entry, replica) }
    if let state = ready.hardState, state.commit > replica.disk.lastIndex {
      throw Violation("\(replica) notes a commit index past its disk")
    }
    if case .gained(let first) = ready.leadership { try leads(first, replica) }
    if ready.leadership == .lost { count("leadership lost") }
    if let committed = ready.committed { try applies(committed, replica, replicas) }
    if let transfer = ready.transfer { count("transfer: \(transfer)") }
  }

  /// Log matching: an index and a term name one entry, and all before it.
  private mutating func matches(_ entry: LogEntry, _ replica: ModelReplica) throws {
    // A sole voter leads before its term is on disk. Until then nobody else sees its entries, and a crash may undo both.
    guard replica.core?.status.role != .leader || replica.disk.hardState.term >= entry.term else { return }
    let previous = LogIndex(entry.index.rawValue - 1)
    let new = Written(payload: entry.payload, previousTerm: replica.log.term(at: previous))
    let old = written.updateValue(new, forKey: entry.id)
    if let old, old != new { throw Violation("log matching: \(replica) has another entry \(entry.id.text)") }
    if old == nil, let group = RaftPayload.members(in: entry.payload) {
      lists.append((entry.index, Members(group)))
    }
  }

  private mutating func leads(_ first: EntryID, _ replica: ModelReplica) throws {
    count("election")
    if let other = leaders.updateValue(replica.id, forKey: first.term), other != replica.id {
      throw Violation("election safety: \(replica) and \(other.rawValue) lead term \(first.term.rawValue)")
    }
    if let last = committed.last, last.index >= replica.log.firstIndex,
      replica.log.term(at: last.index) != last.term
    {
      throw Violation("leader completeness: \(replica) leads without entry \(last.id.text)")
    }
  }

  private mutating func applies(
    _ indices: ClosedRange<LogIndex>, _ replica: ModelReplica, _ replicas: [ModelReplica]
  ) throws {
    guard indices.lowerBound == replica.applied + 1 else { throw Violation("\(replica) leaves a gap") }
    for number in indices.lowerBound.rawValue...indices.upperBound.rawValue {
      let index = LogIndex(number)
      guard let entry = replica.log.entry(at: index), replica.disk.term(at: index) == entry.term else {
        throw Violation("\(replica) applies entry \(number), which is not on its disk")
      }
      if number <= committed.count {
        guard committed[Int(number) - 1] == entry else {
          throw Violation("state machine safety: \(replica) applies another entry \(number)")
        }
        continue
      }
      if let group = RaftPayload.members(in: entry.payload) {
        groups.append(group)
        members = Members(group)
      }
      try isHeld(entry, replica, replicas)
      committed.append(entry)
    }
  }

  /// A majority has the entry on disk: one of the members in force there, or of a later list, which a leader may have appended before
  /// the entry was committed.
  private func isHeld(_ entry: LogEntry, _ replica: ModelReplica, _ replicas: [ModelReplica]) throws {
    let holders = replicas.filter { $0.disk.term(at: entry.index) == entry.term }.map(\.id)
    if members.isMajority(holders.contains) { return }
    guard lists.contains(where: { $0.entry > entry.index && $0.members.isMajority(holders.contains) }) else {
      throw Violation(
        "\(replica) applies entry \(entry.index.rawValue), which the disks of \(holders.map(\.rawValue)) hold"
      )
    }
  }

  /// What a message promises is on its sender's disk when it leaves.
  mutating func check(_ envelope: Envelope, from sender: ModelReplica) throws {
    let saved = sender.disk.hardState
    guard envelope.message.senderTerm <= saved.term else {
      throw Violation(
        "\(sender) names term \(envelope.message.senderTerm.rawValue), which is not on its disk")
    }
    switch envelope.message {
    case .voteAnswer(let answer) where answer.isGranted:
      guard saved.term > answer.requested || saved.term == answer.requested && saved.vote == envelope.to
      else {
        throw Violation("\(sender) grants a vote that is not on its disk")
      }
    case .appendAnswer(let answer):
      guard case .accepted(let through) = answer.result else { return }
      guard sender.disk.lastIndex >= through else {
        throw Violation("\(sender) acknowledges entry \(through.rawValue), which is not on its disk")
      }
      let last = acknowledged[sender.id] ?? Acknowledgement()
      if answer.term > last.term || answer.term == last.term && through > last.through {
        acknowledged[sender.id] = Acknowledgement(term: answer.term, through: through)
      }
    default: break
    }
  }

  /// A replica starts with what it has on disk: that is as much as it has acknowledged, or a later term took some of it away.
  func checkStart(of replica: ModelReplica) throws {
    guard let last = acknowledged[replica.id] else { return }
    let saved = (replica.disk.hardState.term, replica.disk.lastIndex)
    guard saved.0 > last.term || saved.0 == last.term && saved.1 >= last.through else {
      throw Violation("\(replica) has lost what it acknowledged")
    }
  }
}

extension Message {
  /// The term that the sender says it is in.
  fileprivate var senderTerm: Term {
    switch self {
    case .preVote(let request): Term(request.term.rawValue - 1)
    case .vote(let request): request.term
    case .preVoteAnswer(let answer), .voteAnswer(let answer): answer.term
    case .heartbeat(let heartbeat): heartbeat.term
    case .heartbeatAnswer(let answer): answer.term
    case .append(let append): append.term
    case .appendAnswer(let answer): answer.term
    case .timeoutNow(let term): term
    case .readIndex: .zero
    case .readIndexAnswer(let answer): answer.entry?.term ?? .zero
    }
  }
}

extension ModelReplica: CustomStringConvertible {
  var description: String { "replica \(id.rawValue)" }
}

extension EntryID {
  /// INDEX@TERM
  var text: String { "\(index.rawValue)@\(term.rawValue)" }
}
