import StreamDiffCore

/// Starts leadership transfers for the node, and reports their results.
struct LeadershipHandover {
  private static let retryPause = Duration.seconds(1)

  /// The requested transfer that is in progress.
  private var request: Node.TransferRequest?
  /// When an unfit leader may try again.
  private var nextAttempt = Duration.zero

  mutating func begin(
    _ request: Node.TransferRequest, _ raft: inout RaftCore, _ status: ReplicaStatus, _ now: Duration
  ) {
    guard raft.transfer(to: request.target, roundTrip: request.roundTrip, now: now) else {
      let reason =
        raft.status.role == .leader
        ? ReplicaError(.unavailable, "leadership cannot go to member \(request.target.rawValue) now")
        : status.noLeader
      return request.completion(reason)
    }
    self.request = request
  }

  /// A leader that lacks disk space, or needs a repair or an upgrade, hands over to a healthy follower.
  mutating func yieldIfUnfit(_ raft: inout RaftCore, _ now: Duration) {
    guard !raft.hasRoom || raft.yieldsLeadership, request == nil, now >= nextAttempt,
      let successor = raft.peers.successor(now: now), raft.transfer(to: successor, now: now)
    else { return }
    nextAttempt = now + Self.retryPause
  }

  mutating func end(_ result: TransferResult) {
    guard let request = request.take() else { return }
    let delay: String? =
      switch result {
      case .leadershipLost: nil
      case .targetBehind: "catch up"
      case .targetSilent: "take over"
      }
    request.completion(
      delay.map {
        ReplicaError(
          .unavailable, "member \(request.target.rawValue) did not \($0) in time: this member still leads")
      })
  }

  mutating func cancel(_ reason: ReplicaError) { request.take()?.completion(reason) }
}
