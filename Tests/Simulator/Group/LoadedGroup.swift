package import StreamDiffCore
package import StreamDiffReplica
package import StreamDiffStorage

/// Replicas with a server's queue limits on a reliable network, for long runs under load. Unlike `VirtualGroup` it keeps no
/// history, so its memory is that of the replicas and their disks.
package final class LoadedGroup {
  package typealias Action = () throws -> Void

  private static let directory = "data"
  private static let oneWayDelay = Duration.microseconds(250)

  private var simulation: Simulation<Action>
  private var random: SeededRandom
  private var members: [VirtualMember] = []
  private let sessions: SessionExpiryPolicy
  private var starts: UInt64 = 0
  /// Completions run inside a step, while the event queue is in use. Their results wait here.
  private var completed: [(instant: Duration, action: Action)] = []

  package var now: Duration { simulation.now }
  package var digest: RunDigest { simulation.digest }
  package var positions: Range<Int> { members.indices }
  package var leader: Int? { members.firstIndex { $0.leads } }
  /// The size of the largest log.
  package var logBytes: Int { Int(members.map { $0.disk.with { $0.root.bytes } }.max() ?? 0) }

  package init(replicas: Int, sessions: SessionExpiryPolicy, seed: Seed) throws {
    random = SeededRandom(seed: seed.number)
    simulation = Simulation(seed: seed.number)
    self.sessions = sessions
    for number in 1...UInt64(replicas) {
      let disk = VirtualDisk(seed: random.next())
      members.append(VirtualMember(id: NodeID(number), directory: DirectoryID(using: &random), disk: disk))
    }
    let group = GroupMembers(
      group: GroupID(using: &random),
      members: members.map {
        GroupMember(node: $0.id, directory: $0.directory, address: "node-\($0.id.rawValue):1")
      })
    for member in members {
      let directory = try DataDirectory(Self.directory, fileSystem: member.disk)
      _ = try directory.id(member.disk) { member.directory }
      try GroupFounding.write(
        group, to: directory, member.disk, segmentBytes: configuration(of: member).limits.segmentBytes)
      member.disk.run(on: member.clock)
    }
    for position in positions { try start(position) }
  }

  // MARK: Processes

  /// - Returns: `nil` while the member is down.
  package func replica(_ position: Int) -> SteppedReplica? { members[position].process?.replica }

  package func start(_ position: Int) throws {
    let member = members[position]
    starts += 1
    member.clock.restart(at: now)
    let links = VirtualLinks(of: member.disk, clock: member.clock, speed: member.speed)
    let process = try VirtualProcess(
      opening: configuration(of: member), on: member.clock,
      number: starts * UInt64(members.count) + UInt64(position), links: links)
    members[position].process = process
    members[position].links = links
    simulation.start(process)
  }

  /// Ends a member's process, and loses what its disk has not synced.
  package func crash(_ position: Int) {
    members[position].process.take()?.kill()
    members[position].disk.losePower()
  }

  private func configuration(of member: VirtualMember) -> ReplicaConfiguration {
    var configuration = ReplicaConfiguration(directory: Self.directory, on: member.disk)
    configuration.nodeID = member.id
    configuration.seed = random.next()
    configuration.sessions = sessions
    // Virtual disks are in memory, so the log stays short. A restarted member always catches up from it.
    configuration.limits.segmentBytes = 256 << 10
    configuration.limits.unflushedBytes = 512 << 10
    configuration.limits.cheapLogBytes = configuration.limits.keptLogBytes
    return configuration
  }

  // MARK: Calls. A member that crashes never completes them.

  package func propose(
    _ command: Command, at position: Int, _ done: @escaping (Result<Applied, ReplicaError>) throws -> Void
  ) {
    call(position, done) { replica, completion in
      do throws(ReplicaError) { try replica.submit(command, now: now, completion: completion) } catch {
        completion(.failure(error))
      }
    }
  }

  /// Takes a linearizable view, with an up-to-date tree of `keyspace`.
  package func view(
    of keyspace: KeyspaceName, at position: Int,
    _ done: @escaping (Result<StateView, ReplicaError>) throws -> Void
  ) {
    call(position, done) { replica, completion in
      replica.confirmRead { refusal in
        if let refusal {
          completion(.failure(refusal))
        } else {
          replica.refreshedView(of: keyspace, completion: completion)
        }
      }
    }
  }

  private func call<Value>(
    _ position: Int, _ done: @escaping (Value) throws -> Void,
    _ body: (SteppedReplica, @escaping @Sendable (Value) -> Void) -> Void
  ) {
    guard let process = members[position].process else { return }
    // The whole simulation runs on one thread.
    nonisolated(unsafe) let complete = { [unowned self, clock = process.clock] (value: Value) in
      completed.append((clock.now, { try done(value) }))
    }
    process.clock.restart(at: now)
    body(process.replica) { complete($0) }
    simulation.schedule(process)
  }

  // MARK: Time

  package func after(_ delay: Duration, _ action: @escaping Action) {
    simulation.add(action, after: max(.zero, delay))
  }

  package func run(for duration: Duration) throws {
    let end = now + duration
    while let turn = simulation.next(until: end) {
      switch turn {
      case .action(let action): try action()
      case .step(let process, let part, _):
        if part == .log || part == .roots { deliver(from: Int(process.number) % members.count) }
      }
      for (instant, action) in completed { after(instant - now, action) }
      completed.removeAll(keepingCapacity: true)
    }
    for position in positions {
      if let status = replica(position)?.status,
        let reason = status.failure ?? status.halt ?? status.withdrawal
      {
        throw Broken("replica \(position + 1) has stopped: \(reason)")
      }
    }
  }

  private func deliver(from position: Int) {
    guard let links = members[position].links else { return }
    let sender = members[position].id
    for (envelope, instant) in links.take() {
      send(to: envelope.to, at: instant) { $0.receive(envelope.message, from: sender) }
    }
    for (root, member) in links.takeRoots() { send(to: member, at: now) { $0.receive(root, from: sender) } }
  }

  private func send(to member: NodeID, at instant: Duration, _ receive: @escaping (SteppedReplica) -> Void) {
    after(instant - now + Self.oneWayDelay) { [unowned self] in
      guard let process = members[Int(member.rawValue) - 1].process else { return }
      process.clock.restart(at: now)
      receive(process.replica)
      simulation.schedule(process)
    }
  }
}
