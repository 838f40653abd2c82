import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// A group with three voters in the east and two members in the west, and its clients. The replicas, their fences and the
/// decisions of forcing and of the clients are the real ones.
final class SiteGroup {
  final class Host {
    let entry: GroupMember
    /// Where it listens. A copy in a drill claims another address.
    let address: String
    let disk: VirtualDisk
    let clock = VirtualClock()
    /// What its time of day is ahead of the others', in milliseconds.
    var skew: UInt64 = 0
    /// The addresses of a clone, from `--readdress`.
    fileprivate var override: AddressOverride?
    fileprivate(set) var process: VirtualProcess?
    fileprivate(set) var fence: MemberFence?
    fileprivate var links: VirtualLinks?
    fileprivate var frozenUntil = Duration.zero

    fileprivate init(_ entry: GroupMember, at address: String, on disk: VirtualDisk) {
      self.entry = entry
      self.address = address
      self.disk = disk
    }

    var isFenced: Bool { fence?.successor != nil }
    var leads: Bool { process?.replica.leads ?? false }
  }

  /// A client that saves what it has learned.
  struct Client {
    var memory = GroupSuccession()
    /// The group that has served it last.
    var followed: GroupSuccession.Record?
  }

  private struct Route: Hashable {
    let from: String
    let to: String
  }

  private enum Action {
    case message(Message, from: Host, to: Host)
    case answer(SuccessionAnswer?, at: String, asked: Duration, to: VirtualProcess)
    case tick
  }

  private static let directory = "data"
  private static let segmentBytes = 24 << 10
  private static let latency = Duration.milliseconds(40)
  private static let silenceTimeout = Duration.seconds(3)

  let first: GroupID
  private(set) var hosts: [Host] = []
  private(set) var clients = [Client](repeating: Client(), count: 3)
  /// How often each group would have taken a write of a client without saved state.
  var freshWrites: [GroupID: Int] = [:]
  /// How often a client's memory has kept it from a leader that was not fenced.
  private(set) var rememberedRefusals = 0
  var random: SeededRandom
  /// The keys that each group has acknowledged.
  private let acknowledged = AsyncCondition<[GroupID: [[UInt8]]]>([:])
  private var cuts: Set<Route> = []
  private var simulation: Simulation<Action>
  private var starts: UInt64 = 0
  private var writes = 0

  var east: [Host] { Array(hosts[0..<3]) }
  var west: [Host] { Array(hosts[3..<5]) }

  init(seed: UInt64) throws {
    var random = SeededRandom(seed: seed)
    var entries: [GroupMember] = (1...5).map { (number: UInt64) in
      GroupMember(node: NodeID(number), directory: DirectoryID(using: &random), address: "node-\(number):1")
    }
    if random.oneIn(2) { entries[3].role = .learner }
    let members = GroupMembers(group: GroupID(using: &random), members: entries)
    for entry in entries {
      let host = Host(entry, at: entry.address, on: VirtualDisk(seed: random.next()))
      host.skew = UInt64(random.below(3)) * 86_400_000
      let directory = try DataDirectory(Self.directory, fileSystem: host.disk)
      _ = try directory.id(host.disk) { entry.directory }
      try GroupFounding.write(members, to: directory, host.disk, segmentBytes: Self.segmentBytes)
      try directory.join(members, host.disk)
      hosts.append(host)
    }
    first = members.group
    self.random = random
    simulation = Simulation(seed: seed)
    for host in hosts { try start(host) }
    simulation.add(.tick, after: .zero)
  }

  // MARK: Faults and operators

  func stop(_ host: Host) {
    host.process?.kill()
    (host.process, host.links, host.fence) = (nil, nil, nil)
    host.frozenUntil = .zero
    host.disk.kill()
  }

  func start(_ host: Host, isForced: Bool = false) throws {
    stop(host)
    let members = try notedMembers(of: host)
    let configuration = configuration(of: host)
    let fence = MemberFence(
      of: host.entry.directory, in: members,
      saved: try DataDirectory.succession(in: Self.directory, host.disk),
      checkTime: configuration.timers.election, hasJustAsked: isForced)
    host.clock.restart(at: simulation.now)
    let links = VirtualLinks(of: host.disk, clock: host.clock, speed: 1000)
    links.isFenced = fence.successor != nil
    starts += 1
    let process = try VirtualProcess(opening: configuration, on: host.clock, number: starts, links: links)
    (host.process, host.links, host.fence) = (process, links, fence)
    simulation.start(process)
    ask(from: host)
  }

  func freeze(_ host: Host, for duration: Duration) {
    host.frozenUntil = simulation.now + duration
    host.process?.pause(until: host.frozenUntil)
  }

  /// Keeps some hosts from calling others.
  func cut(from callers: [Host], to callees: [Host]) {
    for caller in callers { cuts.formUnion(callees.map { Route(from: caller.address, to: $0.address) }) }
  }

