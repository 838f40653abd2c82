import Logging
import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire

/// One call's hold on a mirror's target keyspace.
///
/// `--accept-loss` applies only until the first complete round of each channel. It withdraws the releases that only the
/// target has made. The deletion guard stays on, unless the target's content is unrelated to the source. If the guard
/// refuses, the leader restores the former mirror record and deletes the snapshot that it has taken.
struct MirrorAttachment: Sendable {
  let host: MirrorHost
  let kind: KeyspaceKind
  let session = SessionID.random()
  private(set) var fence = LogIndex.zero
  /// The loss that the client accepted, the snapshot that preceded it, and whether rounds are published as versions.
  private(set) var report = MirrorMessage.Attached()
  private let start: MirrorMessage.Start
  private let identity: MirrorIdentity

  var keyspace: KeyspaceName { start.keyspace }
  var channel: VersionTag? { start.channel }

  /// Makes the keyspace a mirror of `origin`, or takes an existing mirror over.
  /// - Parameter isAtomic: whether the first round makes the keyspace versioned.
  init(
    _ start: MirrorMessage.Start, of origin: MirrorOrigin, on host: MirrorHost, peer: String, isAtomic: Bool
  ) async throws {
    self.host = host
    self.start = start
    kind = origin.kind
    var state = try await host.state(of: start.keyspace, channel: start.channel)
    try host.replica.checkCreation(of: start.keyspace)
    identity = state.identity
    // No flag gets past this, so it precedes the refusals that name one.
    if let existing = host.replica.store.keyspace(named: start.keyspace), existing.kind != origin.kind {
      throw SyncProtocolError(StateMachine.Refusal.wrongKind(start.keyspace, is: existing.kind))
    }
    report.isVersioned = isAtomic || host.replica.store.isVersioned(keyspace)
    state = try await host.undoingExpiry(in: state, of: keyspace, copying: origin)
    // A refused mirror must not make the target read-only.
    _ = try acceptedLoss(of: state, copying: origin)
    // The first draft creates a versioned keyspace, which readers see only once it is published.
    if !isAtomic || host.replica.store.keyspace(named: keyspace) != nil {
      try await host.commit(.createKeyspace(keyspace, kind))
    }
    if state.hasOwnWriters(before: origin) { try await host.guardMoves(in: keyspace) }
    // The session opens first, so that it cannot undo its revocation by a detach.
    fence = try await host.commit(.openSession(SessionOpening(session)))
    if let record = host.record(of: keyspace),
      let history = MirrorHistory.current(host.history(of: keyspace), record: record),
      try await !host.store(history, of: keyspace)
    {
      host.warnOfMissingHistory(of: keyspace)
    }
    let previous = try await host.changeRecord(of: keyspace) { [self] record in
      state.record = record
      state.history = host.history(of: keyspace)
      let kept = try acceptedLoss(of: state, copying: origin) == nil ? record?.position : nil
      let position = kept ?? MirrorPosition(index: .zero, time: UnixTime.milliseconds)
      return MirrorRecord(of: origin, client: start.client, session: session, position: position)
    }
    try await confirm(origin, replacing: previous)
    report.isVersioned = isAtomic || host.replica.store.isVersioned(keyspace)
    log(origin, isNew: previous == nil, peer: peer)
  }

  /// Checks again, because clients could write until the record made the keyspace read-only, and takes the snapshot.
  private mutating func confirm(_ origin: MirrorOrigin, replacing previous: MirrorRecord?) async throws {
    do {
      var state = try await host.state(of: keyspace, channel: channel)
      state.record = previous
      state = try await host.undoingExpiry(in: state, of: keyspace, copying: origin)
      guard let loss = try acceptedLoss(of: state, copying: origin) else { return }
      report.loss = loss
      report.isUnrelated = loss == MirrorTargetState.otherContent
      do { report.snapshot = try await host.snapshot() } catch {
        throw SyncProtocolError(
          .refused, "--accept-loss needs a snapshot of the target, which failed: \(ClientFailure(error))")
      }
      let pending = MirrorHost.PendingLoss(session: session, snapshot: report.snapshot, previous: previous)
      host.pendingLosses.withLock { [keyspace] in $0[keyspace] = pending }
    } catch {
      // If this fails too, the next attach finds a mirror that has copied nothing, and makes the same checks.
      _ = try? await host.changeRecord(of: keyspace) { [session] in $0?.session == session ? previous : $0 }
      throw error
    }
  }

  private func log(_ origin: MirrorOrigin, isNew: Bool, peer: String) {
    let metadata: Logger.Metadata = ["client": "\(peer)", "source index": "\(origin.index.rawValue)"]
    let source = origin.identity.group
    if isNew {
      host.logger.notice("attached keyspace \(keyspace) as a mirror of group \(source)", metadata: metadata)
    } else {
      host.logger.info("resumed the mirror of keyspace \(keyspace) from group \(source)", metadata: metadata)
    }
    guard report.snapshot > .zero else { return }
    host.logger.warning(
      "--accept-loss may overwrite keyspace \(keyspace): \(report.loss); snapshot \(report.snapshot.rawValue) keeps its content",
      metadata: metadata)
  }

