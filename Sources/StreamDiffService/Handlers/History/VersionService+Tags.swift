import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// The calls that create, move and remove tags.
extension VersionService {
  @Sendable func tag(_ request: VersionRequest, _ history: VersionHistory) async throws -> Outcome {
    let tag = try Self.tag(request.tag)
    let attempt = attempt(request, history)
    let selector = try VersionSelector(requested: request.version)
    if let earlier = try await attempt.earlier({ $0.adds(tag, to: selector) }) {
      var target = selector
      if case .tag(let logged, _, _) = earlier.action { target = logged }
      guard let version = history.records.version(target), version.tags.contains(tag) else {
        throw attempt.overtaken("tag")
      }
      return (version.number, true)
    }
    let version = try history.version(named: request.version)
    guard !version.tags.contains(tag) else { return (version.number, false) }
    try await attempt.run {
      try await replica.changeVersions(
        of: history.keyspace.name, .tag(.number(version.number), tag, moves: false))
    }
    return (version.number, true)
  }

  @Sendable func moveInBatches(_ request: VersionRequest, _ history: VersionHistory) async throws -> Outcome {
    guard let policy = request.batches else { throw GRPCStatus(.invalidArgument, "batches is missing") }
    return try await move(request, history, to: VersionSelector(requested: request.version), in: policy)
  }

  /// - Parameter target: `nil` for a rollback.
  func move(
    _ request: VersionRequest, _ history: VersionHistory, to target: VersionSelector?,
    in batches: BatchPolicy? = nil
  ) async throws -> Outcome {
    guard let condition = request.ifVersion.isEmpty ? .any : TagChange.Condition(request.ifVersion) else {
      throw GRPCStatus(.invalidArgument, "if_version is a version such as v12, or none")
    }
    let name: KeyspaceName = history.keyspace.name
    let change = TagChange(
      try Self.tag(request.tag), to: target, if: condition, note: try Self.note(of: request))
    func ownMove(in history: VersionHistory) -> TagMove? {
      history.moves.last { $0.note.session == change.note.session }
    }
    if let own = ownMove(in: history) { return (own.to, true) }
    let current = history.records.version(.tag(change.tag))?.number
    if history.channel.hasRollout(changedBy: change) { return (current, false) }
    let attempt: VersionAttempt = attempt(request, history)
    let earlier = try await attempt.earlier { $0.tagChange?.note.session == change.note.session }
    // The first attempt has started or ended a rollout that has been replaced since.
    if earlier?.action != nil, history.rollout != nil { throw attempt.overtaken("move") }
    // An earlier attempt has had no effect if the recorded moves reach back to before it.
    if let earlier, !history.moves.contains(where: { $0.index <= earlier.start }) {
      if let own = ownMove(in: try await self.history(of: name, tag: change.tag)) { return (own.to, true) }
      throw attempt.overtaken("move")
    }
    let planned: VersionRecord
    do { planned = try history.channel.destination(of: change) } catch {
      throw VersionFailure(refusal: .version(name, error))
    }
    if let reason = history.channel.leaderRefusal(of: change, readAt: request.readIndex) {
      throw VersionFailure(refusal: .version(name, reason))
    }
    let stays = planned.number == current
    if stays, history.rollout?.holdsMachines != true { return (current, false) }
    let isRelease = !request.isRollback || request.isFix
    if target != nil, isRelease, !stays { try await checkWhole(planned.number, in: name) }
    defer { if batches != nil || history.rollout != nil { onRolloutChange(name) } }
    let named: VersionNumber? = try await attempt.run {
      guard let batches else { return try await propose(change, after: history) }
      let kind: BatchChange.Kind = request.isRollback ? .rollBack(change, batches) : .release(change, batches)
      try await replica.changeVersions(of: name, .batches(BatchChange(kind)))
      if stays, request.isRollback { try await restartHaltedReturn(of: change.tag, in: name) }
      return current
    }
    if let own = ownMove(in: try await self.history(of: name, tag: change.tag)) { return (own.to, true) }
    return (named ?? planned.number, false)
  }

  /// A halt starts the phase `returning` again, in every release's state machine.
  private func restartHaltedReturn(of tag: VersionTag, in name: KeyspaceName) async throws {
    guard let rollout = try await history(of: name, tag: tag).rollout, rollout.hasHaltedReturn,
      let halt = rollout.halt
    else { return }
    let step = BatchChange(.step(tag, revision: rollout.revision, .halt(halt), time: UnixTime.milliseconds))
    try await replica.changeVersions(of: name, .batches(step))
  }

