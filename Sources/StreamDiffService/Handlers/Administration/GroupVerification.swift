import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport
import StreamDiffWire

/// Has all members of a group compare their whole states now.
struct GroupVerification {
  /// Refreshing the trees of large keyspaces takes a while.
  private static let patience = Duration.seconds(100)
  /// Time between two looks whether a member that is waited for still answers.
  private static let look = Duration.seconds(1)
  /// When the members are asked again, for the first time. Each wait is twice the one before: large states take longer.
  private static let firstRepetition = Duration.seconds(5)
  /// How long a silent member is waited for: one that has just started answers within that.
  private static let silence = Duration.seconds(3)

  let replica: Replica
  /// What the leader knows of each member, as `status` reports it.
  let members: @Sendable () -> [StatusResponse.MemberStatus]

  /// - Throws: `ReplicaError` where this replica does not lead.
  func run() async throws -> VerifyResponse {
    var mark = try await replica.propose(.mark).index
    let start = ContinuousClock.now
    var next = Self.firstRepetition
    // Who needed a copy meanwhile, or did not answer, says nothing about this mark any more.
    var excused: Set<NodeID> = []
    while start.duration(to: .now) < Self.patience {
      if start.duration(to: .now) >= next {
        // Who has taken a copy in a moment says nothing about earlier marks, and was never seen to need one.
        (mark, next) = (try await replica.propose(.mark).index, next * 2)
      }
      let expected = ["leader", "follower"] + (start.duration(to: .now) < Self.silence ? ["silent"] : [])
      excused.formUnion(members().filter { !expected.contains($0.state) }.map(\.nodeID))
      let (agreement, now) = (replica.agreement.withLock { $0 }, excused)
      if isComplete(agreement, since: mark, without: now) { break }
      let wanted = mark
      try await withDeadline(.now + Self.look) {
        try await replica.agreement.waitUnlessCancelled {
          $0.reports.count != agreement.reports.count || isComplete($0, since: wanted, without: now)
            ? true : nil
        }
      }
      try Task.checkCancellation()
    }
    return response(replica.agreement.withLock { $0 })
  }

  /// Whether each member has told its root at the last mark, except for `excused` ones.
  private func isComplete(_ agreement: RootAgreement, since mark: LogIndex, without excused: Set<NodeID>)
    -> Bool
  {
    guard agreement.mark.index >= mark else { return false }
    return members().allSatisfy { member in
      agreement.reports[member.nodeID]?.root.entry == agreement.mark || excused.contains(member.nodeID)
    }
  }

  private func response(_ agreement: RootAgreement) -> VerifyResponse {
    var response = VerifyResponse()
    response.entry = agreement.mark
    if case .agreed(let root, _) = agreement.tally() { response.root = root }
    response.members = members().map { member in
      let root = agreement.reports[member.nodeID].flatMap {
        $0.root.entry == agreement.mark ? $0.root.digest : nil
      }
      return VerifyResponse.MemberRoot(
        nodeID: member.nodeID, address: member.address, root: root, state: member.state)
    }
    return response
  }
}
