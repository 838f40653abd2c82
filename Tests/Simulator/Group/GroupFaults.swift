import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

extension VirtualGroup {
  /// Runs with faults, then without, and checks that the group is well again.
  package mutating func run(for duration: Duration) throws {
    simulation.add(.fault, after: .milliseconds(random.below(2000)))
    try run(for: duration, until: { _ in false })
    try recover()
    guard hasSource else { return }
    if packs == nil, random.oneIn(4) { try loseEntries() }
    for position in members.indices { tally(position) }
  }

  /// Does something bad, and plans the next.
  mutating func befall() throws {
    guard !isHealed else { return }
    simulation.add(.fault, after: .milliseconds(random.below(random.oneIn(3) ? 4000 : 900)))
    var victim = random.below(members.count)
    if random.oneIn(3), let leader = members.indices.first(where: { members[$0].leads }) { victim = leader }
    if random.oneIn(6) { breakConnections(of: victim) }
    let kind = random.below(23)
    // Who has lost its files and who was removed are not told apart here.
    if changesMembers, kind > 19 { return }
    // With damaged packs on one member, the group cannot spare the files of another.
    if packs != nil, kind > 19 { return failPackCall(of: victim) }
    switch kind {
    case 0, 1:
      count(.kill)
      crash(victim, losesPower: false)
    case 2, 3:
      count(.powerCut)
      crash(victim, losesPower: true)
    case 4:
      count(.powerCutOfAll)
      for position in members.indices { crash(position, losesPower: true) }
    case 5, 6:
      count(.death)
      members[victim].disk.die(after: random.below(60))
    case 7:
      count(.pause)
      members[victim].process?.pause(until: simulation.now + .milliseconds(random.below(5000)))
    case 8:
      count(.slowSync)
      members[victim].disk.delay(
        .sync(.logRecord), by: .milliseconds(random.below(random.oneIn(4) ? 12_000 : 1500)))
    case 9:
      network.loss = random.oneIn(2) ? 0 : 2 + random.below(30)
      network.repetition = random.oneIn(2) ? 0 : 2 + random.below(30)
      network.delay = random.oneIn(2) ? 0 : 2 + random.below(50)
    case 10:
      count(.partition)
      cutOff(victim, hears: false)
      // The log of a leader gets an end that no other has, as long perhaps as what the others keep of theirs.
      if let process = members[victim].process { openSessions(random.below(100), at: process) }
    case 11:
      count(.oneWayPartition)
      network.cut(from: victim, to: random.below(members.count))
    case 12:
      // A leader hears the last answers to its heartbeats when others have elected another one.
      count(.lateAnswers)
      cutOff(victim, hears: true)
      network.late = (victim, .milliseconds(500 + random.below(600)))
    case 13, 14, 15: network.join()
    case 16:
      guard let process = members[victim].process else { return }
      count(.transfer)
      process.replica.transferLeadership(to: members[random.below(members.count)].id) { _ in }
      simulation.schedule(process)
    case 17:
      // From its next start on.
      members[victim].speed = 1000 + random.below(100) - 50
    case 18: fillDisks(victim)
    case 19: failSync(of: victim)
    case 20: try alterState(of: victim)
    case 21:
      if random.oneIn(2) { loseFiles(of: victim) } else { startCopy(of: victim) }
    default: restoreBackup(of: victim)
    }
  }

  private mutating func cutOff(_ position: Int, hears: Bool) {
    for other in members.indices where other != position {
      network.cut(from: position, to: other)
      if !hears { network.cut(from: other, to: position) }
    }
  }

  /// Another program takes the room for a while: on one disk, or on all.
  private mutating func fillDisks(_ victim: Int) {
    for position in random.oneIn(4) ? Array(members.indices) : [victim] where members[position].isWhole {
      count(members[position].leads ? .fullDiskOfLeader : .fullDiskOfFollower)
      members[position].disk.fill(leaving: random.below(random.oneIn(3) ? 20_000 : 60_000))
      simulation.add(.room(position), after: .milliseconds(random.below(10_000)))
    }
  }

  private mutating func failSync(of position: Int) {
    guard members[position].isWhole else { return }
    let point =
      random.oneIn(3) ? SyncPoint.withoutPacks[random.below(SyncPoint.withoutPacks.count)] : .logRecord
    if point == .logRecord { count(members[position].leads ? .failedSyncOfLeader : .failedSyncOfFollower) }
    members[position].disk.fail(.sync(point))
  }

  // MARK: The end

  /// What the replicas have applied that have their files.
  private var applied: [LogIndex] {
    members.indices.filter { members[$0].isWhole && isListed($0) }
      .map { members[$0].process?.replica.status.applied ?? .zero }
  }
  /// What is known of each member, for whoever looks for the reason of a failure.
  var summary: String {
    members.map { member in
      let status = member.process?.replica.status
      let raft = status.map {
        "\($0.raft.role), term \($0.raft.term.rawValue), log \($0.raft.lastIndex.rawValue)"
      }
      let state = member.stateRecord.map {
        "state \($0.number) \($0.condition) since \($0.base.index.rawValue)"
      }
      let flags = [
        member.isAltered ? "altered" : nil, member.isWhole ? nil : "other files",
        group[member.directory] == nil ? "no member" : nil,
        member.standing == .member ? nil : "\(member.standing)",
      ].compactMap(\.self)
      return (["replica \(member.id.rawValue)", raft ?? "down", state ?? ""] + flags).joined(separator: ", ")
    }.joined(separator: "; ")
  }

