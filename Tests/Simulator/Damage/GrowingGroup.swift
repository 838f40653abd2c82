import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// A server that others may join, on a reliable network. It does what a server's supervisor does: it reopens halted replicas,
/// repairs withdrawn ones, and returns those to service that nobody can repair.
final class GrowingGroup {
  final class Member {
    let entry: GroupMember
    let disk: VirtualDisk
    let clock = VirtualClock()
    fileprivate(set) var process: VirtualProcess?
    fileprivate var links: VirtualLinks?
    fileprivate var repair: RepairProgress?

    fileprivate init(number: UInt64, using random: inout SeededRandom) {
      entry = GroupMember(
        node: NodeID(number), directory: DirectoryID(using: &random), address: "node-\(number):1")
      disk = VirtualDisk(seed: random.next())
    }

    var replica: SteppedReplica {
      guard let process else { preconditionFailure("every member runs") }
      return process.replica
    }

    var state: StateRecord { replica.status.state.withLock { $0 } }
    var statePath: String { DataDirectory.statePath(state.number, in: GrowingGroup.directory) }
    var serves: Bool { !state.needsCopy && (replica.status.withdrawal ?? replica.status.halt) == nil }
  }

  private enum Action {
    case message(Message, from: NodeID, to: NodeID)
    case root(RootReport, from: NodeID, to: NodeID)
    case supervise
  }

  private static let directory = "data"
  private static let segmentBytes = 24 << 10

  private(set) var members: [Member] = []
  var counts: [DamageEvent: Int] = [:]
  private var simulation: Simulation<Action>
  private var random: SeededRandom
  private var starts: UInt64 = 0

  /// - Parameter isFormed: if not, the server stays alone.
  init(isFormed: Bool, seed: UInt64) throws {
    var random = SeededRandom(seed: seed)
    let first = Member(number: 1, using: &random)
    if isFormed {
      let group = GroupMembers(group: GroupID(using: &random), members: [first.entry])
      let directory = try DataDirectory(Self.directory, fileSystem: first.disk)
      _ = try directory.id(first.disk) { first.entry.directory }
      try GroupFounding.write(group, to: directory, first.disk, segmentBytes: Self.segmentBytes)
    }
    (self.random, simulation, members) = (random, Simulation(seed: seed), [first])
    try restart(first)
    simulation.add(.supervise, after: .zero)
  }

  var leader: Member? { members.first { $0.replica.leads && $0.serves } }

  func count(_ event: DamageEvent) { counts[event, default: 0] += 1 }

  /// Kills a member's process, if it has one, and starts it again.
  func restart(
    _ member: Member, losingPower: Bool = false, adopting copy: StateRecord? = nil,
    returnsToService: Bool = false
  ) throws {
    member.process?.kill()
    (member.process, member.repair) = (nil, nil)
    if losingPower { member.disk.losePower() } else { member.disk.kill() }
    let disk = member.disk
    var configuration = ReplicaConfiguration(directory: Self.directory, on: disk)
    (configuration.nodeID, configuration.seed) = (member.entry.node, random.next())
    configuration.limits.segmentBytes = Self.segmentBytes
    configuration.limits.recentBytes = 4000
    configuration.limits.versionStep = .init(records: UInt16(1 + random.below(8)), bytes: 8000)
    (configuration.scrubPeriod, configuration.rootInterval) = (.seconds(10), .seconds(10))
    configuration.returnsToService = returnsToService
    configuration.openState = { (path, _) throws(StorageError) in
      try StateStore.open(
        on: PackedEngine(over: disk.engine(path), on: disk, packBytes: 8 << 10))
    }
    member.clock.restart(at: simulation.now)
    let links = VirtualLinks(of: disk, clock: member.clock, speed: 1000)
    starts += 1
    let process = try VirtualProcess(
      opening: configuration, on: member.clock, number: starts, adopting: copy, links: links)
    (member.process, member.links) = (process, links)
    simulation.start(process)
  }

  // MARK: Commands

  /// - Throws: `ReplicaError` if no member takes the command, or it gets no answer.
  @discardableResult
  func apply(_ command: Command) throws -> Applied {
    try run(for: .seconds(3)) { leader != nil }
    guard let process = leader?.process else { throw ReplicaError(.unavailable, "no member takes writes") }
    let places = random.oneIn(4) ? nil : command.placeableBatch.flatMap { process.replica.place($0) }
    let answer = AsyncCondition<Result<Applied, ReplicaError>?>(nil)
    try process.replica.submit(command, at: places, now: simulation.now) { result in
      answer.withLock { $0 = result }
    }
    try run(for: .seconds(5)) { answer.withLock { $0 != nil } }
    guard let result = answer.withLock({ $0 }) else { throw ReplicaError(.uncertain, "no answer") }
    return try result.get()
  }

