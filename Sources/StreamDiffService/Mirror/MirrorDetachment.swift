import Logging
import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire

/// Makes a mirror's target writable, and records the content that it had at that moment.
///
/// It stops the mirror's session, stores the root, and only then removes the mirror record. The keyspace does not change in
/// between. A detach that is interrupted leaves it read-only, and can be repeated.
///
/// Until a client has written to the target, a new mirror process attaches it again. The mirror's service should
/// therefore be disabled first.
struct MirrorDetachment {
  /// The client of a mirror record while it is being detached.
  static let client = SessionID(high: 0, low: 0)

  let host: MirrorHost
  let request: MirrorMessage.Start
  let peer: String

  private var keyspace: KeyspaceName { request.keyspace }

  func run() async throws -> MirrorMessage.Progress {
    try await host.replica.waitForLeader()
    try await host.replica.waitUntilCurrent()
    guard let record = host.record(of: keyspace) else {
      guard host.replica.store.keyspace(named: keyspace) != nil else {
        throw GRPCStatus(missing: keyspace)
      }
      return MirrorMessage.Progress(index: .zero)
    }
    if request.resumes, record.position.index == .zero {
      if isAllowed(record), let loss = host.takePendingLoss(of: keyspace, by: record.session) {
        return try await undo(loss)
      }
      try await undoAttach()
      return MirrorMessage.Progress(index: .zero)
    }
    for _ in 0..<MirrorHost.attempts {
      if let progress = try await detach() { return progress }
    }
    throw MirrorHost.contention
  }

  /// Returns the target to its state before `--accept-loss`, so that the next mirror is checked again, and needs no snapshot.
  private func undo(_ loss: MirrorHost.PendingLoss) async throws -> MirrorMessage.Progress {
    var progress = MirrorMessage.Progress(index: .zero)
    let last = try await host.changeRecord(of: keyspace) { $0?.session == loss.session ? loss.previous : $0 }
    guard last?.session == loss.session else { return progress }
    try await host.commit(SnapshotMark.delete(loss.snapshot).command)
    host.logger.notice(
      "the copy to keyspace \(keyspace) was refused, so snapshot \(loss.snapshot.rawValue) is deleted",
      metadata: ["client": "\(peer)"])
    progress.attached = MirrorMessage.Attached()
    progress.attached?.snapshot = loss.snapshot
    return progress
  }

  /// Releases the target of a first copy that the deletion guard refused, unless a mirror has written the keyspace.
  private func undoAttach() async throws {
    if let history = host.history(of: keyspace), history.detachedRoot == nil { return }
    let last = try await host.changeRecord(of: keyspace) { isAllowed($0) ? nil : $0 }
    guard isAllowed(last) else { return }
    host.logger.notice(
      "detached keyspace \(keyspace), because its first copy was refused", metadata: ["client": "\(peer)"])
  }

  /// - Returns: `nil` if another call has replaced the record in the meantime.
  private func detach() async throws -> MirrorMessage.Progress? {
    let session = SessionID.random()
    let last = try await host.changeRecord(of: keyspace) { record in
      guard var stopped = record, isAllowed(record) else { return record }
      stopped.client = Self.client
      stopped.session = session
      return stopped
    }
    var progress = MirrorMessage.Progress(index: last?.position.index ?? .zero)
    guard let last, isAllowed(last) else { return progress }
    var history = MirrorHistory.current(host.history(of: keyspace), record: last) ?? .init(attaching: last)
    // A history that still has a root belongs to an earlier mirror, and this one has changed nothing.
    if history.detachedRoot == nil, let root = try await root() {
      let isComplete = host.hasHadDeadlines(keyspace) && history.index == last.position.index
      history.detach(with: root, at: host.replica.store.appliedIndex, isComplete: isComplete)
    }
    guard host.record(of: keyspace)?.session == session else { return nil }
    await guardMoves(detaching: history)
    let isStored = try await host.store(history, of: keyspace)
    let removed = try await host.changeRecord(of: keyspace) { $0?.session == session ? nil : $0 }
    guard removed?.session == session else { return nil }
    // In a full control table, the history takes the place of the mirror record.
    if !isStored, try await !host.store(history, of: keyspace) { host.warnOfMissingHistory(of: keyspace) }
    progress.isUnfinished = last.position.index == .zero
    log(last)
    return progress
  }

  /// - Returns: `nil` if this replica cannot read the keyspace's tree. Damage must not prevent a failover.
  private func root() async throws -> Digest? {
    do { return try await host.state(of: keyspace).root } catch {
      try await host.replica.waitUntilCurrent()
      host.logger.warning("cannot record the content of keyspace \(keyspace) at its detach: \(error)")
      return nil
    }
  }

  /// Damage must not prevent a failover. A later mirror then finds no receipts for the channels.
  private func guardMoves(detaching history: MirrorHistory) async {
    do { try await host.guardMoves(in: keyspace, detaching: history) } catch {
      host.logger.warning("cannot record the channels of keyspace \(keyspace) at its detach: \(error)")
    }
  }

  private func isAllowed(_ record: MirrorRecord?) -> Bool {
    !request.resumes || record?.client == request.client
  }

  private func log(_ last: MirrorRecord) {
    let event = "detached keyspace \(keyspace) from group \(last.source)"
    let metadata: Logger.Metadata = ["client": "\(peer)"]
    if last.position.index == .zero {
      host.logger.warning("\(event) before its first copy was complete", metadata: metadata)
    } else {
      host.logger.notice("\(event) at source index \(last.position.index.rawValue)", metadata: metadata)
    }
  }
}
