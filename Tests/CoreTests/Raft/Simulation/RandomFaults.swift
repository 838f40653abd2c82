import StreamDiffCore

/// A random life for a group: clients write and read, and everything fails that may fail.
extension SimulatedGroup {
  /// The replica that leads the latest term, which others may not know yet.
  var leader: Int? {
    replicas.indices.filter { replicas[$0].core?.status.role == .leader }
      .max { (replicas[$0].core?.status.term ?? .zero) < (replicas[$1].core?.status.term ?? .zero) }
  }

  private mutating func anyReplica() -> Int { Int.random(in: replicas.indices, using: &random) }

  mutating func runWithFaults(for seconds: Int) throws {
    faults = Faults(
      loss: [0, 5, 50].randomElement(using: &random) ?? 0,
      repetition: [0, 10].randomElement(using: &random) ?? 0,
      delay: [0, 5, 50].randomElement(using: &random) ?? 0,
      slowSync: [0, 50, 200].randomElement(using: &random) ?? 0,
      slowness: .milliseconds(Int.random(in: 5...1500, using: &random)))
    isPipelined = happens(4)
    let messageBytes = [1, 20, .max].randomElement(using: &random) ?? 1
    for position in replicas.indices {
      limitMessages(of: position, to: messageBytes)
      setClock(of: position, speed: Int.random(in: 900...1100, using: &random))
    }
    let end = Duration.seconds(seconds)
    if changesMembers, happens(4) { return try runWithRivalChanges(until: end) }
    switch Int.random(in: 0..<6, using: &random) {
    case 0, 1: try runWithShortReigns(until: end)
    case 2: try runWithLateAnswers(until: end)
    default: try runWithAllFaults(until: end)
    }
  }

  /// Leaders hand over again and again, and each hears that late, as it hears the answers to its last heartbeats. These must
  /// confirm no read that began after they were sent: the new leader has written since.
  private mutating func runWithLateAnswers(until end: Duration) throws {
    while now < end {
      faults.late = nil
      try run(until: now + .milliseconds(Int.random(in: 20...300, using: &random)))
      guard let old = leader else { continue }
      if changesMembers { try changeMembers(at: old) }
      faults.late = (old, .milliseconds(Int.random(in: 10...100, using: &random)))
      try transfer(from: old, to: anyReplica())
      for _ in 0..<20 {
        try run(until: now + .milliseconds(3))
        if let leader, leader != old { try write(at: leader) }
        try read(at: old)
      }
    }
    faults.late = nil
  }

  /// Each leader is cut off or killed a moment after its election, while its first entries are under way (Raft, Figure 8).
  private mutating func runWithShortReigns(until end: Duration) throws {
    var term = Term.zero
    while now < end {
      try run(until: now + .milliseconds(1))
      guard let leader, let latest = replicas[leader].core?.status.term, latest > term else { continue }
      term = latest
      if happens(2) { try write(at: leader) }
      if changesMembers { try changeMembersSoon(at: leader) }
      try run(until: now + .microseconds(Int.random(in: 0...20_000, using: &random)))
      for position in replicas.indices where replicas[position].core == nil { try start(position) }
      isolate(leader)
      if happens(3) { try crash(leader) }
    }
  }

  private mutating func runWithAllFaults(until end: Duration) throws {
    while now < end {
      try run(until: now + .milliseconds(50))
      // Mostly the leader, sometimes one that was deposed and does not know it.
      let client = happens(4) ? anyReplica() : leader ?? anyReplica()
      if happens(2) { try write(at: client) }
      if happens(2) { try read(at: happens(2) ? anyReplica() : client) }
      if happens(100) { try transfer(from: client, to: anyReplica()) }
      if happens(100) { resetConnections(of: client) }
      if happens(100) { for other in replicas.indices where happens(2) { reject(other, at: client) } }
      if happens(20) { try befall(happens(2) ? client : anyReplica()) }
      if changesMembers { try changeMembers(at: client) }
    }
  }

  private mutating func befall(_ victim: Int) throws {
    switch Int.random(in: 0..<10, using: &random) {
    case 0: try crash(victim)
    case 1: try kill(victim)
    case 2: for position in replicas.indices where happens(2) { try crash(position) }
    case 3: pause(victim, for: .milliseconds(Int.random(in: 1...3000, using: &random)))
    case 4: cutLink(from: victim, to: anyReplica())
    case 5:
      for other in replicas.indices where other != victim && !happens(3) {
        cutLink(from: victim, to: other)
        cutLink(from: other, to: victim)
      }
    case 6: dropLog(victim)
    case 7: setClock(of: victim, speed: Int.random(in: 900...1100, using: &random))
    default:
      let intensity = faults
      try heal()
      faults = intensity
    }
  }

  /// Ends all faults; then a write has to be applied within ten seconds, and soon by all replicas that the log still reaches.
  mutating func recover() throws {
    try heal()
    let healed = now
    var written: EntryID?
    while !(written.map(isCommitted) ?? false) {
      guard now < healed + .seconds(10) else {
        throw Violation("no write is applied ten seconds after healing: \(states)")
      }
      if let leader, let entry = try write(at: leader) { written = entry }
      try run(until: now + .milliseconds(200))
      if changesMembers { try admitAndCopy() }
    }
    // A replica may still be paused, and have a slow sync before it.
    try run(until: now + .seconds(5))
    guard !changesMembers else { return try settleMembers() }
    let lagging = leader.flatMap { replicas[$0].core?.peers.filter(\.needsCopy).map(\.id) } ?? []
    for replica in replicas where !lagging.contains(replica.id) {
      guard replica.applied.rawValue == promises.committed.count else {
        throw Violation("\(replica) does not catch up: \(states)")
      }
    }
    if !lagging.isEmpty { promises.count("copy needed") }
  }

  private func isCommitted(_ entry: EntryID) -> Bool {
    let index = Int(entry.index.rawValue) - 1
    return promises.committed.indices.contains(index) && promises.committed[index].id == entry
  }

  var states: String {
    replicas.map { replica in
      guard let status = replica.core?.status else { return "\(replica) is down" }
      return "\(replica): \(status.role) in term \(status.term.rawValue), log to \(replica.log.last.text), "
        + "commit \(status.commit.rawValue), voters \(replica.core?.members.allVoters.map(\.rawValue) ?? [])"
    }.joined(separator: "; ")
  }
}
