import CStreamDiffProtos
import StreamDiffCore

// Raft's messages. Terms, indices and rounds are limited, so that sums never overflow; `RaftCore` checks the rest.

extension Message {
  init(_ message: borrowing Streamdiff__V1__PeerMessage) throws(WireError) {
    let (kind, entries) = (message.message_case, message.n_entries)
    guard entries == 0 || kind == STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_APPEND else {
      throw WireError(.malformed, "\(entries) entries without an append")
    }
    switch kind {
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PRE_VOTE:
      self = .preVote(try VoteRequest(message.pre_vote.pointee))
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PRE_VOTE_ANSWER:
      self = .preVoteAnswer(try VoteAnswer(message.pre_vote_answer.pointee))
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_VOTE: self = .vote(try VoteRequest(message.vote.pointee))
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_VOTE_ANSWER:
      self = .voteAnswer(try VoteAnswer(message.vote_answer.pointee))
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_HEARTBEAT:
      let heartbeat = message.heartbeat.pointee
      var decoded = Heartbeat(
        term: try ProtoCoding.term(heartbeat.term, "term"),
        commit: try ProtoCoding.index(heartbeat.commit, "commit"), round: try round(heartbeat.round),
        shared: try ProtoCoding.index(heartbeat.shared, "shared"), isLeftBehind: heartbeat.left_behind != 0,
        lacking: try ProtoCoding.index(heartbeat.lacking, "lacking"))
      decoded.isDamaged = heartbeat.damaged != 0
      self = .heartbeat(decoded)
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_HEARTBEAT_ANSWER:
      let answer = message.heartbeat_answer.pointee
      var decoded = HeartbeatAnswer(
        term: try ProtoCoding.term(answer.term, "term"), round: try round(answer.round),
        hasRoom: answer.has_room != 0, needsCopy: answer.needs_copy != 0,
        takesDeletions: answer.takes_deletions != 0)
      decoded.isDamaged = answer.damaged != 0
      self = .heartbeatAnswer(decoded)
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_APPEND:
      self = .append(try Append(message.append.pointee, entries: message.entries, count: entries))
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_APPEND_ANSWER:
      self = .appendAnswer(try AppendAnswer(message.append_answer.pointee))
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_TIMEOUT_NOW:
      self = .timeoutNow(try ProtoCoding.term(message.timeout_now, "timeout_now"))
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_READ_INDEX: self = .readIndex(ReadID(message.read_index))
    case STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_READ_INDEX_ANSWER:
      let answer = message.read_index_answer.pointee
      let entry = EntryID(
        try ProtoCoding.index(answer.index, "index"), term: try ProtoCoding.term(answer.term, "term"))
      self = .readIndexAnswer(ReadIndexAnswer(id: ReadID(answer.id), entry: answer.index == 0 ? nil : entry))
    default: throw WireError(.unsupported, "no message of this version")
    }
  }

  /// An append is filled without its entries.
  func fill(_ message: inout Streamdiff__V1__PeerMessage, _ arena: inout MessageArena) {
    switch self {
    case .preVote(let request):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PRE_VOTE
      message.pre_vote = request.message(&arena)
    case .preVoteAnswer(let answer):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_PRE_VOTE_ANSWER
      message.pre_vote_answer = answer.message(&arena)
    case .vote(let request):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_VOTE
      message.vote = request.message(&arena)
    case .voteAnswer(let answer):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_VOTE_ANSWER
      message.vote_answer = answer.message(&arena)
    case .heartbeat(let heartbeat):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_HEARTBEAT
      message.heartbeat = arena.message(streamdiff__v1__heartbeat__init) { message, _ in
        (message.term, message.commit) = (heartbeat.term.rawValue, heartbeat.commit.rawValue)
        (message.round, message.shared) = (heartbeat.round, heartbeat.shared.rawValue)
        (message.left_behind, message.lacking) = (heartbeat.isLeftBehind ? 1 : 0, heartbeat.lacking.rawValue)
        message.damaged = heartbeat.isDamaged ? 1 : 0
      }
    case .heartbeatAnswer(let answer):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_HEARTBEAT_ANSWER
      message.heartbeat_answer = arena.message(streamdiff__v1__heartbeat_answer__init) { message, _ in
        (message.term, message.round) = (answer.term.rawValue, answer.round)
        message.has_room = answer.hasRoom ? 1 : 0
        message.takes_deletions = answer.takesDeletions ? 1 : 0
        message.needs_copy = answer.needsCopy ? 1 : 0
        message.damaged = answer.isDamaged ? 1 : 0
      }
    case .append(let append):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_APPEND
      message.append = append.head(&arena)
    case .appendAnswer(let answer):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_APPEND_ANSWER
      message.append_answer = arena.message(streamdiff__v1__append_answer__init) { answer.fill(&$0, &$1) }
    case .timeoutNow(let term):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_TIMEOUT_NOW
      message.timeout_now = term.rawValue
    case .readIndex(let id):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_READ_INDEX
      message.read_index = id.rawValue
    case .readIndexAnswer(let answer):
      message.message_case = STREAMDIFF__V1__PEER_MESSAGE__MESSAGE_READ_INDEX_ANSWER
      message.read_index_answer = arena.message(streamdiff__v1__read_index_answer__init) { message, _ in
        message.id = answer.id.rawValue
        message.index = answer.entry?.index.rawValue ?? 0
        message.term = answer.entry?.term.rawValue ?? 0
      }
    }
  }
}

