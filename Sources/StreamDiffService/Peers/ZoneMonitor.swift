import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// The records of repository backups, which travel with the members' weights.
protocol SharedBackups: Sendable {
  var all: [RepositoryBackup] { get }
  /// Takes another member's records, which are `age` old. Must not block.
  func merge(_ records: [RepositoryBackup], age: Duration)
}

/// Probes a member's links, exchanges weights with its peers, and starts the transfers that `LeaderPlacement` asks for.
final class ZoneMonitor: Sendable {
  private struct State {
    var thresholds = WeightThresholds()
    var estimator = WeightEstimator()
    var placement: LeaderPlacement
    var own = MemberWeight()
    /// The zones that peers have reported. They outlast a connection.
    var zones: [NodeID: ZoneName] = [:]
    var stores = StoreReach()
    var backups: (any SharedBackups)?
    var namesZones = false
    var servesReads = true
    var task: Task<Void, Never>?
  }

  /// Time between probes in a group with zones or with distant members. Other groups probe once a period.
  private static let probeInterval = Duration.milliseconds(100)
  private static let distantRoundTrip: Duration = .milliseconds(10)
  private static let fastProbeInterval = Duration.milliseconds(5)
  /// A member whose last report is older counts as unreachable.
  private static let reportLifetime = Duration.seconds(3)

  let network: PeerNetwork
  private let zone: ZoneName?
  private let peers: GroupPeers
  private let logger: Logger
  private let state: Mutex<State>

  init(zone: ZoneName?, peers: GroupPeers, network: PeerNetwork, logger: Logger) {
    self.zone = zone
    self.peers = peers
    self.network = network
    self.logger = logger
    state = Mutex(State(placement: LeaderPlacement(of: network.node), own: MemberWeight(zone: zone)))
  }

  /// Whether clients should read from this member, as of the last period.
  var servesReads: Bool { state.withLock { $0.servesReads } }

  func use(_ thresholds: WeightThresholds) { state.withLock { $0.thresholds = thresholds } }

  /// Sets what this member tells the others about the stores of migrations.
  func report(_ stores: StoreReach) { state.withLock { $0.stores = stores } }

  func share(_ backups: any SharedBackups) { state.withLock { $0.backups = backups } }

  var leaderMissesStore: Bool { reportedStores.values.contains { !$0.missed.isEmpty } }

  private var reportedStores: [NodeID: StoreReach] {
    network.controlLinks.reduce(into: [:]) { stores, link in
      guard let report = link.probes.withLock({ $0.report }),
        network.now - report.received < Self.reportLifetime
      else { return }
      stores[link.key.node] = report.content.stores
    }
  }

  func start() { state.withLock { $0.task = Task { await run() } } }

  func stop() async {
    let task = state.withLock { $0.task.take() }
    task?.cancel()
    await task?.value
  }

  /// The members' weights as this member knows them.
  func table(of replica: Replica) -> RoutingTable {
    let drained = DrainedZones(record: replica.store.controls[DrainedZones.key])?.zones ?? []
    return RoutingTable(
      (replica.members?.members ?? []).map { member in
        var weight = weight(of: member.node)
        weight.isDrained = weight.zone.map(drained.contains) ?? false
        return RoutingTable.Entry(node: member.node, votes: member.votes, weight: weight)
      })
  }

  private func weight(of member: NodeID) -> MemberWeight {
    guard member != network.node else { return state.withLock { $0.own } }
    guard let link = network.controlLink(to: member) else {
      return MemberWeight(zone: state.withLock { $0.zones[member] }, value: 0)
    }
    guard let report = link.probes.withLock({ $0.report }) else { return MemberWeight(zone: link.hello.zone) }
    let isFresh = network.now - report.received < Self.reportLifetime
    return isFresh ? report.content.weight : MemberWeight(zone: link.hello.zone, value: 0)
  }

