import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

// What clients do, and what becomes of it.

extension VirtualGroup {
  mutating func call(by client: Int) throws {
    guard !stopsClients else { return }
    guard let process = members[clients.target(of: client)].process else {
      // Nobody listens there.
      clients.turn(client, replicas: members.count)
      return simulation.add(.call(client: client), after: .milliseconds(20))
    }
    if random.oneIn(40) { openSessions(1, at: process) }
    if random.oneIn(15) { try fillOrDrop(at: process) }
    if random.oneIn(6) { try changeControls(at: process) }
    // Clients stay with the leader for their writes, so some reads go to any member.
    if random.oneIn(5), let other = members[random.below(members.count)].process {
      let key = clients.key(using: &random)
      return follow(clients.read(key, by: client, from: other, now: simulation.now), other)
    }
    follow(try clients.call(by: client, to: process, now: simulation.now, using: &random), process)
  }

  /// Nobody uses them: what counts is that all members know them, until they expire. A replica that does not lead refuses them.
  mutating func openSessions(_ count: Int, at process: VirtualProcess) {
    for _ in 0..<count {
      let opening = SessionOpening(SessionID(high: 1, low: random.next()))
      try? process.replica.submit(.openSession(opening), now: process.time(at: simulation.now)) { _ in }
    }
  }

  static let scratch = KeyspaceName("scratch")

  /// Writes to a second keyspace, or drops it. Clients never read it: the members' states must agree on it, also after repairs.
  private mutating func fillOrDrop(at process: VirtualProcess) throws {
    guard let name = Self.scratch else { return }
    let store = process.replica.store
    let command: Command
    if let keyspace = store.keyspace(named: name), random.oneIn(2) {
      command = store.featureLevel < .drop ? .featureLevel(.drop) : .dropKeyspace(name, id: keyspace.id)
    } else {
      let put = Operation(key: GroupClients.bytes(random.below(10)), change: .put(value: [1]))
      command = .operations(
        OperationBatch(keyspace: name, kind: .plain, operations: try EncodedOperations([put])))
    }
    try? process.replica.submit(command, now: process.time(at: simulation.now)) { _ in }
  }

  /// Drains zones, and mirrors or migrates a third keyspace. The members' states must agree on that too.
  private mutating func changeControls(at process: VirtualProcess) throws {
    guard let name = KeyspaceName("moving") else { return }
    let store = process.replica.store
    let command = try RandomControls(keyspace: name, sessions: RandomCommands.sessions).next(
      after: store.controls, level: store.featureLevel, using: &random)
    try? process.replica.submit(command, now: process.time(at: simulation.now)) { _ in }
  }

  private mutating func follow(_ call: Int, _ process: VirtualProcess) {
    simulation.schedule(process)
    simulation.add(.patienceEnds(call: call), after: .seconds(3))
  }

  /// Writes at the newer of two leaders. The older one does not know of it, and must not answer the read that follows.
  mutating func tempt(_ new: Int, _ old: Int) throws {
    guard !stopsClients, members[new].leads, members[old].leads, let process = members[new].process else {
      return
    }
    guard process.replica.groupTime(at: process.time(at: simulation.now)) != nil else {
      return simulation.add(.temptation(new: new, old: old), after: .milliseconds(2))
    }
    oldLeader = old
    let key = clients.key(using: &random)
    follow(try clients.write(key, by: tempter, to: process, now: simulation.now), process)
  }

  mutating func readLate(_ key: Int, of old: Int) {
    // A follower that still trusts the old leader must not answer either.
    let loyal = members.compactMap(\.process).filter { $0.replica.status.raft.leader == members[old].id }
    guard let process = loyal.randomElement(using: &random) ?? members[old].process else { return }
    follow(clients.read(key, by: tempter, from: process, now: simulation.now), process)
  }

  mutating func receiveAnswers() throws {
    for answer in clients.answers.take() {
      guard let outcome = clients.receive(answer, replicas: members.count) else { continue }
      if let entry = outcome.entry { try checkSyncs(of: entry.index, entry.payload) }
      if outcome.isFollowerRead { count(.followerRead) }
      if outcome.failure?.code == .readOnly { count(.noRoom) }
      guard outcome.client != tempter else {
        if outcome.entry != nil, let old = oldLeader {
          simulation.add(
            .lateRead(key: outcome.key, of: old), after: max(.zero, answer.instant - simulation.now))
        }
        oldLeader = nil
        continue
      }
      let succeeded = outcome.failure == nil
      if succeeded, !isHealed, random.oneIn(300) {
        count(.powerCutAfterAcknowledgement)
        for position in members.indices { crash(position, losesPower: true) }
      }
      let pause = succeeded ? random.below(random.oneIn(4) ? 40 : 1500) : 50 + random.below(50)
      simulation.add(
        .call(client: outcome.client),
        after: max(.zero, answer.instant - simulation.now) + .milliseconds(pause))
    }
  }

  /// The instants of the syncs say nothing: a part of a replica may take what another one hands over at the end of a step that
  /// has begun before and lasts longer.
  private func checkSyncs(of entry: LogIndex, _ payload: [UInt8]) throws {
    let holders = members.filter { $0.hasSynced(payload, at: entry) }.map(\.directory)
    // The leader may have had a newer list in its log than those that are committed.
    let isHeld = lists.contains { list in
      list.version >= group.version
        && Members(list).isMajority { id in list[id].map { holders.contains($0.directory) } == true }
    }
    guard isHeld else {
      throw Broken("entry \(entry.rawValue) is acknowledged, and only \(holders.count) disks have synced it")
    }
  }
}
