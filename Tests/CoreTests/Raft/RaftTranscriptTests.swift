import StreamDiffCore
import Testing

/// Transcripts of groups in which nothing happens but what they say. Entries are written INDEX@TERM.
///
///     group N                 N new replicas
///     log N TERM…             replica N starts with entries of these terms
///     logs                    prints the terms of all entries, and how far they are committed
///     timeout N               time passes until N's election timer is due
///     heartbeat N             time passes until the leader N's next heartbeat
///     wait MILLISECONDS       time passes for all
///     write N TEXT, read N    a client's request
///     transfer N TO           an operator's request
///     cut N, cut N M          N's links carry nothing, or only the one with M
///     join                    all links carry everything again
///     stop N, start N         a crash
///     hold N, release N       N's disk writes nothing, or everything again
///
/// After each command, messages travel in order until none is under way. Heartbeats are printed only after `heartbeat` and
/// `read`.
@Suite("Raft transcripts")
struct RaftTranscriptTests {
  static let transcripts = Transcripts(beside: #filePath)

  @Test("groups exchange the recorded messages", arguments: transcripts.names)
  func replay(name: String) throws {
    var group = ToldGroup()
    try Self.transcripts.replay(name) { try group.run($0) }
  }

  @Test("there are transcripts") func exist() { #expect(Self.transcripts.names.count >= 5) }
}

private struct ToldGroup {
  private var now = Duration.zero
  private var replicas: [ModelReplica] = []
  private var underWay: [(sender: Int, envelope: Envelope)] = []
  /// Pairs of replicas, as `from * 16 + to`.
  private var cut: Set<Int> = []
  /// The work of replicas whose disks write nothing.
  private var held: [Int: [Ready]] = [:]
  private var reads: UInt64 = 0
  private var showsHeartbeats = false
  private var lines: [String] = []

  mutating func run(_ command: String) throws -> [String] {
    let words = command.split(separator: " ").map(String.init)
    let numbers = words.dropFirst().compactMap { Int($0) }
    showsHeartbeats = ["heartbeat", "read"].contains(words[0])
    let position = (numbers.first ?? 1) - 1
    switch words[0] {
    case "group":
      self = ToldGroup()
      replicas = (0..<numbers[0]).map { ModelReplica(NodeID(UInt64($0 + 1))) }
      for position in replicas.indices { start(position) }
    case "log":
      replicas[position] = ModelReplica(
        replicas[position].id, log: ModelLog(terms: Array(numbers.dropFirst())))
      start(position)
    case "logs": return replicas.map(Self.describe)
    case "timeout", "heartbeat": tick(position, at: replicas[position].core?.deadline ?? now)
    case "wait": pass(.milliseconds(numbers[0]))
    case "write":
      if replicas[position].core?.propose([Array((words.last ?? "").utf8)]) == nil {
        say(position, "refuses the write")
      }
    case "read":
      reads += 1
      if replicas[position].core?.read(ReadID(reads)) != true { say(position, "refuses the read") }
    case "transfer":
      let target = NodeID(UInt64(numbers[1]))
      if replicas[position].core?.transfer(to: target, now: now) != true {
        say(position, "refuses the transfer")
      }
    case "cut":
      let others = numbers.count > 1 ? [numbers[1] - 1] : Array(replicas.indices)
      for other in others { cut.formUnion([position * 16 + other, other * 16 + position]) }
    case "join": cut = []
    case "stop": replicas[position].core = nil
    case "start": start(position)
    case "hold": held[position] = []
    case "release":
      for ready in held.removeValue(forKey: position) ?? [] { save(ready, at: position) }
    default: throw Violation("unknown command: \(command)")
    }
    for position in replicas.indices { work(position) }
    deliver()
    defer { lines = [] }
    return lines
  }

  private mutating func start(_ position: Int) {
    let voters = replicas.map(\.id)
    replicas[position].start(
      members: MemberHistory(Members(voters: voters)), random: UInt64(position), now: now)
  }

  private mutating func tick(_ position: Int, at time: Duration) {
    now = max(now, time)
    replicas[position].core?.tick(now: now)
  }

  private mutating func pass(_ time: Duration) {
    let end = now + time
    while let next = replicas.indices.filter({ replicas[$0].core?.deadline != nil })
      .min(by: { (replicas[$0].core?.deadline ?? end) < (replicas[$1].core?.deadline ?? end) }),
      let deadline = replicas[next].core?.deadline, deadline <= end
    {
      tick(next, at: deadline)
      work(next)
      deliver()
    }
    now = end
  }

  private mutating func deliver() {
    while !underWay.isEmpty {
      let (sender, envelope) = underWay.removeFirst()
      let receiver = Int(envelope.to.rawValue) - 1
      replicas[receiver].receive(envelope.message, from: replicas[sender].id, now: now)
      work(receiver)
    }
  }

  private mutating func work(_ position: Int) {
    while let ready = replicas[position].takeReady() {
      tell(ready, position)
      send(replicas[position].immediateMessages(of: ready, now: now), from: position)
      if let last = ready.committed?.upperBound {
        replicas[position].applied = last
        replicas[position].core?.applied(through: last)
      }
      if held[position] != nil { held[position]?.append(ready) } else { save(ready, at: position) }
    }
  }

  private mutating func save(_ ready: Ready, at position: Int) {
    replicas[position].save(ready)
    send(ready.messagesAfterPersist, from: position)
  }

  private mutating func send(_ messages: [Envelope], from sender: Int) {
    for envelope in messages {
      let receiver = Int(envelope.to.rawValue) - 1
      let isLost = cut.contains(sender * 16 + receiver) || replicas[receiver].core == nil
      if let text = Self.text(envelope.message, withHeartbeats: showsHeartbeats) {
        lines.append("\(sender + 1) → \(receiver + 1): \(text)\(isLost ? " (lost)" : "")")
      }
      if !isLost { underWay.append((sender, envelope)) }
    }
  }

  // MARK: Words

  private mutating func say(_ position: Int, _ text: String) { lines.append("\(position + 1) \(text)") }

  private mutating func tell(_ ready: Ready, _ position: Int) {
    let term = replicas[position].status.term.rawValue
    switch ready.leadership {
    case .gained: say(position, "leads term \(term)")
    case .lost: say(position, "no longer leads")
    case nil: break
    }
    if let index = ready.truncateFrom { say(position, "removes its entries from \(index.rawValue) on") }
    if let committed = ready.committed {
      let (first, last) = (committed.lowerBound.rawValue, committed.upperBound.rawValue)
      say(position, "applies \(first == last ? "\(first)" : "\(first) to \(last)")")
    }
    for read in ready.reads {
      say(
        position,
        read.index.map { "may read once it has applied \($0.rawValue)" } ?? "cannot confirm the read")
    }
    if let transfer = ready.transfer { say(position, "ends the transfer: \(transfer)") }
  }

  private static func describe(_ replica: ModelReplica) -> String {
    guard replica.core != nil else { return "\(replica.id.rawValue) is down" }
    let terms = replica.log.entries.map { "\($0.term.rawValue)" }.joined(separator: " ")
    return "\(replica.id.rawValue): \(terms), committed to \(replica.status.commit.rawValue)"
  }

  private static func text(_ message: Message, withHeartbeats: Bool) -> String? {
    switch message {
    case .preVote(let request):
      "pre-vote for term \(request.term.rawValue)? log ends at \(request.lastEntry.text)"
    case .vote(let request):
      "vote for term \(request.term.rawValue)? log ends at \(request.lastEntry.text)"
        + (request.isTransfer ? ", the leader asked for it" : "")
    case .preVoteAnswer(let answer), .voteAnswer(let answer):
      answer.isGranted ? "yes" : "no, term is \(answer.term.rawValue)"
    case .heartbeat(let heartbeat):
      withHeartbeats ? "heartbeat \(heartbeat.round), commit \(heartbeat.commit.rawValue)" : nil
    case .heartbeatAnswer(let answer): withHeartbeats ? "heard \(answer.round)" : nil
    case .append(let append) where append.entries.isEmpty: "is \(append.previous.text) there?"
    case .append(let append):
      append.entries.map(\.id.text).joined(separator: " ")
        + " after \(append.previous.text), commit \(append.commit.rawValue)"
    case .appendAnswer(let answer):
      switch answer.result {
      case .accepted(let last): "has the log to \(last.rawValue)"
      case .refused(let previous, let candidate):
        "term is \(answer.term.rawValue), lacks \(previous.rawValue), may share the log to \(candidate.text)"
      }
    case .timeoutNow: "take over now"
    case .readIndex: "read index?"
    case .readIndexAnswer: "read index"
    }
  }
}
