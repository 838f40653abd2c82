import Logging
import NIOCore
import NIOPosix
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport

/// What makes a replica a member of a group: its directory, what it knows of the others, and connections with them.
struct Membership: Sendable {
  let peers: GroupPeers
  let network: PeerNetwork
  let zones: ZoneMonitor
  private let configuration: ReplicaConfiguration
  private let logger: Logger
  /// The instant from which the replica and its connections count time.
  private let start: ContinuousClock.Instant
  private let addresses: MemberAddresses
  private let fenceMonitor: FenceMonitor
  /// Whether `--force-new-group` took effect at this start.
  private var isForced = false

  private init(
    _ hello: PeerHello, _ configuration: ReplicaConfiguration,
    start: ContinuousClock.Instant, dialer: Dialer, logger: Logger
  ) {
    var hello = hello
    hello.zone = configuration.zone
    peers = GroupPeers(hello, joins: configuration.joins, fence: GroupFence(start: start), logger: logger)
    network = PeerNetwork(node: hello.node, handlers: peers.handlers, start: start, dialer: dialer)
    addresses = MemberAddresses(peers: peers, network: network, configuration: configuration, logger: logger)
    zones = ZoneMonitor(zone: configuration.zone, peers: peers, network: network, logger: logger)
    fenceMonitor = FenceMonitor(
      of: hello.directory, peers: peers, network: network, configuration: configuration, logger: logger)
    self.configuration = configuration
    self.start = start
    self.logger = logger
  }

  var fence: GroupFence { peers.fence }

  /// The calls of other replicas that need no open replica here.
  var router: RPCRouter {
    var router = network.router
    router.merge(fenceMonitor.router)
    return router
  }

  /// Opens a directory as what it is. Blocks.
  /// - Parameter plan: what `ForceCheck` has decided.
  /// - Returns: no replica while a new group has to form, and no membership for a group of one.
  /// - Throws: `StorageError`, or `GroupStart.Refusal` if flags and directory do not agree.
  static func open(
    _ configuration: ReplicaConfiguration, plan: ForcePlan? = nil, dialer: Dialer, logger: Logger
  ) throws -> (Replica?, Membership?) {
    let (files, start) = (configuration.fileSystem, ContinuousClock.now)
    let directory = try DataDirectory(configuration.directory, fileSystem: files)
    if let reason = try directory.missingPromise(files) {
      throw StorageError(.foreign, path: directory.path, "must not serve: \(reason)")
    }
    var random = SystemRandomNumberGenerator()
    var isForced = false
    if let lost = plan?.former ?? configuration.lostGroup,
      let group = try LostGroup.leave(
        lost, directory, configuration, address: configuration.canonicalAddress, plan: plan,
        drawing: { GroupID(using: &random) })
    {
      isForced = true
      let effect =
        plan?.separation == nil
        ? "it stops the former group on contact: members that reach it are fenced"
        : "it and the former members refuse each other"
      logger.critical("this member has given up group \(lost) and is group \(group.group) alone; \(effect)")
      if let reason = plan?.separation {
        let advice = "Unless that is lost, let no address in the tokens lead to this host"
        logger.warning(
          "\(reason): the new group is a separate one, and does not stop the former group. \(advice)")
      }
    }
    var succession = try DataDirectory.succession(in: directory.path, files)
    if configuration.lostGroup != nil {
      do {
        let forcings = succession.records.compactMap(\.forcing)
        let index = try IndexSkip.run(in: directory, configuration) { last in
          forcings.last { $0.last.index + 1 == last }?.start ?? last.afterGap(using: &random)
        }
        if let index {
          logger.notice("the new group's log continues after index \(index.rawValue)")
        }
      } catch {
        // This replica may hold the only copy of the data, so it starts anyway.
        logger.warning(
          "the new group may reuse indexes of the lost one, so watchers that give no history must scan again: \(error)"
        )
      }
    }
    let process = random.next()
    if !configuration.peers.isEmpty || configuration.joins,
      try !directory.isGroups(files) || GroupFounding.isNew(directory, files)
    {
      let id = try directory.id(files) { DirectoryID(using: &random) }
      let role = try GroupStart(
        node: configuration.nodeID, peers: configuration.peers, joins: configuration.joins, directory: id,
        isNew: try GroupFounding.isNew(directory, files), members: nil)
      switch role {
      case .alone, .member: break
      case .form(let node), .join(let node):
        let founders = role == .join(node) ? [] : configuration.peers
        var hello = PeerHello(
          node: node, directory: id, process: process, group: nil, peers: founders, held: .none)
        hello.address = configuration.advertisedAddress ?? ""
        return (
          nil,
          Membership(hello, configuration, start: start, dialer: dialer, logger: logger)
        )
      }
    }
    let newAddresses = try MemberAddresses.load(from: directory, configuration)
    // A clone must not call the addresses of its original's family.
    if !isForced, !succession.records.isEmpty, let noted = try directory.notedMembers(files),
      newAddresses?.replaces(noted) == true
    {
      succession = succession.withoutAddresses
      try DataDirectory.save(succession, in: directory.path, files)
    }
    var membership: Membership?
    let replica = try Replica(opening: configuration, locked: directory, logger: logger, start: start) {
      (node, group) in
      guard let member = group[node] else { return nil }
      let hello = PeerHello(
        node: node, directory: member.directory, process: process, group: group, peers: configuration.peers,
        held: .none)
      membership = Membership(
        hello, configuration, start: start, dialer: dialer, logger: logger)
      membership?.isForced = isForced
      membership?.network.addressOverride = newAddresses
      membership?.fenceMonitor.begin(in: group, saved: succession, isForced: isForced)
      return membership?.network
    }
    membership?.peers.serve(replica)
    return (replica, membership)
  }

