extension Digest {
  /// What a mirror compares and records as a keyspace's content: its root, combined with the root of its deadlines if it has any.
  package func including(_ deadlines: DeadlineSummary?) -> Digest {
    deadlines.map { SHA256.digest(bytes + $0.root.bytes) } ?? self
  }
}

extension MirrorOrigin {
  /// `root`, including the deadlines.
  var content: Digest? { root?.including(deadlines) }

  /// Why a mirror cannot make the target's deadlines equal to the source's; `nil` if it can.
  /// - Parameter isVersioned: whether the target has versions, or would get them.
  package func deadlineRefusal(targetHasDeadlines: Bool, isVersioned: Bool) -> String? {
    guard isVersioned else { return nil }
    if deadlines != nil {
      return
        "the source has keys that expire, and a versioned target cannot: mirror without --atomic, into a keyspace "
        + "that has no versions"
    }
    guard targetHasDeadlines else { return nil }
    return "the target has keys that expire, so it cannot get versions: leave out --atomic"
  }
}

extension MirrorTargetState {
  /// Recorded contents of the target, each with its index in the target's log, the latest first.
  ///
  /// A key that expires is no write. If the log has nothing but expiries after one of these indexes, the target counts as
  /// still having that content.
  package func recordedContents(copying origin: MirrorOrigin) -> [(root: Digest, index: LogIndex)] {
    var contents: [(root: Digest, index: LogIndex)] = []
    if let history, let root = history.detachedRoot { contents.append((root, history.detachedAt)) }
    // The source was a mirror of this keyspace, and its position is an entry of this log.
    if let theirs = origin.history, let root = theirs.detachedRoot, theirs.isComplete,
      identity.matches(theirs.source), let anchor = theirs.anchor, anchor.index == theirs.index,
      epochs.epoch(at: anchor.index) == anchor.epoch
    {
      contents.append((root, theirs.index))
    }
    return contents.sorted { $0.index > $1.index }
  }
}

extension Command {
  /// Whether the command may change a keyspace's entries or deadlines other than by deleting keys at their deadlines.
  package func writes(to keyspace: KeyspaceName) -> Bool {
    guard let batch, (batch.keyspace.deadlinesOwner ?? batch.keyspace) == keyspace else { return false }
    return batch.operations.contains { $0.kind == .put || $0.deadline == nil }
  }
}
