import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// A changed deadline can be a lost write, but expiry is not. The target tells them apart by its log since the detach,
/// or since the last round that it sent. The mirror needs `--accept-loss` if that part of the log exceeds
/// `--watch-history`, if a client's write has failed, or if a failback comes through more than one handover.
extension MirrorHost {
  /// The state as it was before the target's own expiry changed it, if nothing else has changed it since a detach or a handover.
  /// Otherwise `state` itself.
  func undoingExpiry(in state: MirrorTargetState, of keyspace: KeyspaceName, copying origin: MirrorOrigin)
    async throws -> MirrorTargetState
  {
    guard hasHadDeadlines(keyspace), state.loss(copying: origin) != nil else { return state }
    var earlier = state
    var end = replica.store.appliedIndex
    for (root, index) in state.recordedContents(copying: origin) {
      guard index <= end, try await hasOnlyExpired(keyspace, after: index, through: end) else { break }
      earlier.root = root
      guard earlier.loss(copying: origin) != nil else { break }
      end = index
    }
    return earlier
  }

  /// Whether a key has had a deadline since the keyspace was created. Its group then supports deadlines.
  func hasHadDeadlines(_ keyspace: KeyspaceName) -> Bool {
    replica.store.keyspace(named: keyspace.deadlines) != nil
  }

  /// How many keys have a deadline that has passed.
  func dueKeys(of keyspace: KeyspaceName, in view: StateView) async throws -> Int {
    guard let index = view.deadlineIndex(of: keyspace) else { return 0 }
    let end = replica.expiryTime + .milliseconds(1)
    var count = 0
    var floor: [UInt8] = []
    while true {
      let page = try await pool.run { [floor] in
        try view.expiries(in: index, from: floor, before: end, limit: SyncLimits.recordsPerRead)
      }
      guard let last = page.last else { return count }
      count += page.count
      floor = DeadlineIndex.expiry(of: last.key, at: last.deadline).key + [0]
    }
  }

  /// - Returns: `false` also if the log no longer has these entries.
  private func hasOnlyExpired(_ keyspace: KeyspaceName, after index: LogIndex, through last: LogIndex)
    async throws -> Bool
  {
    // A drop is no batch, and neither is a new version.
    guard replica.store.drops.refusal(ofPushTo: keyspace, since: index) == nil,
      !replica.store.isVersioned(keyspace)
    else { return false }
    let search: LogSearch<Bool> = try await replica.searchLog(after: index, through: last, on: pool) {
      $0.writes(to: keyspace) ? true : nil
    }
    return if case .absent = search { true } else { false }
  }
}