  private var agrees: Bool { Set(applied).count == 1 && !group.isJoint }

  /// Ends all faults. The group has to take a write within ten seconds, and its members have to agree soon after.
  private mutating func recover() throws {
    (isHealed, network) = (true, VirtualNetwork())
    try putPackBack()
    for position in members.indices {
      members[position].disk.heal()
      try start(position)
    }
    try admitMembers()
    let before = acknowledged
    // A slow sync that has begun goes on.
    let calm = members.compactMap { $0.process?.busyUntil }.max() ?? .zero
    try run(for: max(.zero, calm - simulation.now) + .seconds(10)) { $0.acknowledged > before }
    // Where the logs no longer have what a majority lacks, copies come first.
    if needsCopies { try run(for: .seconds(20)) { $0.acknowledged > before } }
    // One has lost its files, one its state, and the log has left the last behind: only people can help.
    guard hasSource else { return }
    guard acknowledged > before else { throw Broken("a healed group takes no write in time: \(summary)") }
    try awaitScrubAndPush()
    // States that were altered are found at the next mark, or by the next scrub.
    try run(for: .seconds(60)) { !$0.needsCopies }
    if isDisputed { count(.dispute) }
    guard !needsCopies || isDisputed else {
      throw Broken("members of a healed group go on without the copies that they need: \(summary)")
    }
    stopsClients = true
    versions?.hasEnded = true
    expiry?.hasEnded = true
    if let faulty = expiry?.faulty { setClock(of: faulty, ahead: .zero) }
    // A leader whose clock was wrong until now waits for refreshes.
    try run(for: .seconds(expiry == nil ? 4 : 10)) { _ in false }
    // A member that has just joined may have a slow sync before it, and needs a copy then.
    try run(for: .seconds(30)) { $0.agrees || $0.isDisputed }
    guard agrees || isDisputed else {
      throw Broken("healed replicas have applied \(applied.map(\.rawValue)): \(summary)")
    }
    guard let leader = leader else { throw Broken("a healed group has no leader") }
    for key in clients.allKeys {
      _ = clients.read(key, by: 0, from: leader, now: simulation.now)
      simulation.schedule(leader)
    }
    let reads = reads
    try run(for: .seconds(2)) { [count = clients.allKeys.count] in $0.reads == reads + count }
    guard self.reads == reads + clients.allKeys.count else {
      throw Broken("a healed group answers no reads: \(summary)")
    }
    try clients.check()
    try checkSettledVersions(on: leader)
    try checkSettledTokens(on: leader)
    try checkSettledPacks()
  }

  private var leader: VirtualProcess? {
    members.compactMap(\.process).first { $0.replica.groupTime(at: .zero) != nil }
  }

  /// Older copies of all directories but one are put in place while nobody runs who could know it. Entries that were committed are
  /// lost then. The replica that has them must say so and stop: it must not go on beside a group with other entries.
  private mutating func loseEntries() throws {
    // Until all starts that are planned have passed.
    try run(for: .seconds(8)) { _ in false }
    guard stopsClients, !changesMembers, !needsCopies, members.allSatisfy(\.isWhole) else { return }
    let (copies, elections) = (members.map { $0.disk.copy() }, leaders.count)
    try write(5)
    try run(for: .seconds(10)) { $0.agrees }
    // Otherwise the lost votes could make two leaders of one term.
    guard leaders.count == elections else { return }
    for position in members.indices { end(position, losesPower: false) }
    let witness = random.below(members.count)
    (self.witness, leaders) = (witness, [:])
    for position in members.indices where position != witness {
      members[position].disk = copies[position]
      copies[position].run(on: members[position].clock)
      try start(position)
    }
    try write(3)
    try start(witness)
    let number = members[witness].stateRecord?.number ?? 0
    try run(for: .seconds(10)) { $0.witnessEnd != nil }
    // Nothing contradicts it where the entries are gone that would: from the group's logs, or from its own.
    let segments = members[witness].disk.files(in: Self.directory + "/wal").filter { $0.contains("/log-") }
    let hasDropped = segments.min()?.hasSuffix("/log-0000000000000001") != true
    if witnessEnd == nil, let state = members[witness].stateRecord,
      state.needsCopy || state.number > number || hasDropped
    {
      return
    }
    guard witnessEnd?.detail.contains("was committed") == true else {
      throw Broken("replica \(witness + 1) goes on in a group that lacks committed entries: \(summary)")
    }
    count(.lostEntries)
  }

  private mutating func write(_ count: Int) throws {
    stopsClients = false
    for client in 0..<tempter { simulation.add(.call(client: client), after: .milliseconds(client)) }
    let before = acknowledged
    try run(for: .seconds(30)) { $0.acknowledged >= before + count }
    guard acknowledged >= before + count else { throw Broken("a group without faults takes no writes") }
    stopsClients = true
  }
}
