import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Versions`: reads and changes the history of a versioned keyspace.
struct VersionService: Sendable {
  /// The version that a change concerns, and whether it had anything to do.
  typealias Outcome = (version: VersionNumber?, hasChanged: Bool)
  private typealias Change = @Sendable (VersionRequest, VersionHistory) async throws -> Outcome
  /// The action of a request that may make the keyspace forget versions.
  private typealias Loss = @Sendable (VersionRequest) -> VersionCommand.Action?

  private static let name = "streamdiff.v1.Versions"
  private static let reportPeriod = Duration.seconds(1)
  private static let forgetPollInterval = Duration.milliseconds(20)
  /// Keys that one page of a diff examines. With keys of 8 KiB, a page has at most 2 MiB.
  private static let diffPageKeys = 256
  private static let cachedHistories = 16

  let replica: Replica
  let reads: ReadGate
  let snapshots: SnapshotKeeper
  let pool: ReadPool
  /// Is called after a request that may have changed a rollout in batches.
  let onRolloutChange: @Sendable (KeyspaceName) -> Void
  /// After a tag has moved, all of its followers ask for the same history.
  let lastHistories = AsyncCondition<[VersionTag?: VersionHistory]>([:])

  var router: RPCRouter {
    RPCRouter([
      "/\(Self.name)/Log": .largeUnary { call in call.respondLater { try await log(call) } },
      "/\(Self.name)/Diff": .stream(diff),
      "/\(Self.name)/Revert": handler(revert),
      "/\(Self.name)/Tag": handler(tag),
      "/\(Self.name)/Move": handler({ try await move($0, $1, to: VersionSelector(requested: $0.version)) }),
      "/\(Self.name)/Rollback": handler(warnsOfDamage: true, { try await move($0, $1, to: nil) }),
      "/\(Self.name)/MoveInBatches": handler(moveInBatches),
      "/\(Self.name)/Untag": handler(loss: { VersionTag($0.tag).map { .untag($0) } }, untag),
      "/\(Self.name)/Discard": handler(discard),
      "/\(Self.name)/Keep": handler(loss: { .keep(Int($0.keep)) }, keep),
      "/\(Self.name)/Amend": .largeUnary { call in call.respondLater { try await amend(call) } },
    ])
  }

  // MARK: Log and Diff

  private func log(_ call: UnaryCall) async throws -> VersionLogResponse {
    let request = try VersionRequest(decoding: call.request)
    let tag = VersionTag(request.wantsLineage ? request.version : request.tag)
    if let snapshot = try await snapshots.read(call.metadata, by: call.peer, on: replica) {
      let name = try KeyValueService.keyspace(request.keyspace)
      let history = try await snapshot.run { view in
        try await pool.run { try VersionHistory(of: name, in: view, tag: tag) }
      }
      return try Self.response(history.log(), to: request, history)
    }
    let read = try Self.read(of: request.keyspace, call.metadata, isLocal: request.isLocal)
    do {
      try await reads.admit(read.call)
      let applied = replica.store.appliedIndex
      if !request.countsFiles, !request.findsDeployFiles, request.otherTags.isEmpty,
        let known = lastHistories.withLock({ $0[tag] }),
        known.keyspace.name == read.name, known.index == applied
      {
        return try await Self.response(describe(known), to: request, known)
      }
      let (history, view) = try await historyAndView(of: read.name, tag: tag)
      lastHistories.withLock { known in
        if known.count >= Self.cachedHistories { known = [:] }
        known[tag] = history
      }
      var log = try await describe(history)
      if request.countsFiles, log.kind == .directory {
        await replica.fileCounter.count(&log.versions, of: history.keyspace.name, in: view, on: pool)
      }
      if !request.otherTags.isEmpty {
        log.otherTags = try await pool.run { try history.histories(of: request.otherTags, in: view) }
      }
      if request.findsDeployFiles {
        let key: [UInt8] = DirectoryKey.record(Array(DeployFile.name.utf8))
        // Damage must not keep a rollback from reading its channel. The client's own read reports it.
        let mayHave: Bool? = try? await pool.run {
          try view.anyVersionMayHave(key, in: history.keyspace.name)
        }
        log.lacksDeployFiles = log.kind != .directory || mayHave == false
      }
      return try Self.response(log, to: request, history)
    } catch {
      throw reads.failure(error, of: read.call)
    }
  }

  private static func response(_ log: VersionLog, to request: VersionRequest, _ history: VersionHistory)
    throws
    -> VersionLogResponse
  {
    var log = log
    guard !request.version.isEmpty || request.wantsLineage else {
      if !request.tag.isEmpty { log.ledger = history.ledger }
      return VersionLogResponse(log)
    }
    let version = try request.version.isEmpty ? history.records.last : history.version(named: request.version)
    log.versions.removeAll { $0.number != version?.number.rawValue }
    if request.tag.isEmpty {
      log.rollout = history.rollouts.first { $0.channel.description == request.version }
    }
    if request.wantsLineage {
      log.lineage = history.lineage(of: version)
      if request.tag != request.version { log.moves = [] }
    }
    return VersionLogResponse(log)
  }

  @Sendable private func diff(_ stream: ServerStream) async throws {
    let timeout = IdleTimeout()
    let status = GRPCStatus(.deadlineExceeded, "no page could leave for \(SessionLimits.scanPage)")
    do {
      try await timeout.run(limit: SessionLimits.scanPage, timeout: status, on: stream) {
        let request = try DiffRequest(decoding: await stream.request())
        guard request.after.count <= Limits.keyBytes else {
          throw GRPCStatus(.invalidArgument, "after is a key of at most \(Limits.keyBytes) bytes")
        }
        try await reading(request.keyspace, stream.metadata, isLocal: request.isLocal) { history, view in
          try await sendPages(of: request, history, view, to: stream, timeout)
        }
      }
    } catch {
      throw RPCError(mapping: error)
    }
  }

  private func sendPages(
    of request: DiffRequest, _ history: VersionHistory, _ view: StateView, to stream: ServerStream,
    _ timeout: IdleTimeout
  ) async throws {
    let from = try history.version(named: request.from)
    let to = try request.to.isEmpty ? history.records.last ?? from : history.version(named: request.to)
    let keyspace = history.keyspace
    let isDirectory = keyspace.kind == .directory
    var page = VersionDiff(from: history.describe(from), to: history.describe(to), kind: keyspace.kind)
    var after = request.after.isEmpty ? nil : isDirectory ? DirectoryKey.record(request.after) : request.after
    repeat {
      let found = try await pool.run { [after] in
        try view.difference(
          of: keyspace.name, from: from.number, to: to.number, after: after, limit: Self.diffPageKeys)
      }
      guard let found else { throw GRPCStatus(.unknownVersion(.number(from.number)), of: keyspace.name) }
      // A file's record lists the digests of its pieces, so it changes whenever they do.
      page.changes = found.changes.filter { !isDirectory || DirectoryKey.isRecord($0.key) }.map {
        VersionDiff.Change(
          key: isDirectory ? Array($0.key.dropLast()) : $0.key,
          kind: $0.old == nil ? .added : $0.new == nil ? .deleted : .changed)
      }
      let message = DiffResponse(page).encode()
      try await stream.reserveSpace(for: message.readableBytes)
      try await stream.send(message)
      timeout.touch()
      // The rest of the last path's keys are pieces.
      after = found.last.map { isDirectory ? DirectoryKey.path(of: $0) + [0, 0xff] : $0 }
    } while after != nil
  }

  /// A history is admitted as a scan of its keyspace would be.
  private static func read(of keyspace: String, _ metadata: Metadata, isLocal: Bool) throws
    -> (name: KeyspaceName, call: ReadCall)
  {
    let name = try KeyValueService.keyspace(keyspace)
    let read = ReadCall(.scan, of: name, metadata, isLocal: isLocal)
    guard read.consistency != .snapshot else {
      throw GRPCStatus(
        .invalidArgument,
        "the versions of a snapshot cannot be compared: read them without the snapshot's index")
    }
    return (name, read)
  }

  private func historyAndView(of name: KeyspaceName, tag: VersionTag? = nil) async throws -> (
    VersionHistory, StateView
  ) {
    try await pool.run {
      let view = try replica.view()
      return (try VersionHistory(of: name, in: view, tag: tag), view)
    }
  }

  private func reading(
    _ keyspace: String, _ metadata: Metadata, isLocal: Bool,
    _ body: (VersionHistory, StateView) async throws -> Void
  ) async throws {
    let read = try Self.read(of: keyspace, metadata, isLocal: isLocal)
    do {
      try await reads.admit(read.call)
      let (history, view) = try await historyAndView(of: read.name)
      try await body(history, view)
    } catch {
      throw reads.failure(error, of: read.call)
    }
  }

  // MARK: Changes

  @Sendable private func revert(_ request: VersionRequest, _ history: VersionHistory) async throws -> Outcome
  {
    let note = try Self.note(of: request)
    let selector = try VersionSelector(requested: request.version)
    func propose() async throws -> Outcome {
      let result = try await replica.revert(
        history.keyspace.name, to: selector, condition: request.ifRoot.map { .root($0) } ?? .any, note: note)
      return (result.version.number, result.version.note.session == note.session)
    }
    if let own = history.records.version(publishedBy: note.session) { return (own.number, true) }
    if case .revert(_, let running) = history.state.job?.goal, running.session == note.session {
      return try await propose()
    }
    let attempt = attempt(request, history)
    let earlier = try await attempt.earlier {
      if case .revert(_, _, let logged) = $0 { logged.session == note.session } else { false }
    }
    if let earlier, !history.records.retainsAll(after: earlier.start) { throw attempt.overtaken("revert") }
    if let target = history.records.version(selector)?.number, target != history.state.head {
      try await checkWhole(target, in: history.keyspace.name)
    }
    return try await attempt.run(propose)
  }

  /// - Throws: `.damaged` if this is the last copy, and it is known to lack some of the version.
  func checkWhole(_ version: VersionNumber, in name: KeyspaceName) async throws {
    guard replica.isLastCopy else { return }
    try await pool.run {
      try replica.store.checkKnownDamage(in: version, of: name)
      try replica.store.checkSavedValues(of: version, in: name)
    }
  }

  /// A rollback goes ahead in spite of damage, because machines may still have that tree.
  /// - Returns: the warning; empty without known damage.
  private func knownDamage(in version: VersionNumber?, of name: KeyspaceName) async -> String {
    guard let version, replica.isLastCopy, !replica.store.knownDamage.isEmpty else { return "" }
    do { try await pool.run { try replica.store.checkKnownDamage(in: version, of: name) } } catch {
      if (error as? StorageError)?.code == .damaged { return "\(replica.noting(error))" }
    }
    return ""
  }

  @Sendable private func discard(_ request: VersionRequest, _ history: VersionHistory) async throws -> Outcome
  {
    let name = history.keyspace.name
    let attempt = attempt(request, history)
    let earlier = try await attempt.earlier { if case .discard = $0 { true } else { false } }
    // A draft that began after the first attempt belongs to another push, which may still resume it.
    if let earlier, history.state.draft.map({ $0.fence > earlier.start }) ?? true {
      guard earlier.action != nil || history.state.draft == nil else { throw attempt.overtaken("discard") }
      try await replica.waitForDiscard(in: name)
      return (nil, true)
    }
    guard history.state.hasUnpublishedChanges || history.state.isUnpublished else { return (nil, false) }
    return (nil, try await attempt.run { try await replica.discardDraft(of: name) })
  }

  @Sendable private func keep(_ request: VersionRequest, _ history: VersionHistory) async throws -> Outcome {
    let action = VersionCommand.Action.keep(Int(request.keep))
    let attempt = attempt(request, history)
    let isRepeated = try await attempt.earlier { $0 == action } != nil
    if !isRepeated {
      try await attempt.run { try await replica.changeVersions(of: history.keyspace.name, action) }
    } else if history.state.keep != request.keep {
      throw attempt.overtaken("keep")
    }
    try await untilForgotten(in: history.keyspace.name)
    return (nil, isRepeated || history.state.keep != request.keep)
  }

  private func amend(_ call: UnaryCall) async throws -> AmendResponse {
    let request = try AmendRequest(decoding: call.request)
    let name = try KeyValueService.keyspace(request.keyspace)
    if SnapshotRead.isRequested(by: call.metadata) { throw SnapshotRead.writeRefusal }
    do {
      try await replica.waitForLeader()
      return AmendResponse(isStored: try await replica.amendLedger(of: name, by: request.ledger))
    } catch let failure as VersionFailure {
      throw Self.error(for: failure.refusal)
    } catch {
      throw RPCError(mapping: replica.noting(error))
    }
  }

  func attempt(_ request: VersionRequest, _ history: VersionHistory) -> VersionAttempt {
    VersionAttempt(replica: replica, pool: pool, keyspace: history.keyspace.name, session: request.session)
  }

  /// Waits until the leader has removed the layers of the versions that are forgotten now.
  func untilForgotten(in keyspace: KeyspaceName) async throws {
    var pending = Set(try await history(of: keyspace).state.forgotten)
    while !pending.isEmpty {
      try await Task.sleep(for: Self.forgetPollInterval)
      pending.formIntersection(try await history(of: keyspace).state.forgotten)
    }
  }

  private func handler(warnsOfDamage: Bool = false, loss: Loss? = nil, _ change: @escaping Change)
    -> RPCHandler
  {
    .stream { stream in
      do { try await run(change, for: stream, warnsOfDamage: warnsOfDamage, loss: loss) } catch let failure
        as VersionFailure
      {
        throw Self.error(for: failure.refusal)
      } catch {
        throw RPCError(mapping: replica.noting(error))
      }
    }
  }

  private func run(_ change: @escaping Change, for stream: ServerStream, warnsOfDamage: Bool, loss: Loss?)
    async throws
  {
    var request = try VersionRequest(decoding: await stream.request())
    if request.writer.isEmpty { request.writer = stream.peer }
    request.writer = WriterText.client(claiming: request.writer, verifiedAs: stream.caller.identity)
    let name = try KeyValueService.keyspace(request.keyspace)
    if SnapshotRead.isRequested(by: stream.metadata) { throw SnapshotRead.writeRefusal }
    try await replica.waitForLeader()
    try await replica.waitUntilCurrent()
    let tag = VersionTag(request.tag)
    let before = try await history(of: name, tag: tag)
    if let action = loss?(request) { try await checkToken(of: stream.caller, for: action, in: name) }
    let outcome: Outcome = try await race(
      { [request] in try await change(request, before) },
      {
        while true {
          try await Task.sleep(for: Self.reportPeriod)
          try await stream.send(VersionChangeResponse(currentLog(of: name)).encode())
        }
      },
      { try await stream.failWhenDraining() })
    let response = VersionChangeResponse(
      try await currentLog(of: name, tag: tag), version: outcome.version?.rawValue ?? 0,
      hasChanged: outcome.hasChanged,
      damage: warnsOfDamage || request.isRollback ? await knownDamage(in: outcome.version, of: name) : "")
    try await stream.send(response.encode())
  }

  /// Empty if the keyspace is gone, as it is after discarding its first draft.
  private func currentLog(of name: KeyspaceName, tag: VersionTag? = nil) async throws -> VersionLog {
    do { return try await describe(history(of: name, tag: tag)) } catch let status as GRPCStatus
      where status.code == .notFound
    {
      return VersionLog()
    }
  }

  func history(of name: KeyspaceName, tag: VersionTag? = nil) async throws -> VersionHistory {
    try await pool.run { try VersionHistory(of: name, in: replica.view(), tag: tag) }
  }

  /// A member that does not know the group's time cannot tell whether a writer has timed out, and names it.
  private func describe(_ history: VersionHistory) async throws -> VersionLog {
    guard history.state.draft != nil else { return history.log() }
    let name = history.keyspace.name
    let writer = try await pool.run {
      do { return try replica.writer(of: name) } catch is ReplicaError {
        return try replica.store.writer(of: name, now: .zero)
      }
    }
    return history.log(writer: writer)
  }

  static func note(of request: VersionRequest) throws(GRPCStatus) -> VersionNote {
    guard request.message.utf8.count <= VersionLimits.messageBytes else {
      throw GRPCStatus(.invalidArgument, "a message has at most \(VersionLimits.messageBytes) bytes")
    }
    var session = request.session ?? .random()
    if request.isRollback, !request.isFix { session = TagMove.skippingSession(for: session) }
    return VersionNote(
      session: session, time: UnixTime.milliseconds, writer: request.writer,
      message: request.message)
  }

  private static func error(for refusal: StateMachine.Refusal) -> RPCError {
    guard case .version(let name, let reason) = refusal, reason != .jobRunning else {
      return RPCError(mapping: SyncProtocolError(refusal))
    }
    return RPCError(mapping: GRPCStatus(reason, of: name))
  }
}