  /// Begins to connect with the others.
  func connect(listeningOn listener: ServerAddress) {
    if isForced { addresses.chooseForNewGroup(listeningOn: listener) }
    let current = peers.members.map { network.readdressed($0).addresses } ?? founders
    network.setPeers(current)
    peers.logWaiting()
    addresses.warnOfMismatches(with: current, port: listener.port)
    addresses.start()
    zones.start()
    fenceMonitor.start()
  }

  /// The replicas that a new directory calls. One that `--peers` does not list calls none: its hello would hold up the formation.
  private var founders: [PeerAddress] {
    configuration.peers.contains { $0.node == network.node } ? configuration.peers : []
  }

  /// How long a replica with `--peers` and `--join` listens for an existing group before it forms one. The members that were added
  /// later may have survived all those in `--peers`, and they call several times a second.
  private static let discoveryTime = Duration.seconds(2)

  /// Returns the group that lists this replica, or a new one whose members all answer.
  private func agreedMembers() async throws -> GroupMembers {
    while true {
      let group = try await peers.group()
      guard group.isNew else { return group.members }
      if configuration.joins { try await Task.sleep(for: Self.discoveryTime) }
      try await reach(group.members)
      if peers.proposes(group.members) { return group.members }
    }
  }

  /// Waits until the group has formed, writes its members down, and opens the replica.
  /// - Throws: also `PeerRefusal` if this replica can never belong to it.
  func form() async throws -> Replica {
    let members = try await agreedMembers()
    let (configuration, logger, start, network) = (configuration, logger, start, network)
    let replica = try await NIOThreadPool.singleton.runIfActive {
      let directory = try DataDirectory(configuration.directory, fileSystem: configuration.fileSystem)
      if members.version == 0 {
        try GroupFounding.write(members, to: directory, configuration.fileSystem)
      } else {
        try directory.join(members, configuration.fileSystem)
      }
      return try Replica(opening: configuration, locked: directory, logger: logger, start: start) { _, _ in
        network
      }
    }
    fenceMonitor.begin(in: members)
    peers.join(members)
    peers.serve(replica)
    if members.version > 0 { network.setPeers(members.addresses) }
    network.greetAgain()
    return replica
  }

  /// Opens a replica again, with a copy in the place of its state if there is one. The connections with the others stay.
  func reopen(_ replica: Replica, _ configuration: ReplicaConfiguration, adopting copy: StateRecord?)
    async throws
    -> Replica
  {
    peers.serve(nil)
    let (logger, start, network) = (logger, start, network)
    // An error here is the reason for which it has halted.
    try await NIOThreadPool.singleton.runIfActive { try? replica.stop() }
    let next = try await Self.whenReleased {
      try Replica(opening: configuration, adopting: copy, logger: logger, start: start) { _, _ in network }
    }
    peers.serve(next)
    return next
  }

  /// Makes a replica that was never in a group a member of one that consists of itself.
  static func open(
    _ replica: Replica, in group: GroupMembers, dialer: Dialer, logger: Logger
  ) async throws -> (Replica, Membership) {
    let configuration = replica.nextConfiguration
    try await NIOThreadPool.singleton.runIfActive { try replica.stop() }
    let opened = try await whenReleased {
      try DataDirectory(configuration.directory, fileSystem: configuration.fileSystem)
        .join(group, configuration.fileSystem)
      return try open(configuration, dialer: dialer, logger: logger)
    }
    guard case (let next?, let membership?) = opened else { preconditionFailure("a member without a group") }
    return (next, membership)
  }

  /// Opens a replica that was never in a group again.
  static func reopenAlone(_ replica: Replica, _ configuration: ReplicaConfiguration, logger: Logger)
    async throws
    -> Replica
  {
    // The error is the reason for which it has halted.
    try await NIOThreadPool.singleton.runIfActive { try? replica.stop() }
    return try await whenReleased { try Replica(opening: configuration, logger: logger) }
  }

  private static let releasePatience = Duration.seconds(10)

  /// Opens a directory as soon as whoever has read the state last releases it.
  private static func whenReleased<Opened: Sendable>(_ open: @escaping @Sendable () throws -> Opened)
    async throws
    -> Opened
  {
    let patience = ContinuousClock.now + releasePatience
    while true {
      do {
        return try await NIOThreadPool.singleton.runIfActive(open)
      } catch let error as StorageError where error.code == .locked && .now < patience {
        try await Task.sleep(for: .milliseconds(10))
      }
    }
  }

  /// Returns when each member answers at its address: the others and all clients will look for it there, for good.
  private func reach(_ members: GroupMembers) async throws {
    for member in members.members where member.node != network.node {
      let address = PeerAddress(node: member.node, address: member.address)
      while peers.proposes(members) {
        do {
          let found = try await network.identify(address)
          if configuration.joins, found.node == member.node { peers.identified(found) }
          if found.node == member.node, found.directory == member.directory { break }
          peers.note(
            "\(member.address) is member \(found.node.rawValue), not \(member.node.rawValue): correct --peers"
          )
        } catch {
          peers.note("member \(member.node.rawValue) does not answer at \(member.address): \(error)")
        }
        try await Task.sleep(for: .milliseconds(500))
      }
      peers.note(nil)
    }
  }

  /// Ends all connections.
  func leave() async {
    await fenceMonitor.stop()
    await zones.stop()
    await addresses.stop()
    await network.stop()
    peers.serve(nil)
  }

  /// Hands leadership to another member, if this one leads.
  static func handOver(_ replica: Replica) async {
    guard !replica.isStalled, let successor = replica.peers.successor(now: replica.now) else { return }
    await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
      replica.transferLeadership(to: successor) { _ in continuation.resume() }
    }
  }
}
