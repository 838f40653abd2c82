import StreamDiffCore

/// The session data that a state must have, by the rules of `SessionTable`.
struct ModelSessions: Equatable {
  private(set) var table = SessionTable()
  private(set) var records: [SessionID: SessionRecord] = [:]
  private var writers: [KeyspaceName: KeyspaceWriter] = [:]
  /// Sessions that left or lost a keyspace and were not opened since.
  private var revoked: Set<SessionID> = []
  private var drops: [KeyspaceName: LogIndex] = [:]

  enum Admission {
    case refused(StateMachine.Refusal)
    case admitted(SessionRecord, skipping: Int)
  }

  mutating func admit(_ batch: OperationBatch, of id: SessionID, at index: LogIndex) -> Admission {
    table.clock = max(table.clock, batch.time)
    if batch.fence > .zero, batch.fence < drops[batch.keyspace] ?? .zero {
      return .refused(.dropped(batch.keyspace))
    }
    guard let record = records[id] else {
      guard batch.fence == .zero, batch.firstOrdinal == Ordinal(1) else { return .refused(.sessionUnknown) }
      return .admitted(
        SessionRecord(id: id, used: SessionUse(index: index, time: table.clock)), skipping: 0)
    }
    if isExpired(record) { return .refused(.sessionExpired) }
    if revoked.contains(id) { return .refused(.revoked) }
    if batch.fence != record.fence { return .refused(.superseded) }
    let expected = record.lastOrdinal + 1
    if batch.firstOrdinal > expected {
      return .refused(.gap(expected: expected, found: batch.firstOrdinal))
    }
    return .admitted(record, skipping: min(Int(expected - batch.firstOrdinal), batch.operations.count))
  }

  /// The record after `count` more operations, some of them conflicts.
  mutating func decided(
    _ record: SessionRecord, count: Int, conflicts: [Ordinal], at index: LogIndex
  ) -> SessionRecord {
    var record = record
    for _ in 0..<count {
      record.lastOrdinal = record.lastOrdinal + 1
      let isConflict = conflicts.contains(record.lastOrdinal)
      record.conflictMask = record.conflictMask << 1 | (isConflict ? 1 : 0)
      record.conflicts += isConflict ? 1 : 0
      record.appliedIndex = index
    }
    // A use is recorded if the last recorded one is 50 ms old.
    if table.clock >= record.used.time + .milliseconds(50) {
      record.used = SessionUse(index: index, time: table.clock)
    }
    store(record)
    return record
  }

  /// - Parameter intoMirror: whether the keyspace that the session wants to write is a mirror.
  mutating func open(_ opening: SessionOpening, at index: LogIndex, intoMirror: Bool) -> StateMachine.Outcome
  {
    table.clock = max(table.clock, opening.time)
    let known = records[opening.id]
    if let known, isExpired(known) { return .refused(.sessionExpired) }
    if known == nil && opening.resumes { return .refused(.sessionUnknown) }
    if intoMirror { return .refused(.byControlRecord) }
    if let request = opening.writes {
      if let writer = writers[request.keyspace], writer.session != opening.id,
        let record = records[writer.session],
        record.fence == writer.fence
      {
        if !isExpired(record), table.clock < record.used.time + .seconds(30) {
          return .refused(.busy(request.keyspace, writer: writer.name))
        }
        revoke(record)
      }
      writers[request.keyspace] = KeyspaceWriter(session: opening.id, fence: index, name: request.writer)
    }
    revoked.remove(opening.id)
    let use = SessionUse(index: index, time: table.clock)
    var record = known ?? SessionRecord(id: opening.id, used: use)
    (record.fence, record.used) = (index, use)
    store(record)
    return .opened(record)
  }

  mutating func leave(_ leave: WriterLeave) -> StateMachine.Outcome {
    table.clock = max(table.clock, leave.time)
    if let writer = writers[leave.keyspace], writer.session == leave.session, writer.fence == leave.fence {
      writers[leave.keyspace] = nil
      if let record = records[writer.session], record.fence == writer.fence { revoke(record) }
    }
    return .none
  }

  mutating func drop(_ name: KeyspaceName, at index: LogIndex) {
    writers[name] = nil
    drops[name] = index
  }

  /// Revokes the keyspace's writer and the session of its previous mirror.
  mutating func changeMirror(of name: KeyspaceName, from previous: SessionID?) {
    if let record = previous.flatMap({ records[$0] }) { revoke(record) }
    if let writer = writers[name] {
      _ = leave(WriterLeave(name, session: writer.session, fence: writer.fence))
    }
  }

  /// Records the outcome of a write that a migration forwarded. A refusal does not even move the clock.
  mutating func settle(_ write: OperationBatch, of id: SessionID, isConflict: Bool, at index: LogIndex)
    -> StateMachine.Outcome
  {
    var next = self
    switch next.admit(write, of: id, at: index) {
    case .refused(let refusal): return .refused(refusal)
    case .admitted(let record, let skipped):
      _ = next.decided(
        record, count: 1 - skipped, conflicts: isConflict ? [write.firstOrdinal] : [], at: index)
      self = next
      return .none
    }
  }

  private mutating func revoke(_ record: SessionRecord) {
    revoked.insert(record.id)
    records[record.id]?.fence = .maximum
  }

  mutating func expire(_ expiry: SessionExpiry, at index: LogIndex) -> StateMachine.Outcome {
    table.clock = max(table.clock, expiry.now)
    table.idleSince = max(table.idleSince, min(expiry.idleSince, table.clock))
    table.usedBefore = max(table.usedBefore, min(expiry.usedBefore, index))
    let limit = min(expiry.forgetBefore, table.idleSince)
    let old = records.values.filter { $0.used.time < limit && isExpired($0) }
    for record in old {
      records[record.id] = nil
      revoked.remove(record.id)
    }
    table.records = records.count
    return .expired(forgotten: old.count)
  }

  private mutating func store(_ record: SessionRecord) {
    records[record.id] = record
    table.records = records.count
  }

  private func isExpired(_ record: SessionRecord) -> Bool {
    record.used.time < table.idleSince && record.used.index < table.usedBefore
  }
}
