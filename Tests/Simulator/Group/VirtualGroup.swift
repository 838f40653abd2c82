package import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Replicas of one group on virtual time, with the log, the state and the code that serve, joined by a network that loses,
/// delays and repeats messages. A seed determines all of it.
///
/// After each step: one leader in a term, and equal states at equal indices. At each acknowledgement: a majority of disks has
/// synced that entry. At the end: what clients were told is linearizable, and a group in which most directories are whole
/// takes writes and agrees.
package struct VirtualGroup {
  enum Action {
    /// Comes from the process with that number.
    case arrival(Message, from: Int, process: UInt64, to: Int)
    /// What a process has found at a mark comes to another member.
    case root(RootReport, from: Int, process: UInt64, to: Int)
    case reconnection(Reconnection, of: Int, at: Int)
    /// The members tell each other what they have promised.
    case promises
    case call(client: Int)
    case patienceEnds(call: Int)
    /// A client finds two leaders.
    case temptation(new: Int, old: Int)
    case lateRead(key: Int, of: Int)
    case start(Int)
    case fault
    /// An operator asks for other members.
    case change
    /// A member gets a copy of the group's state.
    case copy(Int)
    /// A leader goes on choosing the state for a repair.
    case repairStep(RepairRequest)
    /// There is room on the disk again.
    case room(Int)
    /// The member gets its own files back.
    case restoration(Int)
    /// The others hear a member and a copy of it.
    case discovery
    /// The next step of an atomic push.
    case push(client: Int)
    /// An operator reverts, discards or tags.
    case changeVersions
    /// A client puts a key with a deadline.
    case createToken
    case refreshToken(Int)
    case lock(client: Int)
    case clockReports
    case clock(KeyDeadline, from: Int, to: Int)
    case packs(GroupPackWorkload.Action)
  }

  static let directory = "data"

  var simulation: Simulation<Action>
  var random: SeededRandom
  var members: [VirtualMember]
  /// The newest list of members that is known to be committed.
  var group: GroupMembers
  /// All lists that a leader may have, committed or not.
  var lists: [GroupMembers]
  /// Whether members come and go.
  let changesMembers: Bool
  var network = VirtualNetwork()
  var clients = GroupClients(count: 4)
  /// `nil` in a run without atomic pushes.
  var versions: VersionWorkload?
  /// `nil` in a run without deadlines.
  var expiry: ExpiryWorkload?
  /// `nil` in a run without packs.
  var packs: GroupPackWorkload?
  /// The last client makes calls only where there are two leaders.
  var tempter: Int { clients.count - 1 }
  /// The older of two leaders, until a client has asked it.
  var oldLeader: Int?
  /// A process on a copy of a member's files, which run too.
  var copy: (of: Int, process: VirtualProcess)?
  /// Whether nothing bad happens any more, and whether clients begin no further calls.
  var (isHealed, stopsClients) = (false, false)
  /// The only replica that has all committed entries, when the others have lost some.
  var witness: Int?
  /// Why that one has stopped.
  var witnessEnd: ReplicaError?

  private let configuration: ReplicaConfiguration
  private var processes: UInt64 = 0
  /// No process has this number yet, nor a higher one.
  var nextProcess: UInt64 { (processes + 1) << 3 }
  var leaders: [Term: NodeID] = [:]
  /// The last candidate of each term.
  var candidates: [Term: NodeID] = [:]
  /// Members that some leader's log has left behind.
  var behindLog: Set<NodeID> = []
  /// The roots on which members have agreed.
  private(set) var agreed: [EntryID: Digest] = [:]
  /// What the state is after each entry.
  private(set) var states: [LogIndex: UInt64] = [:]
  package private(set) var counts: [GroupEvent: Int] = [:]

  package var digest: RunDigest {
    var digest = simulation.digest
    for member in members { digest.fold(member.disk.digest) }
    return digest
  }
  package var acknowledged: Int { clients.acknowledged }
  package var reads: Int { clients.reads }
  package var unknown: Int { clients.unknown }
  package var time: Duration { simulation.now }

  /// - Parameters:
  ///   - replicas: the voters with which the group begins.
  ///   - spares: others that may become members.
  ///   - pushesVersions: whether further clients use a versioned keyspace.
  ///   - usesPacks: whether those push pieces, which the members store in packs. It implies `pushesVersions`.
  ///   - expiresKeys: whether further clients give keys deadlines.
  ///   - rules: by default, half of the seeds wait less for refreshes, so that more keys expire between faults.
  package init(
    replicas: Int, spares: Int = 0, pushesVersions: Bool = false, usesPacks: Bool = false,
    expiresKeys: Bool = false, rules: ExpiryRules? = nil, seed: Seed
  ) throws {
    let pushesVersions = pushesVersions || usesPacks
    var random = SeededRandom(seed: seed.number &* 16 &+ UInt64(replicas))
    simulation = Simulation(seed: random.next())
    let disks = (0..<replicas + spares).map { _ in VirtualDisk(seed: random.next()) }
    var configuration = ReplicaConfiguration(directory: Self.directory, on: disks[0])
    configuration.limits.segmentBytes = 12 << 10
    configuration.limits.queuedProposalBytes = 32 << 10
    configuration.limits.unflushedBytes = .random(in: 1...8000, using: &random)
    configuration.limits.batchEntries = .random(in: 1...6, using: &random)
    configuration.limits.replayBytes = .random(in: 0...2000, using: &random)
    configuration.limits.queuedApplyBytes = .random(in: 1...4000, using: &random)
    configuration.limits.recentBytes = .random(in: 1...4000, using: &random)
    if seed.number / 2 % 4 == 3 {
      configuration.limits.keptLogBytes = .random(in: 1...20_000, using: &random)
    }
    // Members that lag are compared with the log in some groups, and take the cheaper way.
    if seed.number % 3 == 0 {
      configuration.limits.cheapLogBytes = .random(in: 1000...20_000, using: &random)
    }
    configuration.rootInterval = .milliseconds(Int.random(in: 500...20_000, using: &random))
    configuration.scrubPeriod = .seconds(5)
    if pushesVersions {
      configuration.limits.versionStep = .init(records: UInt16(1 + random.below(4)), bytes: 1000)
    }
    if seed.number % 2 == 1 { configuration.expiry.refreshTime = .milliseconds(500) }
    configuration.expiry = rules ?? configuration.expiry
    self.configuration = configuration
    let id = GroupID(using: &random)
    members = disks.enumerated().map { (position, disk) in
      VirtualMember(id: NodeID(UInt64(position) + 1), directory: DirectoryID(using: &random), disk: disk)
    }
    group = GroupMembers(
      group: id,
      members: members.prefix(replicas).map { member in
        GroupMember(node: member.id, directory: member.directory, address: "node-\(member.id.rawValue):1")
      })
    (lists, changesMembers) = ([group], spares > 0)
    if expiresKeys {
      expiry = ExpiryWorkload(members: members.count, using: &random)
      for action in [.createToken, .clockReports] + (0..<LockClient.count).map(Action.lock) {
        simulation.add(action, after: .zero)
      }
    }
    if usesPacks {
      packs = GroupPackWorkload(victim: random.below(replicas))
      for action in GroupPackWorkload.Action.first { simulation.add(.packs(action), after: .seconds(1)) }
    }
    self.random = random
    for position in replicas..<members.count { try prepare(position) }
    for (position, member) in group.members.enumerated() {
      let disk = members[position].disk
      disk.watchLog()
      let directory = try DataDirectory(Self.directory, fileSystem: disk)
      _ = try directory.id(disk) { member.directory }
      try GroupFounding.write(group, to: directory, disk, segmentBytes: configuration.limits.segmentBytes)
      disk.run(on: members[position].clock)
    }
    for position in members.indices { try start(position) }
    for client in 0..<tempter { simulation.add(.call(client: client), after: .milliseconds(client)) }
    simulation.add(.promises, after: .seconds(1))
    if changesMembers { simulation.add(.change, after: .seconds(1)) }
    guard pushesVersions else { return }
    versions = VersionWorkload(kind: usesPacks ? .directory : .plain)
    for action in [Action.push(client: 0), .push(client: 1), .changeVersions] {
      simulation.add(action, after: .zero)
    }
  }

  mutating func count(_ event: GroupEvent, _ times: Int = 1) { counts[event, default: 0] += times }

  // MARK: Processes

  /// Starts the member with the files that are in its directory.
  mutating func start(_ position: Int) throws {
    guard members[position].process == nil, members[position].standing == .member else { return }
    do {
      switch members[position].files {
      case .own: try open(position)
      case .none: try greetWithoutFiles(position)
      case .older(let isRefused): try startOlderCopy(position, isRefused: isRefused)
      }
    } catch is StorageError where members[position].disk.isDead {
      crash(position, losesPower: random.oneIn(2))
    }
  }

  /// - Parameter copy: takes the place of the member's state.
  mutating func open(_ position: Int, adopting copy: StateRecord? = nil) throws {
    let member = members[position]
    do throws(StorageError) {
      let (process, links) = try process(on: member.disk, member.clock, of: position, adopting: copy)
      let hello = hello(of: position, process)
      (members[position].process, members[position].links) = (process, links)
      members[position].peers = VirtualPeers(hello, members: members.count)
      let number = process.replica.status.state.withLock(\.number)
      members[position].statePath = Self.directory + "/state" + (number == 0 ? "" : "-\(number)")
      members[position].state = member.disk.image(in: members[position].statePath)
    } catch {
      // It knows that it was removed.
      if error.code == .foreign, !isListed(position) { return leave(position) }
      guard member.disk.isDead || !member.disk.failed.isEmpty || error.code == .noSpace else {
        throw Broken("replica \(member.id.rawValue) cannot be opened: \(error)")
      }
      return crash(position, losesPower: false)
    }
    guard let status = members[position].process?.replica.status else { return }
    let (last, base) = (status.promise.term, status.state.withLock(\.base))
    guard last >= base.term else {
      throw Broken(
        "the log of replica \(member.id.rawValue) ends in term \(last.rawValue), its state in \(base.term.rawValue)"
      )
    }
  }

  private func hello(of position: Int, _ process: VirtualProcess) -> PeerHello {
    PeerHello(
      node: members[position].id, directory: members[position].directory, process: process.number,
      group: process.replica.status.members, peers: [], held: .none)
  }

  /// Opens a replica and lets it run.
  mutating func process(
    on disk: VirtualDisk, _ clock: VirtualClock, of position: Int, adopting copy: StateRecord? = nil
  ) throws(StorageError) -> (VirtualProcess, VirtualLinks) {
    processes += 1
    var configuration = configuration
    configuration.nodeID = members[position].id
    configuration.seed = random.next()
    configuration.fileSystem = disk
    configuration.openState = { (path, _) throws(StorageError) in try StateStore.open(on: disk.engine(path)) }
    if packs != nil {
      let views = OpenViews()
      members[position].views = views
      configuration.openState = { (path, _) throws(StorageError) in
        try views.open(path, on: disk)
      }
    }
    configuration.removeState = { path in disk.erase(path) }
    configuration.wallClock = expiry?.wallClock(of: position, on: clock)
    clock.restart(at: simulation.now)
    let (speed, number) = (members[position].speed, processes << 3 | UInt64(position))
    let links = VirtualLinks(of: disk, clock: clock, speed: speed)
    let process = try VirtualProcess(
      opening: configuration, on: clock, number: number, speed: speed, adopting: copy, links: links)
    simulation.start(process)
    return (process, links)
  }

  /// Ends a process, which starts again after a while.
  mutating func crash(_ position: Int, losesPower: Bool) {
    end(position, losesPower: losesPower)
    if !losesPower { closeSockets(of: position) }
    simulation.add(.start(position), after: .milliseconds(random.below(random.oneIn(4) ? 8000 : 800)))
  }

  mutating func end(_ position: Int, losesPower: Bool) {
    tally(position)
    countInterruptedVersions(of: position, losesPower: losesPower)
    countInterruptedExpiry(of: position)
    if losesPower, let controls = members[position].process?.replica.store.controls {
      if controls.hasZonesOrMirror { count(.powerCutWithControl) }
      for (_, record) in controls.migrations {
        count(record.freeze == nil ? .powerCutInMigration : .powerCutInFreeze)
      }
    }
    packs?.readers.removeAll { $0.position == position }
    members[position].process?.kill()
    (members[position].process, members[position].links, members[position].peers) = (nil, nil, nil)
    if losesPower { members[position].disk.losePower() } else { members[position].disk.kill() }
    // Without power, nothing is left that was never synced: an older copy must not hold more than its original.
    if losesPower, members[position].isWhole, random.oneIn(3) {
      members[position].backup = members[position].disk.copy()
    }
  }

  /// Counts what a process has done.
  mutating func tally(_ position: Int) {
    guard let counters = members[position].process?.replica.status.counters else { return }
    count(.truncation, Int(counters.truncations.value))
    count(.segmentDropped, members[position].disk.calls.count { $0 == .sync(.logSegmentDropped) })
  }

  // MARK: Events

  /// - Parameter until: ends the run when it returns true.
  mutating func run(for duration: Duration, until isDone: (Self) -> Bool) throws {
    let end = simulation.now + duration
    while !isDone(self), let turn = simulation.next(until: end) {
      switch turn {
      case .action(let action): try act(action)
      case .step(let process, let part, _):
        let position = Int(process.number & 7)
        guard members[position].process === process else { continue }
        if part == .log {
          send(from: position)
          followMembers(position)
        }
        if part == .roots { tellRoots(from: position) }
        try check(position, part)
      }
      try receiveAnswers()
    }
  }

  private mutating func act(_ action: Action) throws {
    switch action {
    case .arrival(let message, let from, let process, let to): try arrive(message, from, process, to)
    case .root(let root, let from, let process, let to): try arrive(root, from, process, to)
    case .reconnection(let result, let peer, let observer): arrive(result, of: peer, at: observer)
    case .promises: try tellPromises()
    case .call(let client): try call(by: client)
    case .patienceEnds(let call):
      guard let client = clients.giveUp(call, replicas: members.count) else { return }
      if client == tempter { oldLeader = nil } else { simulation.add(.call(client: client), after: .zero) }
    case .temptation(let new, let old): try tempt(new, old)
    case .lateRead(let key, let old): readLate(key, of: old)
    case .start(let position): try start(position)
    case .fault: try befall()
    case .change: changeMembers()
    case .copy(let position): try requestRepair(position)
    case .repairStep(let request): try continueRepair(request)
    case .room(let position): members[position].disk.setCapacity(.max)
    case .restoration(let position): try restore(position)
    case .discovery: try discoverCopy()
    case .push(let client): try push(by: client)
    case .changeVersions: try changeVersions()
    case .createToken: try createToken()
    case .refreshToken(let number): try refreshToken(number)
    case .lock(let client): try useLock(by: client)
    case .clockReports: reportClocks()
    case .clock(let time, let from, let to): arrive(time, from, to)
    case .packs(let action): try act(onPacks: action)
    }
  }

  // MARK: Promises

  private mutating func check(_ position: Int, _ part: ReplicaPart) throws {
    guard let replica = members[position].process?.replica else { return }
    if members[position].disk.isDead { return crash(position, losesPower: random.oneIn(2)) }
    let awaitsRepair = try checkDamage(of: position, replica.status)
    if let end = replica.status.failure ?? (awaitsRepair ? nil : replica.status.halt) {
      return try ended(position, end)
    }
    if let reason = replica.status.withdrawal, !needsCopy(position), !awaitsRepair {
      throw Broken("replica \(position + 1) answers nobody although it is whole: \(reason)")
    }
    switch part {
    case .log:
      let raft = replica.status.raft
      guard raft.role == .leader, leaders[raft.term] != raft.id else { return }
      if let other = leaders.updateValue(raft.id, forKey: raft.term) {
        throw Broken("replicas \(raft.id.rawValue) and \(other.rawValue) lead term \(raft.term.rawValue)")
      }
      count(.election)
      guard let old = members.indices.first(where: { $0 != position && members[$0].leads }) else { return }
      count(.leaders)
      if oldLeader == nil { simulation.add(.temptation(new: position, old: old), after: .zero) }
    case .roots:
      let verdict = replica.status.agreement.withLock { $0.verdict }
      guard let verdict, agreed[verdict.entry] != verdict.digest else { return }
      if agreed.updateValue(verdict.digest, forKey: verdict.entry) != nil {
        throw Broken("two roots are agreed on at entry \(verdict.entry.index.rawValue)")
      }
      count(.agreedRoot)
    case .apply:
      let index = replica.status.applied
      guard index != members[position].checked, witness == nil, !members[position].isAltered,
        let state = members[position].state?.content
      else { return }
      members[position].checked = index
      let other = states.updateValue(state, forKey: index)
      guard other == nil || other == state else {
        throw Broken("replica \(position + 1) has another state at entry \(index.rawValue)")
      }
      try checkVersions(of: position)
      try checkTokens(of: position)
    default: return
    }
  }

  /// A replica stops only because of its disk, or because others refuse its files.
  private mutating func ended(_ position: Int, _ reason: ReplicaError) throws {
    if position == witness {
      witnessEnd = reason
      return end(position, losesPower: false)
    }
    let disk = members[position].disk
    guard !members[position].isWhole || !disk.failed.isEmpty || reason.detail.contains("No space left") else {
      throw Broken("replica \(position + 1) has stopped although its disk is well: \(reason)")
    }
    crash(position, losesPower: random.oneIn(2))
  }
}