/// Rounds are counted from 1, as indices are.
private func round(_ value: UInt64) throws(WireError) -> UInt64 {
  try ProtoCoding.index(value, "round").rawValue
}

private func entryID(_ index: UInt64, _ term: UInt64, _ field: StaticString) throws(WireError) -> EntryID {
  EntryID(try ProtoCoding.index(index, field), term: try ProtoCoding.term(term, field))
}

extension VoteRequest {
  fileprivate init(_ message: Streamdiff__V1__VoteRequest) throws(WireError) {
    self.init(
      term: try ProtoCoding.term(message.term, "term"),
      lastEntry: try entryID(message.last_index, message.last_term, "last entry"),
      isTransfer: message.transfer != 0)
  }

  fileprivate func message(_ arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__VoteRequest> {
    arena.message(streamdiff__v1__vote_request__init) { message, _ in
      message.term = term.rawValue
      (message.last_index, message.last_term) = (lastEntry.index.rawValue, lastEntry.term.rawValue)
      message.transfer = isTransfer ? 1 : 0
    }
  }
}

extension VoteAnswer {
  fileprivate init(_ message: Streamdiff__V1__VoteAnswer) throws(WireError) {
    self.init(
      term: try ProtoCoding.term(message.term, "term"),
      requested: try ProtoCoding.term(message.requested, "requested"), isGranted: message.granted != 0)
  }

  fileprivate func message(_ arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__VoteAnswer> {
    arena.message(streamdiff__v1__vote_answer__init) { message, _ in
      (message.term, message.requested) = (term.rawValue, requested.rawValue)
      message.granted = isGranted ? 1 : 0
    }
  }
}

extension Append {
  init(
    _ head: Streamdiff__V1__Append,
    entries fields: UnsafeMutablePointer<UnsafeMutablePointer<Streamdiff__V1__PeerEntry>?>?, count: Int
  ) throws(WireError) {
    let previous = try entryID(head.previous_index, head.previous_term, "previous entry")
    var entries: [LogEntry] = []
    entries.reserveCapacity(count)
    for position in 0..<count {
      let entry = fields![position]!.pointee
      guard entry.payload.len <= Limits.commandBytes else {
        throw WireError(
          .tooLarge, "an entry of \(entry.payload.len) bytes; the limit is \(Limits.commandBytes)")
      }
      entries.append(
        LogEntry(
          index: previous.index + UInt64(position) + 1,
          term: try ProtoCoding.term(entry.term, "term of an entry"), payload: [UInt8](entry.payload)))
    }
    _ = try ProtoCoding.index(previous.index.rawValue + UInt64(entries.count), "last entry")
    self.init(
      term: try ProtoCoding.term(head.term, "term"), previous: previous,
      commit: try ProtoCoding.index(head.commit, "commit"), entries: entries)
    traces = head.entryTraces
  }

  /// The append without its entries.
  func head(_ arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__Append> {
    arena.message(streamdiff__v1__append__init) { message, arena in
      message.set(traces, &arena)
      (message.term, message.commit) = (term.rawValue, commit.rawValue)
      message.previous_index = previous.index.rawValue
      message.previous_term = previous.term.rawValue
    }
  }
}

extension AppendAnswer {
  fileprivate init(_ message: Streamdiff__V1__AppendAnswer) throws(WireError) {
    let term = try ProtoCoding.term(message.term, "term")
    switch message.result_case {
    case STREAMDIFF__V1__APPEND_ANSWER__RESULT_ACCEPTED:
      self.init(term: term, .accepted(through: try ProtoCoding.index(message.accepted, "accepted")))
    case STREAMDIFF__V1__APPEND_ANSWER__RESULT_REFUSED:
      let refused = message.refused.pointee
      self.init(
        term: term,
        .refused(
          previous: try ProtoCoding.index(refused.previous_index, "previous_index"),
          candidate: try entryID(refused.candidate_index, refused.candidate_term, "candidate")))
    default: throw WireError(.malformed, "an answer to an append without a result")
    }
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__AppendAnswer, _ arena: inout MessageArena) {
    message.term = term.rawValue
    switch result {
    case .accepted(let through):
      message.result_case = STREAMDIFF__V1__APPEND_ANSWER__RESULT_ACCEPTED
      message.accepted = through.rawValue
    case .refused(let previous, let candidate):
      message.result_case = STREAMDIFF__V1__APPEND_ANSWER__RESULT_REFUSED
      message.refused = arena.message(streamdiff__v1__append_refusal__init) { message, _ in
        message.previous_index = previous.rawValue
        message.candidate_index = candidate.index.rawValue
        message.candidate_term = candidate.term.rawValue
      }
    }
  }
}