  func isolate(_ some: [Host]) {
    let others = hosts.filter { host in !some.contains { $0 === host } }
    cut(from: some, to: others)
    cut(from: others, to: some)
  }

  func heal() { cuts = [] }

  /// Adds a stopped copy of a host, at an address that no member or client knows.
  func copy(_ original: Host) -> Host {
    let host = Host(original.entry, at: "drill:1", on: original.disk.copy())
    hosts.append(host)
    return host
  }

  /// Adds a stopped copy of a host, for which all members have other addresses.
  func clone(_ original: Host) -> Host {
    let addresses = hosts.map { PeerAddress(node: $0.entry.node, address: "clone-\($0.address)") }
    let host = Host(original.entry, at: "clone-\(original.address)", on: original.disk.copy())
    host.override = AddressOverride(group: first, addresses: addresses)
    hosts.append(host)
    return host
  }

  /// What `check` prints of a stopped host.
  func lastEntry(of host: Host) throws -> EntryID {
    let directory = try DataDirectory(Self.directory, fileSystem: host.disk)
    return try LostGroup.lastEntry(in: directory, host.disk, segmentBytes: Self.segmentBytes)
  }

  func isRefused(_ host: Host) -> Bool { host.fence?.isRefused(now: simulation.now) ?? false }

  /// Restarts a host with `--force-new-group`. After a refusal it stays down.
  /// - Parameters:
  ///   - named: `nil` for the host's own group.
  ///   - comparesLogs: `false` stands for an operator who stops the members with newer logs for that moment.
  /// - Throws: also `ForcePlan.Refusal`.
  @discardableResult
  func force(_ host: Host, naming named: GroupID? = nil, comparesLogs: Bool = false) throws -> GroupID {
    stop(host)
    let members = try notedMembers(of: host)
    var known = try DataDirectory.succession(in: Self.directory, host.disk)
    known.note(members)
    let answers = known.contacts(of: host.entry.directory, in: members).compactMap {
      answer(at: $0, to: host, of: members.group)
    }
    let time = host.skew + UInt64(simulation.now / .milliseconds(1))
    let last = comparesLogs ? try lastEntry(of: host) : EntryID(.maximum, term: Term(.max))
    let plan = try ForcePlan(
      naming: named ?? members.group, by: host.entry.directory, in: members, last: last, saved: known,
      answers: answers,
      isInPlace: true, time: time)
    let group = GroupID(using: &random)
    let next = try LostGroup.leave(
      members.group, DataDirectory(Self.directory, fileSystem: host.disk), configuration(of: host),
      address: host.override == nil ? nil : host.address, plan: plan,
      drawing: { group })
    guard plan != nil, next != nil else { throw Broken("\(host.address) was not forced") }
    try start(host, isForced: true)
    return group
  }

  /// - Parameter site: the hosts that carry it out; by default all.
  func remove(_ host: Host, in site: [Host]? = nil) throws {
    let hosts = site ?? hosts
    let isListed = { (other: Host) in other.process?.replica.status.members?[host.entry.directory] != nil }
    try run(until: "the removal of \(host.address)") {
      guard let process = hosts.first(where: \.leads)?.process else { return false }
      if let next = try? process.replica.status.members?.list(after: .remove([host.entry.node])) {
        try? process.replica.submit(.members(next), now: simulation.now) { _ in }
      }
      return !hosts.contains(where: isListed)
    }
  }

  private func notedMembers(of host: Host) throws -> GroupMembers {
    let directory = try DataDirectory(Self.directory, fileSystem: host.disk)
    guard let members = try directory.notedMembers(host.disk) else { throw Broken("a host has no members") }
    return host.override?.applied(to: members) ?? members
  }

  private func configuration(of host: Host) -> ReplicaConfiguration {
    var configuration = ReplicaConfiguration(directory: Self.directory, on: host.disk)
    configuration.seed = random.next()
    configuration.limits.segmentBytes = Self.segmentBytes
    return configuration
  }

  // MARK: Events

  /// - Throws: `Broken` unless the condition holds within a minute.
  func run(until name: String, _ isDone: () -> Bool) throws {
    for _ in 0..<600 {
      if isDone() { return }
      try run(for: .milliseconds(100))
    }
    throw Broken("waited in vain for \(name)")
  }

  func run(for duration: Duration) throws {
    let end = simulation.now + duration
    for process in hosts.compactMap(\.process) { simulation.schedule(process) }
    while let turn = simulation.next(until: end) {
      switch turn {
      case .step(let process, _, _):
        if let host = hosts.first(where: { $0.process === process }) { try send(from: host) }
      case .action(.message(let message, let sender, let receiver)):
        guard areConnected(sender, receiver) else { continue }
        work(on: receiver) { $0.receive(message, from: sender.entry.node) }
      case .action(.answer(let answer, let address, let asked, let process)):
        guard let host = hosts.first(where: { $0.process === process }) else { continue }
        if isRunning(host) {
          try hear(answer, at: address, asked: asked, on: host)
        } else {
          simulation.add(
            .answer(answer, at: address, asked: asked, to: process), after: MemberFence.tickInterval)
        }
      case .action(.tick):
        simulation.add(.tick, after: MemberFence.tickInterval)
        for client in clients.indices { try write(as: client) }
        for host in hosts where isRunning(host) { ask(from: host) }
      }
    }
  }