  /// The current record.
  /// - Throws: why this call no longer holds the keyspace.
  func record() throws -> MirrorRecord {
    let record = try start.owned(host.record(of: keyspace))
    guard record.session == session else { throw SyncProtocolError(StateMachine.Refusal.superseded) }
    return record
  }

  /// Checks the source of a round, and stores its upstream groups if they have changed.
  func accept(_ origin: MirrorOrigin) async throws {
    guard origin.channel == channel else {
      throw SyncProtocolError(.refused, "the source does not send the channel that the mirror has requested")
    }
    try checkDeadlines(of: origin, targetHasDeadlines: false)
    try await host.changeRecord(of: keyspace) { _ in
      var record = try record()
      if let reason = origin.refusal(by: identity, record: record) {
        throw SyncProtocolError(.refused, reason)
      }
      record.upstream = origin.upstream
      return record
    }
  }

  /// Stores the source's epoch. Call it before a round first changes the keyspace or the position, and no earlier: a first copy
  /// that the deletion guard refuses must leave the former history.
  func willReceive(_ origin: MirrorOrigin) async throws {
    let history = MirrorHistory.receiving(origin, by: try record(), stored: host.history(of: keyspace))
    if host.takePendingLoss(of: keyspace, by: session) != nil {
      try await withdrawReleases(replacedBy: origin)
    }
    try await host.store(history, of: keyspace)
  }

  /// Keeps `rollback` and `publish` from bringing back what `--accept-loss` discards.
  private func withdrawReleases(replacedBy origin: MirrorOrigin) async throws {
    guard let channel else { return }
    let note = VersionNote(
      session: session, time: UnixTime.milliseconds,
      writer: VersionNote.mirrorPrefix + "\(origin.identity.group)",
      message: "discarded by --accept-loss")
    let ledger = try await host.pool.run {
      let view = try host.replica.view()
      guard let versions = try view.versions(of: keyspace) else { return ReleaseLedger() }
      return origin.discardedReleases(
        among: versions, after: try view.moves(of: channel, in: keyspace), of: identity, by: note)
    }
    if !ledger.isEmpty { _ = try await host.replica.amendLedger(of: keyspace, by: ledger) }
  }

  /// Ends a round that has left the channel, at this stamp, equal to the source's.
  func didReceive(_ origin: MirrorOrigin, at stamp: ChannelStamp) async throws {
    // The source may fail at this very moment, and the failback needs the receipt.
    try await Task { try await host.storeReceipt(origin, at: stamp, of: keyspace, in: identity) }.value
  }

  /// Ends a round whose last chunk had no operations.
  func commit(_ position: MirrorPosition, fence: LogIndex) async throws {
    var batch = OperationBatch(
      keyspace: keyspace, kind: kind, session: session, fence: fence, operations: .none)
    batch.mirrorPosition = position
    try await host.commit(.operations(batch))
  }

  /// - Returns: `nil` if the copy loses nothing.
  /// - Throws: why the target refuses the source.
  private func acceptedLoss(of state: MirrorTargetState, copying origin: MirrorOrigin) throws -> String? {
    // A reconnect must not overwrite a target that an operator has promoted in the meantime.
    if start.resumes { _ = try start.owned(state.record) }
    if let loop = origin.refusal(by: identity, record: nil) { throw SyncProtocolError(.refused, loop) }
    try checkDeadlines(of: origin, targetHasDeadlines: state.hasDeadlines)
    let source = start.acceptsLoss ? origin : state.updated(origin)
    guard let loss = state.loss(copying: source, rootsDiffered: start.compares) else { return nil }
    guard start.acceptsLoss else { throw SyncProtocolError(.refused, MirrorOrigin.refusal(ofLoss: loss)) }
    return loss
  }

  private func checkDeadlines(of origin: MirrorOrigin, targetHasDeadlines: Bool) throws {
    let reason = origin.deadlineRefusal(
      targetHasDeadlines: targetHasDeadlines, isVersioned: report.isVersioned)
    if let reason { throw SyncProtocolError(.refused, reason) }
  }
}

extension MirrorMessage.Start {
  /// - Throws: why this client no longer holds the keyspace.
  func owned(_ record: MirrorRecord?) throws -> MirrorRecord {
    guard let record, record.client != MirrorDetachment.client else {
      throw SyncProtocolError(.refused, "keyspace \(keyspace) was detached")
    }
    guard record.client == client else {
      var reason = "another mirror process has taken over keyspace \(keyspace)"
      if channel != nil {
        reason +=
          ": a keyspace has one mirror at a time, and `mirror \(keyspace)` follows all of its channels"
      }
      throw SyncProtocolError(.refused, reason)
    }
    return record
  }
}
