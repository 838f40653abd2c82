/// The commands that start, advance and end a rollout in batches.
extension StateMachine {
  mutating func apply<T: StateTransaction>(
    batches change: BatchChange, to versioned: inout VersionedKeyspace, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    switch change.kind {
    case .release(let change, let policy):
      return try release(change, policy, in: &versioned, at: index, &transaction)
    case .rollBack(let change, let policy):
      return try move(change, pacedBy: policy, in: &versioned, at: index, &transaction)
    case .step(let tag, let revision, let step, let time):
      guard let rollout = try versioned.rollout(of: tag, at: index, &transaction),
        rollout.revision == revision,
        rollout.isRunning
      else { return .none }
      try advance(rollout, by: step, time: time, in: &versioned, at: index, &transaction)
      return .none
    }
  }

  private mutating func release<T: StateTransaction>(
    _ change: TagChange, _ policy: BatchPolicy, in versioned: inout VersionedKeyspace, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let channel = try versioned.channel(change.tag, at: index, &transaction)
    if channel.hasRollout(changedBy: change) { return .none }
    let candidate: VersionRecord
    do { candidate = try channel.destination(of: change) } catch { return versioned.refused(error) }
    guard let current = channel.versions.version(.tag(change.tag)), current.number != candidate.number else {
      return try move(change, pacedBy: policy, in: &versioned, at: index, &transaction)
    }
    if let running = channel.rollout, running.isRunning {
      if running.candidate == candidate.content { return .none }
      return versioned.refused(.rolloutRunning(change.tag, VersionNumber(running.content.version)))
    }
    let running = try transaction.rollouts(in: versioned.history, at: index).count(where: \.isRunning)
    guard running < BatchRollout.maximumRunning else { return versioned.refused(.tooManyRollouts) }
    var rollout = BatchRollout(
      .advancing, to: candidate.content, on: change.tag, policy: policy, note: change.note, at: index)
    rollout.followsHalt = channel.rollout?.phase == .halted
    try versioned.save(rollout, at: index, to: &transaction, &hasher)
    return .none
  }

  private mutating func advance<T: StateTransaction>(
    _ stored: BatchRollout, by step: BatchStep, time: UInt64, in versioned: inout VersionedKeyspace,
    at index: LogIndex, _ transaction: inout T
  ) throws(T.StoreError) {
    var rollout = stored
    switch (step, rollout.phase) {
    case (.open(let cursor), _): rollout.cursor = cursor
    case (.halt(let halt), _):
      rollout.halt = halt
      rollout.enter(rollout.isRollback ? .halted : .returning, at: index)
    case (.finish, .advancing):
      let note = VersionNote(
        session: rollout.note.session, time: time, writer: rollout.note.writer, message: rollout.note.message)
      let change = TagChange(rollout.channel, to: .number(VersionNumber(rollout.content.version)), note: note)
      try versioned.removeRollout(of: rollout.channel, from: &transaction, &hasher)
      guard case .refused = try move(change, in: &versioned, at: index, &transaction) else { return }
      rollout.halt = BatchRollout.Halt(.tooManyTags)
      rollout.enter(.returning, at: index)
    case (.finish, .returning): rollout.enter(.dropped, at: index)
    case (.finish, _): return try versioned.removeRollout(of: rollout.channel, from: &transaction, &hasher)
    }
    try versioned.save(rollout, at: index, to: &transaction, &hasher)
    guard rollout.phase == .dropped else { return }
    try versioned.forgetExpired(of: try transaction.versions(in: versioned.history), in: &transaction)
  }
}

extension StoredChannel {
  /// The rollout after a move whose machines are to switch in batches.
  /// - Parameter policy: `nil` for a plain move. Of those, only the rollback of a candidate keeps its batches.
  /// - Returns: `nil` if all machines are to switch at once.
  func pacedRollout(after move: TagMove, of tag: VersionTag, to target: VersionRecord, policy: BatchPolicy?)
    -> BatchRollout?
  {
    let stays = move.from == move.to
    if stays, var dropped = rollout, dropped.phase == .advancing, move.isRollback || policy != nil {
      dropped.policy.size = policy?.size ?? dropped.policy.size
      dropped.halt = BatchRollout.Halt(rollback: move.note)
      dropped.enter(.returning, at: move.index)
      return dropped
    }
    guard let policy, move.from != nil else { return nil }
    if stays, rollout?.phase != .halted {
      var unchanged = rollout
      unchanged?.policy.size = policy.size
      return unchanged
    }
    var paced = BatchRollout(
      .rollingBack, to: target.content, on: tag, policy: policy, note: move.note, at: move.index)
    if rollout?.isRunning == true { paced.cursor.places = rollout?.cursor.places }
    return paced
  }
}

extension VersionedKeyspace {
  func channel<T: StateTransaction>(_ tag: VersionTag, at index: LogIndex, _ transaction: inout T)
    throws(T.StoreError) -> StoredChannel
  {
    StoredChannel(
      versions: try transaction.versions(in: history), moves: try transaction.moves(of: tag, in: history),
      rollout: try rollout(of: tag, at: index, &transaction))
  }

  /// The versions that running rollouts retain.
  func candidates<T: StateTransaction>(_ transaction: inout T) throws(T.StoreError) -> [VersionNumber] {
    guard transaction.featureLevel >= .batches else { return [] }
    return try transaction.storedRollouts(in: history).filter(\.isRunning).map {
      VersionNumber($0.content.version)
    }
  }

  func save<T: StateTransaction>(
    _ rollout: BatchRollout, at index: LogIndex, to transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) {
    var revised = rollout
    revised.revision = index
    try transaction.set(HistoryKey.rollout(of: rollout.channel), to: revised.encode(), in: history, &hasher)
  }

  /// Lets all machines switch to the version that a move has chosen. A move to the channel's own version drops the candidate.
  func endRollout<T: StateTransaction>(
    of tag: VersionTag, by move: TagMove, in transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) {
    guard move.from == move.to, var ended = try rollout(of: tag, at: move.index, &transaction),
      !ended.isRollback
    else { return try removeRollout(of: tag, from: &transaction, &hasher) }
    ended.halt = ended.halt ?? BatchRollout.Halt(rollback: move.note)
    ended.enter(.dropped, at: move.index)
    try save(ended, at: move.index, to: &transaction, &hasher)
  }

  func removeRollout<T: StateTransaction>(
    of tag: VersionTag, from transaction: inout T, _ hasher: inout SHA256
  )
    throws(T.StoreError)
  {
    let key = HistoryKey.rollout(of: tag)
    guard transaction.featureLevel >= .batches, try transaction.value(of: key, in: history) != nil else {
      return
    }
    try transaction.set(key, to: nil, in: history, &hasher)
  }

  fileprivate func rollout<T: StateTransaction>(
    of tag: VersionTag, at index: LogIndex, _ transaction: inout T
  )
    throws(T.StoreError) -> BatchRollout?
  {
    guard transaction.featureLevel >= .batches else { return nil }
    return try transaction.rollouts(in: history, at: index).first { $0.channel == tag }
  }
}

extension VersionRecord {
  fileprivate var content: ReleasedContent { .init(version: number.rawValue, root: root) }
}