  /// The state machine does not recognize a skipping rollback. So a rollback applies only to the move that the leader has
  /// checked, and is checked again if another move gets into the log first.
  private func propose(_ change: TagChange, after history: VersionHistory, attempts: Int = 32) async throws
    -> VersionNumber?
  {
    let name = history.keyspace.name
    guard change.target == nil, change.condition == .any, let last = history.moves.last else {
      return try await replica.move(change, in: name)
    }
    if let reason = history.channel.leaderRefusal(of: change, readAt: .zero) {
      throw VersionFailure(refusal: .version(name, reason))
    }
    var pinned = change
    pinned.condition = .version(last.to)
    do { return try await replica.move(pinned, in: name) } catch let failure as VersionFailure {
      let newer = try await self.history(of: name, tag: change.tag)
      guard case .version(_, .tagMismatch) = failure.refusal, newer.moves != history.moves, attempts > 1
      else {
        throw failure
      }
      return try await propose(change, after: newer, attempts: attempts - 1)
    }
  }

  private func removeMarks(of channel: VersionTag, in history: VersionHistory) async throws {
    for mark in ChannelMark.all(of: channel, among: history.records.flatMap(\.tags).map(\.description)) {
      do { try await replica.changeVersions(of: history.keyspace.name, .untag(mark.tag)) } catch let failure
        as VersionFailure
      {
        // A publisher has removed it first.
        guard case .version(_, .unknownVersion) = failure.refusal else { throw failure }
      }
    }
  }

  @Sendable func untag(_ request: VersionRequest, _ history: VersionHistory) async throws -> Outcome {
    let tag = try Self.tag(request.tag)
    let attempt = attempt(request, history)
    let version = history.records.version(.tag(tag))
    if try await attempt.earlier({ $0 == .untag(tag) }) != nil {
      guard version == nil else { throw attempt.overtaken("untag") }
    } else if version == nil {
      // The trailer tells a client that no earlier attempt has removed the tag.
      let missing = GRPCStatus(.unknownVersion(.tag(tag)), of: history.keyspace.name)
      throw RPCError.status(missing, trailers: request.session == nil ? Metadata() : RPCError.notApplied)
    } else {
      try await removeMarks(of: tag, in: history)
      try await attempt.run { try await replica.changeVersions(of: history.keyspace.name, .untag(tag)) }
      if tag == .stable {
        replica.onRemoval.current?(FleetEvent(removalOf: tag, in: history.keyspace.name, by: request.writer))
      }
    }
    try await untilForgotten(in: history.keyspace.name)
    return (version?.number, true)
  }

  /// Refuses a token that is limited to single keyspaces, as `invite --publish` issues it, if an action would cost the way back.
  func checkToken(of caller: Caller, for action: VersionCommand.Action, in name: KeyspaceName) async throws {
    guard let token = caller.identity.flatMap({ TokenName($0.description) }),
      !caller.rights.allows(Permission(.operator)),
      try await pool.run({ try replica.view().shortensHistory(action, of: name) })
    else { return }
    let change = action == .untag(.stable) ? "remove its channel stable" : "shorten its history"
    throw GRPCStatus(
      .permissionDenied,
      "permission denied: \(token) may publish \(name), but not \(change): use a token from `streamdiff invite --operator`"
    )
  }

  private static func tag(_ text: String) throws(GRPCStatus) -> VersionTag {
    guard let tag = VersionTag(text) else { throw GRPCStatus(.invalidArgument, VersionTag.fault(of: text)) }
    return tag
  }
}

extension VersionCommand.Action {
  fileprivate var tagChange: TagChange? {
    if case .move(let change) = self { return change }
    guard case .batches(let batches) = self else { return nil }
    switch batches.kind {
    case .release(let change, _), .rollBack(let change, _): return change
    case .step: return nil
    }
  }

  /// The log names a version by its number, so a request that names it by a tag matches any.
  fileprivate func adds(_ tag: VersionTag, to requested: VersionSelector) -> Bool {
    guard case .tag(let logged, tag, _) = self else { return false }
    return if case .number = requested { logged == requested } else { true }
  }
}

extension VersionRequest {
  /// Whether a release only borrows the paced move of a rollback; see `BatchRollout.isFix`. It withdraws no version.
  var isFix: Bool { isRollback && batches?.nextChannel != nil }
}
