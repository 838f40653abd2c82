import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
public import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Group`: the state of the replica, for operators.
public struct GroupService: Sendable {
  static let name = "streamdiff.v1.Group"

  let replica: Replica
  let pool: ReadPool
  let counters: ServiceCounters
  let sessions: SyncRegistry
  /// `nil` for a single server.
  let replication: ReplicationSessions?
  let snapshots: SnapshotKeeper
  /// `nil` for a single server.
  let followerReads: FollowerReadGate?
  let version: String
  let sources: StatusSources
  let lagClock: LagClock
  /// The address that the server listens on.
  let address: @Sendable () -> String

  public var router: RPCRouter {
    var router = RPCRouter([
      "/\(Self.name)/Status": .unary(status), "/\(Self.name)/TransferLeadership": .unary(transferLeadership),
      "/\(Self.name)/Verify": .unary(verify),
    ])
    router.merge(MaintenanceService(replica: replica, sessions: sessions).router)
    return router
  }

  @Sendable private func transferLeadership(_ call: UnaryCall) {
    do {
      let target = try TransferLeadershipRequest(decoding: call.request).target
      if replica.raft.leader == target { return call.respond(ByteBuffer()) }
      // Only the leader knows the members and their condition.
      if replica.members != nil, let refusal = replica.refusalToLead { throw refusal }
      guard let member = replica.members?[target] else {
        throw GRPCStatus(.invalidArgument, "node \(target.rawValue) is no member of this group")
      }
      guard member.votes else {
        throw GRPCStatus(.failedPrecondition, "node \(target.rawValue) does not vote: promote it first")
      }
      try checkCondition(of: target)
      if let weight = routes[target], weight.isDrained, let zone = weight.zone {
        throw GRPCStatus(
          .failedPrecondition, "node \(target.rawValue) is in the drained zone \(zone): undrain it first")
      }
      replica.transferLeadership(to: target) { refusal in
        guard let refusal else {
          return call.respond(TransferLeadershipResponse(times: replica.lastTransfer).encode())
        }
        let failure = RPCError(mapping: refusal)
        call.fail(failure.status, trailers: failure.trailers)
      }
    } catch {
      let failure = RPCError(mapping: error)
      call.fail(failure.status, trailers: failure.trailers)
    }
  }

  /// Refuses a member that cannot take over the leadership.
  private func checkCondition(of target: NodeID) throws {
    // Without an entry, this replica has just lost its leadership. The transfer reports that.
    guard let peer = replica.peers.first(where: { $0.id == target }) else { return }
    let condition = peer.condition(now: replica.now)
    guard condition != .follower else { return }
    // A new leader may not have heard a connected member yet.
    let isPending = peer.lastContact == nil && !replica.disconnectedMembers.contains(target)
    let reason = "node \(target.rawValue) cannot lead now: \(condition.rawValue)"
    if isPending { throw ReplicaError(.unavailable, reason) }
    throw GRPCStatus(.failedPrecondition, reason)
  }

  @Sendable private func verify(_ call: UnaryCall) {
    Task {
      do {
        _ = try VerifyRequest(decoding: call.request)
        let comparison = GroupVerification(replica: replica) {
          members(replica.raft, address: address())
        }
        call.respond(try await comparison.run().encode())
      } catch {
        let failure = RPCError(mapping: error)
        call.fail(failure.status, trailers: failure.trailers)
      }
    }
  }

  private var routes: RoutingTable {
    let alone = MemberWeight(zone: replica.configuration.zone, value: 1)
    return followerReads?.zones.table(of: replica)
      ?? RoutingTable([RoutingTable.Entry(node: replica.raft.id, votes: true, weight: alone)])
  }

  @Sendable private func status(_ call: UnaryCall) {
    do throws(WireError) {
      let request = try StatusRequest(decoding: call.request)
      guard request.isForReader, request.fromLeader, let followerReads else { return status(request, call) }
      followerReads.admit(nil) { isAdmitted in
        var request = request
        request.fromLeader = !isAdmitted
        status(request, call)
      }
    } catch {
      call.fail(GRPCStatus(error))
    }
  }

  private func status(_ request: StatusRequest, _ call: UnaryCall) {
    do {
      if request.fromLeader, replica.hasOtherVoters, let reason = replica.failure ?? replica.halt {
        throw ReplicaError(.unavailable, reason.detail)
      }
      // A failed replica still reports its identity, and that it failed.
      if replica.failure != nil { return respond(to: call, nil, roots: false) }
      if request.fromLeader, let refusal = replica.refusalToLead { throw refusal }
      // A member tells its own state, whoever leads.
      let isMember = replica.members != nil
      let whenReady = isMember ? { $0(nil) } : replica.whenCurrent
      whenReady { stale in
        guard request.skipRoots || stale != nil else {
          return replica.refreshedView(of: nil) { respond(to: call, try? $0.get(), roots: true) }
        }
        let isTaken = pool.submit {
          respond(to: call, try? replica.view(), roots: false, isBrief: request.isForReader)
        }
        if !isTaken {
          call.fail(GRPCStatus(.resourceExhausted, "too many reads wait: try again later"))
        }
      }
    } catch {
      let failure = RPCError(mapping: error)
      call.fail(failure.status, trailers: failure.trailers)
    }
  }

  private func respond(to call: UnaryCall, _ view: StateView?, roots: Bool, isBrief: Bool = false) {
    counters.status.add(1)
    var status = status(with: view.map { keyspaces($0, roots: roots) } ?? [])
    if let view { status.applied = view.index }
    if isBrief {
      status.sessions = []
      status.keyspaces.removeAll { !call.caller.rights.maySee($0.name) }
    } else {
      status =
        StatusSnapshot(status, sources.report(on: replica), of: replica, for: call.caller.rights).response
    }
    call.respond(status.encode())
  }

  /// The status without counters and tables. Does not block.
  func status(with keyspaces: [StatusResponse.KeyspaceStatus]) -> StatusResponse {
    let raft = replica.raft
    var response = StatusResponse()
    response.nodeID = raft.id
    let isLearner = replica.members?[raft.id]?.votes == false
    response.role =
      replica.failure != nil ? "failed" : isLearner ? GroupMember.Role.learner.name : "\(raft.role)"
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
    response.members = members(raft, address: address())
    response.sessions = sessions.statuses
    if raft.role == .leader, let replication { response.sessions += replication.statuses }
    let comparison = replica.agreement.withLock { $0 }.lastComparison
    response.comparedIndex = comparison.index
    for (index, member) in response.members.enumerated() {
      response.members[index].agreement = comparison.members[member.nodeID]?.rawValue ?? ""
    }
    return response
  }

  private func members(_ raft: RaftCore.Status, address: String) -> [StatusResponse.MemberStatus] {
    let (peers, now) = (raft.role == .leader ? replica.peers : [], replica.now)
    let group =
      replica.members?.members.map { (node: $0.node, address: $0.address, role: $0.role.name) } ?? [
        (node: raft.id, address: address, role: GroupMember.Role.voter.name)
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
        let condition = replica.withdrawal == nil ? "\(raft.role)" : PeerStatus.Condition.needsCopy.rawValue
        (member.match, member.state) = (raft.commit, condition)
      } else if let peer = peers.first(where: { $0.id == each.node }) {
        member.match = peer.match
        member.lag = raft.lastIndex > peer.match ? raft.lastIndex - peer.match : 0
        // Since the start if it never answered.
        member.contact = now - (peer.lastContact ?? .zero)
        member.state = peer.condition(now: now).rawValue
        member.lagTime = lagClock.lag(behind: peer.match, now: now)
        if member.contact > timeout { member.isUnreachable = true }
      }
      return member
    }
  }

  func keyspaces(_ view: StateView, roots: Bool) -> [StatusResponse.KeyspaceStatus] {
    view.keyspaces.map { keyspace in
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
