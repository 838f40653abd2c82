import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Group/ChangeMembers`: members come, vote and go.
struct MemberService: Sendable {
  private static let path = "/\(GroupService.name)/ChangeMembers"
  /// Time between two looks at what is waited for.
  private static let look = Duration.milliseconds(20)
  /// Who has everything that the log held so long ago keeps up.
  private static let lag = Duration.seconds(1)
  /// A member that lives answers a new leader within that.
  private static let patience = Duration.seconds(3)
  /// Time for the second half of a change of several voters. It goes on without this call, too.
  private static let jointPatience = Duration.seconds(20)

  /// `nil` without TLS.
  let keys: MemberKeyKeeper?
  let pool: ReadPool
  /// The replica as a member of its group, and its connections with the others. One that is still alone becomes a group first.
  let member: @Sendable (ChangeMembersRequest) async throws -> (Replica, PeerNetwork)

  var router: RPCRouter { RPCRouter([Self.path: .unary(change)]) }

  @Sendable private func change(_ call: UnaryCall) {
    call.respondLater {
      let request = try ChangeMembersRequest(decoding: call.request)
      let (replica, network) = try await member(request)
      return try await carryOut(request, replica, network)
    }
  }

  private func carryOut(_ request: ChangeMembersRequest, _ replica: Replica, _ network: PeerNetwork)
    async throws -> ChangeMembersResponse
  {
    try await replica.waitForLeader()
    guard let group = replica.members else {
      throw ReplicaError(.unavailable, "this server has no group yet")
    }
    switch request {
    case .add(let new):
      var members: [GroupMember] = []
      for address in new {
        members.append(try await find(address, group, replica.store.featureLevel, network))
      }
      // A change that is refused must not touch the bars.
      _ = try group.list(after: .add(members))
      try await refreshKeys(replica, network)
      try await keys?.admit(members, to: replica, dialer: network.dialer)
      try await commit(.add(members), replica)
    case .promote(let nodes):
      try await waitUntilWhole(nodes, replica)
      try await commit(.promote(nodes), replica)
    case .demote(let nodes): try await demote(nodes, replica)
    case .remove(let nodes):
      try await commit(.remove(nodes), replica)
      // The removal stands in any case, and whoever leads next bars the keys.
      try? await refreshKeys(replica, network)
      try? await keys?.barFormerMembers(of: replica)
      try? await refreshKeys(replica, network)
      let removed = group.members.filter { nodes.contains($0.node) }
      if let keys { return keys.outcome(ofRemoving: removed, from: replica) }
    }
    return ChangeMembersResponse()
  }

  private func refreshKeys(_ replica: Replica, _ network: PeerNetwork) async throws {
    if let keys { try await pool.run { keys.refresh(from: replica, network) } }
  }

  /// Demotes the silent voters first, so that each step keeps a quorum. A leader that is among them hands over at the end, and
  /// the client repeats its call at the successor.
  private func demote(_ nodes: [NodeID], _ replica: Replica) async throws {
    guard try replica.members?.list(after: .demote(nodes)) != nil else { return }
    let own = replica.raft.id
    let answering = Set(replica.peers.filter { $0.answers(now: replica.now) }.map(\.id))
    let others = nodes.filter { $0 != own }
    for node in others.filter({ !answering.contains($0) }) + others.filter(answering.contains) {
      try await commit(.demote([node]), replica)
    }
    guard nodes.contains(own), try await safeList(after: .demote([own]), replica) != nil else { return }
    await Membership.handOver(replica)
    try await replica.requireLeadership()
    throw MemberRefusal(.unavailable, "member \(own.rawValue) leads, and no other voter has taken over yet")
  }

  private func commit(_ change: MemberChange, _ replica: Replica) async throws {
    guard let next = try await safeList(after: change, replica) else { return }
    _ = try await replica.propose(.members(next))
    let isOver: Void? = try await wait(for: Self.jointPatience) {
      (replica.members?.version ?? 0) >= next.settled.version ? () : nil
    }
    if isOver == nil { throw MemberRefusal(.unavailable, "the members are still being changed") }
  }

  /// The next list, once a majority of its voters has answered. Others may change the members meanwhile.
  /// - Returns: `nil` if there is nothing to change.
  private func safeList(after change: MemberChange, _ replica: Replica) async throws -> GroupMembers? {
    let start = replica.now
    while let next = try replica.members?.list(after: change) {
      do throws(MemberRefusal) {
        try replica.outlook.check(next, since: start)
        return next
      } catch {
        guard replica.now - start < Self.patience else { throw error }
      }
      if let refusal = replica.refusalToLead, refusal.code == .notLeader { throw refusal }
      try await Task.sleep(for: Self.look)
    }
    return nil
  }

  /// Calls `body` again and again until it returns a value.
  /// - Returns: `nil` when the time is over.
  private func wait<Value>(for time: Duration, _ body: () throws -> Value?) async throws -> Value? {
    let end = ContinuousClock.now + time
    while true {
      if let value = try body() { return value }
      guard .now < end else { return nil }
      try await Task.sleep(for: Self.look)
    }
  }

  /// Asks a replica at an address who it is.
  private func find(_ new: PeerAddress, _ group: GroupMembers, _ level: FeatureLevel, _ network: PeerNetwork)
    async throws
    -> GroupMember
  {
    let hello: PeerHello
    do { hello = try await network.identify(new) } catch let refusal as PeerRefusal {
      throw MemberRefusal(.invalid, "\(new.address): \(refusal)")
    } catch let refusal as TLSError {
      throw GRPCStatus(.failedPrecondition, "member \(new.node.rawValue) cannot be added: \(refusal)")
    } catch {
      if let member = group[new.node] {
        throw MemberRefusal(
          .unavailable,
          "member \(new.node.rawValue) is at \(member.address), and nobody answers at \(new.address)")
      }
      throw MemberRefusal(
        .unavailable,
        "no server answers at \(new.address): start it with --join --node-id \(new.node.rawValue) (\(error))"
      )
    }
    guard hello.node == new.node else {
      throw MemberRefusal(
        .invalid, "\(new.address) is member \(hello.node.rawValue), not \(new.node.rawValue)")
    }
    if let other = hello.group, group[hello.directory] == nil {
      let fate =
        other.group == group.group ? "was removed from this group" : "belongs to group \(other.group)"
      throw MemberRefusal(
        .invalid,
        "\(new.address) (directory \(hello.directory)) \(fate): start it with an empty directory "
          + "and --join")
    }
    guard hello.group != nil || hello.peers.isEmpty else {
      throw MemberRefusal(
        .invalid, "\(new.address) forms another group: start it with --join, and without --peers")
    }
    if let refusal = ReleaseFloor.refusal(of: hello) ?? level.refusal(of: hello) {
      throw MemberRefusal(.unsafe, refusal.detail)
    }
    var member = GroupMember(node: new.node, directory: hello.directory, address: new.address)
    member.newestKind = hello.newestKind
    return member
  }

  /// Returns when members have what the group had a second ago.
  private func waitUntilWhole(_ nodes: [NodeID], _ replica: Replica) async throws {
    let last = replica.raft.lastIndex
    func missing() -> String? {
      for node in nodes where node != replica.raft.id {
        guard let peer = replica.peers.first(where: { $0.id == node }), peer.answers(now: replica.now) else {
          return "member \(node.rawValue) does not answer"
        }
        guard peer.isWhole(now: replica.now) else { return "member \(node.rawValue) still needs a copy" }
        guard peer.match >= last else {
          return "member \(node.rawValue) still lacks \(last - peer.match) log entries"
        }
      }
      return nil
    }
    let isWhole: Void? = try await wait(for: Self.lag) { missing() == nil ? () : nil }
    if isWhole == nil, let reason = missing() {
      throw MemberRefusal(.unavailable, "\(reason): it cannot vote yet")
    }
  }
}