  private func run() async {
    var periodEnd = network.now + LinkMeter.period
    var nextProbe = Duration.zero
    while !Task.isCancelled {
      let links = network.controlLinks
      if network.now >= periodEnd {
        let threshold = state.withLock { $0.thresholds.loss }
        for link in links { await link.endPeriod(lossThreshold: threshold, now: network.now) }
        if let replica = peers.replica { endPeriod(replica, links) }
        periodEnd = network.now + LinkMeter.period
      }
      let namesZones = state.withLock { $0.namesZones }
      let lossy = links.filter { namesZones && $0.probes.withLock { $0.meter.needsFastProbes } }
      let now = network.now
      for link in now >= nextProbe ? links : lossy { link.sendProbe(now: now) }
      if now >= nextProbe {
        var roundTrips: [NodeID: ClosedRange<Duration>] = [:]
        for link in links { roundTrips[link.key.node] = link.probes.withLock { $0.meter.roundTrips } }
        if let replica = peers.replica { await network.replication.measure(replica, roundTrips: roundTrips) }
        let isDistant = roundTrips.values.contains { $0.upperBound >= Self.distantRoundTrip }
        nextProbe = now + (namesZones || isDistant ? Self.probeInterval : LinkMeter.period)
      }
      try? await Task.sleep(for: lossy.isEmpty ? nextProbe - now : Self.fastProbeInterval)
    }
  }

  private func endPeriod(_ replica: Replica, _ links: [PeerLink]) {
    guard let group = replica.members else { return }
    let now = network.now
    let own = updateWeight(among: Members(group), links, now: now)
    let table = table(of: replica)
    let raft = replica.raft
    var able = Set(replica.peers.filter { $0.isVoter && $0.condition(now: now) == .follower }.map(\.id))
    // A member with a wrong clock would hand leadership back.
    if replica.hasHadDeadlines { able.subtract(replica.clockVerdict?.outvoted ?? []) }
    let ownStores = state.withLock { $0.stores }
    let stores = reportedStores.merging([raft.id: ownStores]) { $1 }
    let successor = state.withLock { state in
      state.namesZones = table.namesZones
      state.servesReads = own.isUnreachable || table.readers.contains { $0.node == raft.id }
      return state.placement.successor(
        leading: raft.role == .leader ? raft.term : nil, able: able, table: table,
        thresholds: state.thresholds, stores: stores, now: now)
    }
    // The report goes first, so that the next leader knows of the cooldown.
    let sinceTransfer = state.withLock { $0.placement.sinceTransfer(now: now) }
    let backups = mergeBackups(from: links, now: now)
    for link in links { link.send(own, sinceTransfer: sinceTransfer, stores: ownStores, backups: backups) }
    guard let successor else { return }
    let reason =
      if table[raft.id]?.isDrained == true {
        "this zone is drained"
      } else if ownStores.missed.isEmpty {
        "this member is degraded"
      } else {
        "this member cannot reach the store of a migration"
      }
    logger.notice("transferring leadership to member \(successor.rawValue): \(reason)")
    replica.transferLeadership(to: successor) { [self] failure in
      state.withLock { $0.placement.transferEnded(now: network.now) }
      if let failure { logger.warning("\(failure.detail)") }
    }
  }

  /// - Returns: this member's records afterwards.
  private func mergeBackups(from links: [PeerLink], now: Duration) -> [RepositoryBackup] {
    guard let backups = state.withLock({ $0.backups }) else { return [] }
    for link in links where link.isMember {
      guard let report = link.probes.withLock({ $0.report }) else { continue }
      backups.merge(report.content.backups, age: max(.zero, now - report.received))
    }
    return backups.all
  }

  private func updateWeight(among members: Members, _ links: [PeerLink], now: Duration) -> MemberWeight {
    let former = state.withLock { $0.own }
    let own = state.withLock { state in
      var measured: [NodeID: LinkQuality] = [:]
      for link in links {
        let peer = link.key.node
        let probes = link.probes.withLock { $0 }
        state.zones[peer] = link.hello.zone
        if let report = probes.report {
          state.placement.heard(report.content, from: peer, at: report.received)
        }
        if probes.meter.isSettled { measured[peer] = probes.quality }
      }
      var own = state.estimator.weight(
        of: network.node, among: members, links: measured, thresholds: state.thresholds, now: now)
      // A new connection may complete a quorum once it is measured.
      if own.isUnreachable, measured.count < links.count { own.value = nil }
      own.zone = zone
      state.own = own
      return own
    }
    if let quality = own.quality, (own.value == 0) != (former.value == 0 && former.quality != nil) {
      logger.notice(
        "this member is \(own.value == 0 ? "degraded" : "healthy again")",
        metadata: [
          "latency_ms": "\(Int(quality.latency.seconds * 1000))",
          "loss_percent": "\((quality.loss * 1000).rounded() / 10)",
        ])
    }
    return own
  }
}
