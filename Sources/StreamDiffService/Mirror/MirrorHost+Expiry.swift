import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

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
    let end = KeyDeadline.now + .milliseconds(1)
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
    var next = index + 1
    while next <= last {
      let answer = await withCheckedContinuation { continuation in
        replica.watches.history.locate(next...last) { continuation.resume(returning: $0) }
      }
      guard case .sections(let sections) = answer else { return false }
      for section in sections {
        try Task.checkCancellation()
        let isWritten = try await pool.run {
          // A segment that was reused since fails its checksums.
          guard let entries = try? LogSectionReader().read(section) else { return true }
          return try entries.contains {
            try $0.index <= last && Command(decoding: $0.payload).writes(to: keyspace)
          }
        }
        guard !isWritten else { return false }
        next = section.end
      }
    }
    return true
  }
}
