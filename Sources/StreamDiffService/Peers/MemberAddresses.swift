import Logging
import NIOPosix
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// Brings a group's stored addresses in line with `--readdress` and `--force-new-group`, and warns of flags that disagree
/// with them.
final class MemberAddresses: Sendable {
  private static let pollInterval = Duration.milliseconds(50)
  /// How long a leader has to commit the new addresses before a follower warns.
  private static let commitTimeout = Duration.seconds(10)

  private let peers: GroupPeers
  private let network: PeerNetwork
  private let configuration: ReplicaConfiguration
  private let logger: Logger
  private let task = Mutex<Task<Void, Never>?>(nil)

  init(peers: GroupPeers, network: PeerNetwork, configuration: ReplicaConfiguration, logger: Logger) {
    self.peers = peers
    self.network = network
    self.configuration = configuration
    self.logger = logger
  }

  /// The override that the flags ask for, or that an earlier start has left. Blocks.
  /// - Throws: `StorageError`, or `GroupStart.Refusal` for flags that do not fit the members.
  static func load(from directory: DataDirectory, _ configuration: ReplicaConfiguration) throws
    -> AddressOverride?
  {
    let files = configuration.fileSystem
    guard try directory.isGroups(files) else { return nil }
    guard configuration.readdresses else { return try directory.addressOverride(files) }
    // A group's directory has its id: none is drawn.
    let id = try directory.id(files) { DirectoryID(high: 0, low: 0) }
    guard let members = try directory.notedMembers(files) else {
      throw StorageError(
        .damaged, path: directory.path, "--readdress cannot read the file `members`: put it back")
    }
    let start = try GroupStart(
      node: configuration.nodeID, peers: [], directory: id, isNew: false, members: members)
    let previous = try? directory.addressOverride(files)
    let next = try AddressOverride(
      node: start.node, of: members, peers: configuration.peers, advertised: configuration.canonicalAddress,
      previous: previous)
    // Saved first, so that a restart without the flag does not call the old addresses either.
    if next != previous { try DataDirectory.save(next, in: directory.path, files) }
    return next
  }

  /// Chooses the address of a forced group's only member, if `--advertise` gave none. The stored address may be that of the
  /// replica from which the directory was copied.
  func chooseForNewGroup(listeningOn listener: ServerAddress) {
    guard advertised == nil, !configuration.readdresses, let members = peers.members,
      let stored = members[network.node]?.address
    else { return }
    let listed = configuration.peers.first { $0.node == network.node && $0.address != stored }
    guard let address = listed?.address ?? (listener.isWildcard ? nil : "\(listener)") else {
      return logger.warning(
        "the new group keeps the address \(stored); if that is not this member, restart it with --readdress --advertise HOST:PORT"
      )
    }
    network.addressOverride = AddressOverride(
      group: members.group, addresses: [PeerAddress(node: network.node, address: address)])
  }

  /// Logs the flags that disagree with the addresses in use.
  func warnOfMismatches(with addresses: [PeerAddress], port: Int) {
    let isFormed = peers.members != nil
    let remedy =
      isFormed
      ? "; if the group has moved, restart every member with --readdress, --peers and --advertise; to move one member, "
        + "use `streamdiff member add`" : ""
    let listed = addresses.first { $0.node == network.node }?.address ?? ""
    // A group that has still to form learns the address that this replica gives.
    let known = isFormed ? listed : advertised ?? listed
    if let advertised, advertised != ServerAddress(known)?.description {
      logger.warning("--advertise has no effect: the group knows this member as \(known)\(remedy)")
    } else if !known.isEmpty, ServerAddress(known)?.port != port {
      logger.warning("this member listens on port \(port), and its group sends others to \(known)\(remedy)")
    }
    guard !configuration.peers.isEmpty, Set(configuration.peers) != Set(addresses) else { return }
    let hasMoved = configuration.peers.contains { peer in
      addresses.contains { $0.node == peer.node && $0 != peer }
    }
    // With --join, one command line is meant to outlive the first member list.
    guard hasMoved || !configuration.joins else { return }
    logger.warning(
      "--peers has no effect: the group's members are \(Self.text(addresses))\(hasMoved ? remedy : "")")
  }

  /// Starts to commit an override that is still pending.
  func start() {
    guard let pending = network.addressOverride, pending.committedVersion == nil,
      pending.group == peers.members?.group
    else { return }
    task.withLock { $0 = Task { await commit(pending) } }
  }

  func stop() async {
    let running = task.withLock { $0.take() }
    running?.cancel()
    await running?.value
  }

  private func commit(_ pending: AddressOverride) async {
    var committed = pending
    do {
      committed.committedVersion = try await committedVersion(of: pending)
      network.addressOverride = committed
      try await NIOThreadPool.singleton.runIfActive { [committed, configuration] in
        try DataDirectory.save(committed, in: configuration.directory, configuration.fileSystem)
      }
      logger.notice("the group has stored the addresses \(Self.text(pending.addresses))")
    } catch is CancellationError {
      // The next start continues.
    } catch {
      logger.error("cannot record that the group has its new addresses: \(error)")
    }
  }

  /// Waits until the committed members have the new addresses, and proposes them whenever this replica leads.
  private func committedVersion(of pending: AddressOverride) async throws -> UInt64 {
    var timeWithLeader = Duration.zero
    var logEnd = LogIndex.maximum
    while true {
      try await Task.sleep(for: Self.pollInterval)
      guard let replica = peers.replica, replica.raft.leader != .none else { continue }
      // Entries from before this start may still change the members.
      logEnd = min(logEnd, replica.raft.lastIndex)
      guard replica.applied >= logEnd, let stored = peers.members else { continue }
      guard pending.replaces(stored) else { return stored.version }
      if replica.refusalToLead == nil, let next = pending.proposal(after: stored) {
        // Raft accepts one list for each version, so a repeated proposal is harmless.
        try? replica.submit(.members(next)) { _ in }
      }
      timeWithLeader += Self.pollInterval
      if timeWithLeader == Self.commitTimeout {
        logger.warning(
          "the group still stores the addresses \(Self.text(stored.addresses)): start every member with --readdress and the same --peers"
        )
      }
    }
  }

  private var advertised: String? { configuration.canonicalAddress }

  private static func text(_ addresses: [PeerAddress]) -> String {
    addresses.map { "\($0.node.rawValue)=\($0.address)" }.joined(separator: ",")
  }
}

extension ReplicaConfiguration {
  /// `advertisedAddress` as `--peers` spells it, with its port.
  var canonicalAddress: String? { advertisedAddress.map { ServerAddress($0)?.description ?? $0 } }
}
