import StreamDiffCore
import StreamDiffReplica

/// Makes the reads that `SnapshotReplay` needs, and gives the snapshot hook its decisions.
final class ReplayMonitor: Sendable {
  private let start = ContinuousClock.now
  private let replay = AsyncCondition(SnapshotReplay())

  private var now: Duration { start.duration(to: .now) }

  func reached(_ index: LogIndex) { replay.update { $0.reached(index, now: now) } }

  /// For a replayed snapshot, it waits until the member has caught up or has reached a later one.
  func origin(of index: LogIndex) async throws -> SnapshotReplay.Origin {
    try await replay.waitUnlessCancelled { $0.origin(of: index) }
  }

  /// Runs until its task is cancelled.
  /// - Parameter isConnected: whether this replica has a link to a member.
  func follow(_ replica: () -> Replica?, isConnected: (NodeID) -> Bool) async {
    while !Task.isCancelled {
      if let replica = replica() { read(replica, isConnected) }
      try? await Task.sleep(for: SnapshotReplay.period)
    }
  }

  private func read(_ replica: Replica, _ isConnected: (NodeID) -> Bool) {
    let begun = now
    let completion: @Sendable ((any Error)?) -> Void = { [replay] refusal in
      if refusal == nil { replay.update { $0.confirmed(readBegunAt: begun) } }
    }
    let raft = replica.raft
    if raft.leader == raft.id { return replica.whenCurrent(completion) }
    if isConnected(raft.leader) { replica.confirmFollowerRead(completion) }
  }
}
