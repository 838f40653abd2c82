import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

/// Describes an open replica, its group and its keyspaces, for `Group.Status` and the HTTP endpoints.
struct StatusBuilder: Sendable {
  let replica: Replica
  /// `nil` for a single server.
  let zones: ZoneMonitor?
  /// `nil` for a single server.
  let replication: ReplicationSessions?
  let snapshots: SnapshotKeeper
  let lagClock: LagClock
  let version: String
  /// The address that the server listens on.
  let address: @Sendable () -> String
  /// The open sessions of clients.
  let sessions: @Sendable () -> [StatusResponse.SessionStatus]

  var routes: RoutingTable {
    let alone = MemberWeight(zone: replica.configuration.zone, value: 1)
    return zones?.table(of: replica)
      ?? RoutingTable([RoutingTable.Entry(node: replica.raft.id, votes: true, weight: alone)])
  }

  /// The status without counters and tables. Does not block.
  func status(with keyspaces: [StatusResponse.KeyspaceStatus], listsSessions: Bool = true) -> StatusResponse {
    let raft = replica.raft
    var response = StatusResponse()
    response.nodeID = raft.id
    let isLearner = replica.members?[raft.id]?.votes == false
    response.role =
      replica.health.hasFailed ? "failed" : isLearner ? GroupMember.Role.learner.name : "\(raft.role)"
    response.leader = raft.leader
    response.term = raft.term
    response.commit = raft.commit
    response.applied = replica.applied
    response.version = version
    response.group = replica.members.map { "\($0.group)" } ?? ""
    response.lastTransfer = replica.lastTransfer
    response.snapshots = snapshots.status
    response.readOnly = (replica.withdrawal ?? replica.readOnly)?.detail ?? ""
    response.alarm = replica.alarm ?? (replica.isStalled ? "the disk of the log does not respond" : "")
    response.keyspaces = keyspaces
    response.members = members(raft)
    if listsSessions { response.sessions = sessions() }
    if listsSessions, raft.role == .leader, let replication {
      response.sessions += replication.statuses(of: replica.peers)
    }
    let comparison = replica.agreement.withLock { $0 }.lastComparison
    response.comparedIndex = comparison.index
    for (index, member) in response.members.enumerated() {
      response.members[index].agreement = comparison.members[member.nodeID]?.rawValue ?? ""
    }
    return response
  }

  func members(_ raft: RaftCore.Status) -> [StatusResponse.MemberStatus] {
    let (peers, now) = (raft.role == .leader ? replica.peers : [], replica.now)
    let group =
      replica.members?.members.map { (node: $0.node, address: $0.address, role: $0.role.name) } ?? [
        (node: raft.id, address: address(), role: GroupMember.Role.voter.name)
      ]
    let routes = routes
    let disconnected = replica.disconnectedMembers
    let timeout = replica.configuration.timers.election * 2
    return group.map { each in
      var member = StatusResponse.MemberStatus()
      (member.nodeID, member.address, member.role) = (each.node, each.address, each.role)
      member.weight = routes[each.node] ?? MemberWeight()
      member.isUnreachable = disconnected.contains(each.node)
      if each.node == raft.id {
        let condition = replica.health.isWithdrawn ? PeerStatus.Condition.needsCopy.rawValue : "\(raft.role)"
        (member.match, member.state) = (raft.commit, condition)
      } else if let peer = peers.first(where: { $0.id == each.node }) {
        member.state = peer.condition(now: now).rawValue
        if now - (peer.lastContact ?? .zero) > timeout { member.isUnreachable = true }
        addProgress(of: peer, to: &member, lastIndex: raft.lastIndex, now: now)
      }
      return member
    }
  }

  /// A new leader starts without answers, so it falls back on what it heard before its election. If it has never heard the
  /// member, contact and lag stay zero, which means unknown for a silent member.
  private func addProgress(
    of peer: PeerStatus, to member: inout StatusResponse.MemberStatus, lastIndex: LogIndex, now: Duration
  ) {
    let sighting = peer.match == .zero ? zones?.network.lastSighting(of: peer.id) : nil
    guard let contact = peer.lastContact ?? sighting?.time else { return }
    member.contact = max(now - contact, .milliseconds(1))
    member.match = sighting?.match(below: lastIndex) ?? peer.match
    member.lag = lastIndex > member.match ? lastIndex - member.match : 0
    member.lagTime = lagClock.lag(behind: member.match, now: now)
  }

  /// Adds the files of each directory that can be counted within `limit`.
  /// - Parameter keyspaces: those of `view`, with their roots.
  func countFiles(
    in keyspaces: [StatusResponse.KeyspaceStatus], of view: StateView, on pool: ReadPool,
    within limit: Duration
  ) async -> [StatusResponse.KeyspaceStatus] {
    let deadline = ContinuousClock.now + limit
    let counter = replica.fileCounter
    var statuses = keyspaces
    // The small ones first, so that a large one does not use up their time.
    for index in statuses.indices.sorted(by: { statuses[$0].entries < statuses[$1].entries }) {
      let status = statuses[index]
      guard status.kind == .directory, let root = status.root, let name = KeyspaceName(status.name) else {
        continue
      }
      statuses[index].files = await counter.files(
        in: name, withRoot: root, of: view, on: pool, until: deadline)
    }
    return statuses
  }

  func keyspaces(_ view: StateView, roots: Bool) -> [StatusResponse.KeyspaceStatus] {
    let times = replica.changeTimes.times
    return view.keyspaces.map { keyspace in
      var status = StatusResponse.KeyspaceStatus()
      var position: KeyspacePosition?
      do {
        if let refusal = replica.refusal(of: keyspace.name) { throw refusal }
        position = try view.position(of: keyspace)
      } catch {
        status.damage = "\(error)"
      }
      status.name = keyspace.name.description
      status.kind = keyspace.kind
      status.root = roots ? position?.root : nil
      status.entries = position?.entries ?? 0
      status.bytes = position?.bytes ?? 0
      status.index = view.index
      status.changed = times[keyspace.name] ?? 0
      status.hasUnfinishedPush = view.pushState(of: keyspace.name).isUnfinished
      return status
    }
  }
}

extension GroupMember.Role {
  /// The role's name in `Group.Status`. Voters that leave when the change under way ends are voters until then.
  fileprivate var name: String {
    switch self {
    case .learner: "learner"
    case .voter, .stayingVoter: "voter"
    case .nextVoter: "joining"
    }
  }
}