  /// Adds a learner with an empty directory. It starts even if the change gets no answer, once the list is committed.
  func addMember() throws {
    guard let list = leader?.replica.status.members, list.members.count == members.count else { return }
    let member = Member(number: UInt64(members.count + 1), using: &random)
    guard let next = try? list.list(after: .add([member.entry])) else { return }
    do { try apply(.members(next)) } catch is ReplicaError {}
    try run(for: .seconds(1))
    guard members.contains(where: { $0.replica.status.members?[member.entry.directory] != nil }) else {
      return
    }
    do {
      let directory = try DataDirectory(Self.directory, fileSystem: member.disk)
      _ = try directory.id(member.disk) { member.entry.directory }
      try directory.join(next, member.disk)
    }
    try restart(member)
    members.append(member)
  }

  /// Promotes a learner that has caught up.
  func promote() throws {
    guard let status = leader?.replica.status, let list = status.members,
      let learner = status.peers.first(where: {
        !$0.isVoter && !$0.needsCopy && $0.match >= status.raft.commit
      }),
      let next = try? list.list(after: .promote([learner.id]))
    else { return }
    try apply(.members(next))
  }

  // MARK: Events

  func run(for duration: Duration, until isDone: () -> Bool = { false }) throws {
    let end = simulation.now + duration
    for process in members.compactMap(\.process) { simulation.schedule(process) }
    while !isDone(), let turn = simulation.next(until: end) {
      switch turn {
      case .step(let process, _, _):
        if let member = members.first(where: { $0.process === process }) { try send(from: member) }
      case .action(.message(let message, let sender, let receiver)):
        deliver(to: receiver) { replica in
          guard case .append(let append) = message else { return replica.receive(message, from: sender) }
          replica.receive(.append(replica.placingPieces(of: append)), from: sender)
        }
      case .action(.root(let report, let sender, let receiver)):
        deliver(to: receiver) { $0.receive(report, from: sender) }
      case .action(.supervise):
        simulation.add(.supervise, after: .milliseconds(500))
        for member in members { try supervise(member) }
      }
    }
  }

  private func send(from member: Member) throws {
    let (sender, status) = (member.entry.node, member.replica.status)
    if let failure = status.failure { throw Broken("node \(sender.rawValue) has failed: \(failure)") }
    if let reason = status.withdrawal, status.members?.members.filter(\.votes).map(\.node) == [sender] {
      throw Broken("the only voter has withdrawn: \(reason)")
    }
    for (envelope, _) in member.links?.take() ?? [] {
      simulation.add(.message(envelope.message, from: sender, to: envelope.to), after: .milliseconds(1))
    }
    for (report, receiver) in member.links?.takeRoots() ?? [] {
      simulation.add(.root(report, from: sender, to: receiver), after: .milliseconds(1))
    }
  }

  private func deliver(to node: NodeID, _ body: (SteppedReplica) -> Void) {
    guard let member = members.first(where: { $0.entry.node == node }), let process = member.process else {
      return
    }
    member.clock.restart(at: simulation.now)
    body(process.replica)
    simulation.schedule(process)
  }

  // MARK: Supervision

  private func supervise(_ member: Member) throws {
    let repair = member.replica.status.repair
    _ = try? member.replica.store.recheckDamage()
    if repair.cause == .diverged {
      throw Broken("damage has changed the root of node \(member.entry.node.rawValue)")
    }
    guard member.state.needsCopy else {
      guard repair.reopening != nil else { return }
      throw Broken("an apply of node \(member.entry.node.rawValue) waits for a piece")
    }
    if let copy = try copyState(to: member) {
      count(repair.cause == .unreadable ? .repair : .copyForNewMember)
      return try restart(member, adopting: copy)
    }
    var progress = member.repair ?? RepairProgress(isDamaged: true, now: simulation.now)
    progress.failed(.other, reason: "no source", others: repair.otherCopies, now: simulation.now)
    member.repair = progress
    guard progress.isFutile, repair.cause == .unreadable else { return }
    count(.returnToService)
    try restart(member, returnsToService: true)
  }

  /// - Returns: `nil` if the leader cannot supply its whole state.
  private func copyState(to member: Member) throws -> StateRecord? {
    guard
      let source = members.first(where: { $0.replica.status.raft.role == .leader && !$0.state.needsCopy }),
      let image = source.disk.image(in: source.statePath)?.current()
    else { return nil }
    let engine = try PackedEngine(
      over: MemoryEngine(source.statePath, opening: image), on: source.disk, isWritable: false)
    let refresh = try StateStore.open(on: engine).beginRefresh()
    if let error = refresh.run().values.first { throw Broken("a tree depends on damage: \(error)") }
    let (disk, number) = (member.disk, member.state.number + 1)
    let path = DataDirectory.statePath(number, in: Self.directory)
    disk.plantState(EngineImage(), in: path)
    let copy = StateCopy(
      on: try PackedEngine(over: disk.engine(path), on: disk, packBytes: 8 << 10))
    do {
      let base = try VirtualGroup.bring(refresh.view, to: copy, isTrusted: true)
      return StateRecord(number: number, base: base, isUnjudged: true)
    } catch let failure as SourceFailure {
      deliver(to: source.entry.node) { $0.status.noteDamage(failure.cause) }
      return nil
    }
  }
}