  private func isRunning(_ host: Host) -> Bool { host.process != nil && host.frozenUntil <= simulation.now }

  private func reaches(_ caller: Host, _ callee: Host) -> Bool {
    isRunning(callee) && !cuts.contains(Route(from: caller.address, to: callee.address))
  }

  private func areConnected(_ one: Host, _ other: Host) -> Bool {
    guard reaches(one, other), reaches(other, one), !one.isFenced, !other.isFenced else { return false }
    return one.fence?.group == other.fence?.group
  }

  private func connections(of host: Host) -> [NodeID] {
    hosts.filter { $0 !== host && areConnected(host, $0) }.map(\.entry.node)
  }

  private func work(on host: Host, _ body: (SteppedReplica) -> Void) {
    guard let process = host.process else { return }
    host.clock.restart(at: simulation.now)
    body(process.replica)
    simulation.schedule(process)
  }

  private func send(from host: Host) throws {
    if let failure = host.process?.replica.status.failure {
      throw Broken("\(host.address) has failed: \(failure)")
    }
    for (envelope, _) in host.links?.take() ?? [] {
      guard let receiver = hosts.first(where: { $0.entry.node == envelope.to }) else { continue }
      simulation.add(.message(envelope.message, from: host, to: receiver), after: Self.latency)
    }
    _ = host.links?.takeRoots()
  }

  // MARK: Fences

  private func ask(from host: Host) {
    guard let process = host.process, let group = host.fence?.group else { return }
    if let members = process.replica.status.members { host.fence?.follow(members) }
    let now = simulation.now
    let connected = connections(of: host)
    for address in host.fence?.tick(connected: connected, now: now) ?? [] {
      let answer = answer(at: address, to: host, of: group)
      let delay = answer == nil ? Self.silenceTimeout : Self.latency * 4
      simulation.add(.answer(answer, at: address, asked: now, to: process), after: delay)
    }
  }

  private func answer(at address: String, to caller: Host, of group: GroupID) -> SuccessionAnswer? {
    guard let callee = hosts.first(where: { $0.address == address }), reaches(caller, callee) else {
      return nil
    }
    let connected = connections(of: callee)
    var answer = callee.fence?.answer(
      to: group, as: callee.entry.node, connected: connected, now: simulation.now)
    if let raft = callee.process?.replica.status.raft {
      answer?.last = EntryID(raft.lastIndex, term: raft.lastTerm)
    }
    return answer
  }

  private func hear(_ answer: SuccessionAnswer?, at address: String, asked: Duration, on host: Host) throws {
    guard var fence = host.fence else { return }
    let before = fence.succession
    fence.hear(answer, at: address, asked: asked, now: simulation.now)
    host.fence = fence
    if fence.succession != before { try DataDirectory.save(fence.succession, in: Self.directory, host.disk) }
    host.links?.isFenced = host.isFenced
    work(on: host) { $0.wake() }
    if fence.isRemoved { stop(host) }
  }

  // MARK: Clients

  /// A client reaches every site, and tries the hosts in a random order.
  private func write(as client: Int) throws {
    for host in (east + west).shuffled(using: &random) where isRunning(host) {
      guard let fence = host.fence, !fence.holdsClients(now: simulation.now),
        let standing = GroupStanding(text: fence.standing.text)
      else { continue }
      clients[client].memory.learn(from: standing)
      guard !host.isFenced, host.leads else { continue }
      freshWrites[fence.group, default: 0] += 1
      guard clients[client].memory.admits(standing) else {
        rememberedRefusals += 1
        _ = host.fence?.successor(knownTo: clients[client].memory, now: simulation.now)
        continue
      }
      let memory = clients[client].memory
      if let before = clients[client].followed, let next = memory[fence.group], next.rank < before.rank,
        !memory.isVoid(before)
      {
        throw Broken("a client has gone back from group \(before.group) to \(next.group)")
      }
      clients[client].followed = memory[fence.group]
      return try put(on: host, in: fence.group)
    }
  }

  private func put(on host: Host, in group: GroupID) throws {
    writes += 1
    let key = Array("key \(writes)".utf8)
    let operations = try EncodedOperations([Operation(key: key, change: .put(value: [1]))])
    let command = Command.operations(OperationBatch(keyspace: .default, kind: .plain, operations: operations))
    work(on: host) { replica in
      try? replica.submit(command, now: simulation.now) { [acknowledged] result in
        if case .success = result { acknowledged.withLock { $0[group, default: []].append(key) } }
      }
    }
  }

  func acknowledgedKeys(in group: GroupID) -> [[UInt8]] { acknowledged.withLock { $0[group] ?? [] } }
}
