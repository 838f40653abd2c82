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
  let dropStuck: Replica.StuckDrop
  /// The address that the server listens on.
  let address: @Sendable () -> String

  public var router: RPCRouter {
    var router = RPCRouter([
      "/\(Self.name)/Status": .unary(status), "/\(Self.name)/TransferLeadership": .unary(transferLeadership),
      "/\(Self.name)/Verify": .unary(verify),
    ])
    router.merge(MaintenanceService(replica: replica, sessions: sessions, dropStuck: dropStuck).router)
    router.merge(HealService(replica: replica, pool: pool).router)
    return router
  }

  @Sendable private func transferLeadership(_ call: UnaryCall) {
    do {
      let target = try TransferLeadershipRequest(decoding: call.request).target
      if replica.raft.leader == target { return call.respond(ByteBuffer()) }
      // Only the leader knows the members and their condition.
      if replica.members != nil, let refusal = replica.refusalToLead { throw refusal }
      guard let member = replica.members?[target] else {
        throw GRPCStatus(.invalidArgument, "this group has no member \(target.rawValue)")
      }
      guard member.votes else {
        throw GRPCStatus(.failedPrecondition, "member \(target.rawValue) does not vote: promote it first")
      }
      try checkCondition(of: target)
      if let weight = builder.routes[target], weight.isDrained, let zone = weight.zone {
        throw GRPCStatus(
          .failedPrecondition, "member \(target.rawValue) is in the drained zone \(zone): undrain it first")
      }
      replica.transferLeadership(to: target) { refusal in
        guard let refusal else {
          return call.respond(TransferLeadershipResponse(times: replica.lastTransfer).encode())
        }
        call.fail(mapping: refusal)
      }
    } catch {
      call.fail(mapping: error)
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
    let reason = "member \(target.rawValue) cannot lead now: \(condition.rawValue)"
    if isPending { throw ReplicaError(.unavailable, reason) }
    throw GRPCStatus(.failedPrecondition, reason)
  }

  @Sendable private func verify(_ call: UnaryCall) {
    call.respondLater {
      _ = try VerifyRequest(decoding: call.request)
      let comparison = GroupVerification(replica: replica) { builder.members(replica.raft) }
      return try await comparison.run()
    }
  }

  var builder: StatusBuilder {
    StatusBuilder(
      replica: replica, zones: followerReads?.zones, replication: replication, snapshots: snapshots,
      lagClock: lagClock, version: version, address: address, sessions: { [sessions] in sessions.statuses })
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
      let health = replica.health
      if request.fromLeader, replica.hasOtherVoters, !health.isWithdrawn, let reason = health.problem {
        throw ReplicaError(.unavailable, reason.detail)
      }
      // A failed replica still reports its identity, and that it failed.
      if health.hasFailed { return respond(to: call, nil, roots: false) }
      if request.fromLeader, let refusal = replica.refusalToLead { throw refusal }
      // A member tells its own state, whoever leads.
      let isMember = replica.members != nil
      let whenReady = isMember ? { $0(nil) } : replica.whenCurrent
      whenReady { stale in
        guard request.skipRoots || stale != nil else {
          return replica.refreshedView(of: nil) { refreshed in
            guard request.countsFiles, let view = try? refreshed.get() else {
              return respond(to: call, try? refreshed.get(), roots: true)
            }
            let keyspaces = builder.keyspaces(view, roots: true)
            Task {
              let counted = await builder.countFiles(
                in: keyspaces, of: view, on: pool, within: FileCounter.timeLimit)
              respond(to: call, view, counted, isBrief: false)
            }
          }
        }
        let isTaken = pool.submit {
          respond(to: call, try? replica.view(), roots: false, isBrief: request.isForReader)
        }
        if !isTaken {
          call.fail(GRPCStatus(.resourceExhausted, "too many reads wait: try again later"))
        }
      }
    } catch {
      call.fail(mapping: error)
    }
  }

  private func respond(to call: UnaryCall, _ view: StateView?, roots: Bool, isBrief: Bool = false) {
    respond(to: call, view, view.map { builder.keyspaces($0, roots: roots) } ?? [], isBrief: isBrief)
  }

  private func respond(
    to call: UnaryCall, _ view: StateView?, _ keyspaces: [StatusResponse.KeyspaceStatus], isBrief: Bool
  ) {
    counters.status.add(1)
    var status = builder.status(with: keyspaces, listsSessions: !isBrief)
    if let view { status.applied = view.index }
    if isBrief {
      status.restrict(to: call.caller.rights)
    } else {
      if let view { replica.space.measureIfDue(replica, view) }
      let versions = view.map(VersionStatus.init) ?? VersionStatus()
      let expiry = view.map(ExpiryStatus.init) ?? ExpiryStatus()
      status =
        StatusSnapshot(
          status, sources.report(on: replica), versions: versions, expiry: expiry, of: replica,
          for: call.caller.rights
        ).response
    }
    call.respond(status.encode())
  }
}
