/// A log entry's change to the rollout of one channel.
public struct BatchChange: Hashable, Sendable {
  package enum Kind: Hashable, Sendable {
    /// Makes the target the channel's candidate.
    case release(TagChange, BatchPolicy)
    /// Moves the channel at once, and paces its machines. If the channel stays where it is, this drops its candidate.
    case rollBack(TagChange, BatchPolicy)
    /// The leader's decision. It has no effect unless the record is still at `revision`.
    /// - Parameter time: Unix milliseconds.
    case step(VersionTag, revision: LogIndex, BatchStep, time: UInt64)
  }

  package let kind: Kind

  package init(_ kind: Kind) { self.kind = kind }
}

/// What a `BatchPlanner` decides.
package enum BatchStep: Hashable, Sendable {
  /// Gives the next batch its turn.
  case open(BatchRollout.Cursor)
  case halt(BatchRollout.Halt)
  /// No machine waits for a turn in this phase.
  case finish
}

/// A channel as a request to move it finds it. The leader checks a request against it, and so does each replica.
package struct StoredChannel: Sendable {
  let versions: [VersionRecord]
  let moves: [TagMove]
  let rollout: BatchRollout?

  package init(versions: [VersionRecord], moves: [TagMove], rollout: BatchRollout?) {
    self.versions = versions
    self.moves = moves
    self.rollout = rollout
  }

  /// Whether an earlier attempt of the request has started or ended the rollout.
  package func hasRollout(changedBy change: TagChange) -> Bool {
    [rollout?.note.session, rollout?.halt?.session].contains(change.note.session)
  }

  /// The version that the tag is to name. A rollback acts on a rollout, and leaves the tag where it is.
  package func destination(of change: TagChange) throws(VersionRefusal) -> VersionRecord {
    guard change.target == nil, let rollout, let current = versions.version(.tag(change.tag)) else {
      return try change.destination(among: versions, after: moves)
    }
    let candidate = VersionNumber(rollout.content.version)
    let namesCandidate = change.condition == .version(candidate)
    if !namesCandidate, let reason = change.condition.refusal(of: change.tag, naming: current.number) {
      throw reason
    }
    guard !rollout.isDropped else { throw .rolledBack(change.tag, from: candidate, to: current.number) }
    return current
  }

  /// See `TagChange.leaderRefusal`. The rollback of a candidate may follow that of a version.
  package func leaderRefusal(of change: TagChange, readAt index: LogIndex) -> VersionRefusal? {
    var checked = change
    if rollout?.holdsMachines == true { checked.target = .tag(change.tag) }
    return checked.leaderRefusal(after: moves, readAt: index)
  }
}

extension EntrySource {
  /// The rollouts of a keyspace, by channel.
  /// - Parameter index: the applied index. A restore skips a gap in the log, and ends the rollouts from before it.
  package func rollouts(in history: KeyspaceRecord, at index: LogIndex) throws(StoreError) -> [BatchRollout] {
    try storedRollouts(in: history).filter {
      index < $0.revision || !LogIndex(index - $0.revision).followsRestore
    }
  }

  func storedRollouts(in history: KeyspaceRecord) throws(StoreError) -> [BatchRollout] {
    let stored = try entries(
      in: history, from: HistoryKey.rollouts, below: HistoryKey.rolloutsEnd, limit: .max)
    return try stored.map { entry throws(StoreError) in
      guard let rollout = BatchRollout(decoding: entry.value) else {
        throw damage("keyspace \(history.name) has an invalid record of a rollout")
      }
      return rollout
    }
  }
}
