/// The commands that move tags.
extension StateMachine {
  /// The outcome of a move is the version that the tag names afterwards.
  /// - Parameter policy: lets the channel's machines follow in batches.
  mutating func move<T: StateTransaction>(
    _ change: TagChange, pacedBy policy: BatchPolicy? = nil, in versioned: inout VersionedKeyspace,
    at index: LogIndex, _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let channel = try versioned.channel(change.tag, at: index, &transaction)
    let versions = channel.versions
    // Two attempts of one request can both reach the log.
    if channel.moves.contains(where: { $0.note.session == change.note.session }) { return .none }
    if channel.hasRollout(changedBy: change) { return .none }
    let target: VersionRecord
    do { target = try channel.destination(of: change) } catch {
      return versioned.refused(error)
    }
    guard let moved = versions.moving(change.tag, to: target.number) else {
      return versioned.refused(.tooManyTags)
    }
    let move = TagMove(
      from: versions.version(.tag(change.tag))?.number, to: target.number, index: index, note: change.note,
      isRollback: change.target == nil)
    try versioned.record(move, of: change.tag, from: versions, to: moved, in: &transaction, &hasher)
    let isRollback: Bool = VersionLog.Move(move).withdraws
    if isRollback, let candidate = channel.rollout?.candidate, let root = candidate.root, root != target.root
    {
      var drop = VersionLog.Move(move)
      drop.from = candidate.version
      let withdrawal = ReleaseLedger.Withdrawal(of: root, from: change.tag, by: drop)
      try versioned.changeLedger(in: &transaction, &hasher) { $0.add(withdrawal) }
    }
    if let paced = channel.pacedRollout(after: move, of: change.tag, to: target, policy: policy) {
      try versioned.save(paced, at: index, to: &transaction, &hasher)
    }
    try versioned.forgetExpired(of: moved, in: &transaction)
    return .published(target, isNew: false)
  }
}

extension VersionedKeyspace {
  /// Stores a move, and the records of the versions that it has changed. A tag that stays where it is has not moved,
  /// but its rollout ends too.
  /// - Parameter moved: the result of `moving`. A last version that `versions` lacks is left to the caller.
  func record<T: StateTransaction>(
    _ move: TagMove, of tag: VersionTag, from versions: [VersionRecord], to moved: [VersionRecord],
    in transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) {
    try endRollout(of: tag, by: move, in: &transaction, &hasher)
    guard move.from != move.to else { return }
    for (old, new) in zip(versions, moved) where old != new { try save(new, to: &transaction, &hasher) }
    let moves: [TagMove] = (try transaction.moves(of: tag, in: history) + [move]).suffix(
      VersionLimits.movesPerTag)
    try transaction.set(HistoryKey.moves(of: tag), to: moves.encode(), in: history, &hasher)
    try changeLedger(in: &transaction, &hasher) { $0.record(moves, of: tag, among: moved) }
  }
}
