import StreamDiffCore
import StreamDiffReplica

/// What the network between replicas does to messages.
struct VirtualNetwork {
  /// How often messages are lost, repeated or late: once in so many; 0 for never.
  var loss = 0
  var repetition = 0
  var delay = 0
  /// A replica that hears everything so much later.
  var late: (replica: Int, by: Duration)?
  /// Links that carry nothing: one bit for each sender and receiver.
  private var cut: UInt64 = 0

  mutating func cut(from sender: Int, to receiver: Int) { cut |= 1 << UInt64(sender << 3 | receiver) }
  func isCut(from sender: Int, to receiver: Int) -> Bool { cut >> UInt64(sender << 3 | receiver) & 1 == 1 }

  /// All links carry messages again.
  mutating func join() { (cut, late) = (0, nil) }
}

extension VirtualGroup {
  mutating func send(from position: Int) {
    guard let process = members[position].process?.number else { return }
    for (envelope, instant) in members[position].links?.take() ?? [] {
      deliver(envelope, from: position, process, at: instant)
    }
  }

  private mutating func deliver(
    _ envelope: Envelope, from sender: Int, _ process: UInt64, at instant: Duration
  ) {
    if case .vote(let request) = envelope.message { noteCandidate(members[sender].id, in: request.term) }
    if case .heartbeat(let heartbeat) = envelope.message, heartbeat.isLeftBehind,
      behindLog.insert(envelope.to).inserted
    {
      count(.behindLog)
    }
    let receiver = Int(envelope.to.rawValue) - 1
    guard !network.isCut(from: sender, to: receiver), !happens(network.loss) else { return }
    var instant = max(simulation.now, instant)
    if let late = network.late, late.replica == receiver { instant += late.by }
    for _ in 0..<(happens(network.repetition) ? 2 : 1) {
      let time = 50 + random.below(happens(network.delay) ? 1_000_000 : 1000)
      simulation.add(
        .arrival(envelope.message, from: sender, process: process, to: receiver),
        after: instant - simulation.now + .microseconds(time))
    }
  }

  private mutating func noteCandidate(_ candidate: NodeID, in term: Term) {
    if let other = candidates.updateValue(candidate, forKey: term), other != candidate { count(.candidates) }
  }

  /// Once in `count` times.
  mutating func happens(_ count: Int) -> Bool { count > 0 && random.oneIn(count) }

  mutating func arrive(_ message: Message, _ from: Int, _ process: UInt64, _ to: Int) throws {
    guard let receiver = members[to].process,
      try isAdmitted(process, of: from, by: to, asks: !message.isAnswer)
    else { return }
    if case .heartbeat(let heartbeat) = message, receiver.pauseEnd(after: simulation.now) == nil,
      let answer = members[to].links?.answer(to: heartbeat, from: members[from].id, at: simulation.now)
    {
      count(.repeatedHeartbeat)
      deliver(answer, from: to, receiver.number, at: simulation.now)
    }
    if case .appendAnswer(let answer) = message, case .accepted(let last) = answer.result {
      members[to].peers?.heard(Promise(term: answer.term, through: last), from: from)
    }
    receiver.replica.receive(placingPieces(of: message, on: receiver), from: members[from].id)
    simulation.schedule(receiver)
  }

  /// Roots are lost and late as messages are.
  mutating func tellRoots(from position: Int) {
    guard let process = members[position].process?.number else { return }
    for (root, member) in members[position].links?.takeRoots() ?? [] {
      let receiver = Int(member.rawValue) - 1
      guard !network.isCut(from: position, to: receiver), !happens(network.loss) else { continue }
      simulation.add(
        .root(root, from: position, process: process, to: receiver),
        after: .microseconds(50 + random.below(happens(network.delay) ? 1_000_000 : 1000)))
    }
  }

  mutating func arrive(_ root: RootReport, _ from: Int, _ process: UInt64, _ to: Int) throws {
    guard let receiver = members[to].process, try isAdmitted(process, of: from, by: to, asks: false) else {
      return
    }
    receiver.replica.receive(root, from: members[from].id)
    simulation.schedule(receiver)
  }

  // MARK: Greetings

  /// Whether a process counts at another member. It greets that one first; then it has to be taken for what it is.
  /// - Parameter asks: whether it only asks. One that is not in the list yet is answered, too.
  private mutating func isAdmitted(
    _ process: UInt64, of sender: Int, by receiver: Int, asks: Bool
  ) throws -> Bool {
    guard process >= members[sender].firstProcess else { return false }
    if members[receiver].peers?.knows(process, of: sender) == true { return true }
    guard members[sender].process?.number == process, let hello = members[sender].hello else { return false }
    do throws(PeerRefusal) {
      return try members[receiver].peers?.admit(hello, as: sender) ?? false || asks
    } catch {
      if error.code == .removed, !isListed(sender) {
        leave(sender)
        return false
      }
      throw Broken("replica \(receiver + 1) refuses one that has lost nothing: \(error)")
    }
  }

  mutating func tellPromises() throws {
    simulation.add(.promises, after: .seconds(1))
    try admitMembers()
    askForCopies()
    for (sender, member) in members.enumerated() {
      guard let process = member.process, process.pauseEnd(after: simulation.now) == nil else { continue }
      let promise = process.replica.status.promise
      for receiver in members.indices
      where receiver != sender && !network.isCut(from: sender, to: receiver)
        && members[receiver].peers?.knows(process.number, of: sender) == true
      {
        members[receiver].peers?.heard(promise, from: sender)
      }
    }
  }

  /// Other members whose processes hear this one and are heard by it.
  func reachable(from position: Int) -> [Int] {
    members.indices.filter { other in
      guard other != position, let process = members[other].process else { return false }
      return process.pauseEnd(after: simulation.now) == nil && !network.isCut(from: other, to: position)
        && !network.isCut(from: position, to: other)
    }
  }
}

extension Message {
  fileprivate var isAnswer: Bool {
    switch self {
    case .preVoteAnswer, .voteAnswer, .heartbeatAnswer, .appendAnswer, .readIndexAnswer: true
    case .preVote, .vote, .heartbeat, .append, .timeoutNow, .readIndex: false
    }
  }
}
