/// Sessions: each operation is decided once, however often and over however many connections it is sent.
extension StateMachine {
  mutating func apply<T: StateTransaction>(
    _ batch: OperationBatch, of session: SessionID, isDraft: Bool = false, at index: LogIndex,
    to transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    var table = try transaction.sessionTable()
    table.advance(to: batch.time)
    if batch.fence > .zero,
      let refusal = transaction.drops.refusal(
        ofPushTo: batch.keyspace.deadlinesOwner ?? batch.keyspace, since: batch.fence)
    {
      try transaction.setSessionTable(table)
      return .refused(refusal)
    }
    let known = try transaction.session(session)
    let admission = table.admit(
      session, first: batch.firstOrdinal, count: batch.operations.count, fence: batch.fence, record: known,
      at: index)
    guard case .admitted(var record, let skipped) = admission else {
      try transaction.setSessionTable(table)
      if case .refused(let refusal) = admission { return .refused(refusal) }
      preconditionFailure("neither admitted nor refused")
    }
    let count = batch.operations.count - skipped
    var conflicts: [Ordinal] = []
    if count > 0 {
      let decision =
        isDraft
        ? try write(draft: batch, skipping: skipped, to: &transaction)
        : try apply(batch, skipping: skipped, to: &transaction)
      switch decision {
      case .refused(let refusal):
        try transaction.setSessionTable(table)
        return .refused(refusal)
      case .decided(let found):
        conflicts = found
        record.advance(by: count, conflicts: found, at: index)
      }
    }
    transaction.advanceMirror(by: batch)
    record.use(SessionUse(index: index, time: table.clock))
    if known == nil { table.records += 1 }
    try transaction.put(record)
    try transaction.setSessionTable(table)
    return .advanced(
      SessionAdvance(record: record, operations: count, conflicts: conflicts, skipped: skipped))
  }

  func open<T: StateTransaction>(
    _ opening: SessionOpening, at index: LogIndex, _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    var table = try transaction.sessionTable()
    table.advance(to: opening.time)
    let known = try transaction.session(opening.id)
    var refusal = table.refusal(of: opening, record: known)
    // An epoch needs no session. Without it, an election would hide from clients that older data directories were put back.
    let isEpoch = transaction.featureLevel >= .ledger && Epoch.isOpened(by: opening)
    if refusal == nil || refusal == .tooManySessions && isEpoch, let request = opening.writes {
      refusal = try write(request, as: opening.id, table, at: index, &transaction) ?? refusal
    }
    if let refusal {
      try transaction.setSessionTable(table)
      return .refused(refusal)
    }
    let use = SessionUse(index: index, time: table.clock)
    var record = known ?? SessionRecord(id: opening.id, used: use)
    (record.fence, record.used) = (index, use)
    if known == nil { table.records += 1 }
    try transaction.put(record)
    try transaction.setSessionTable(table)
    return .opened(record)
  }

  /// Bounds that are later than this entry's own time and index are reduced to them, so that no future use is expired.
  func expire<T: StateTransaction>(
    _ expiry: SessionExpiry, at index: LogIndex, _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    var table = try transaction.sessionTable()
    table.advance(to: expiry.now)
    table.idleSince = max(table.idleSince, min(expiry.idleSince, table.clock))
    table.usedBefore = max(table.usedBefore, min(expiry.usedBefore, index))
    let old = try transaction.sessions(
      usedBefore: min(expiry.forgetBefore, table.idleSince), limit: SessionExpiry.forgottenAtOnce)
    var forgotten = 0
    for record in old where table.isExpired(record.used) {
      try transaction.remove(record)
      forgotten += 1
    }
    table.records -= forgotten
    try transaction.setSessionTable(table)
    return .expired(forgotten: forgotten)
  }
}

extension SyncProtocolError {
  /// Maps the refusal of a session's command to the error that its peer receives.
  public init(_ refusal: StateMachine.Refusal) {
    let code: Code =
      switch refusal {
      case .version(_, .jobRunning): .busy
      case .wrongKind, .dropped, .control, .controlChanged, .migrating, .version: .refused
      case .sessionUnknown, .sessionExpired: .sessionExpired
      case .superseded, .gap: .sessionSuperseded
      case .busy, .revoked: .busy
      case .tooManySessions: .limit
      }
    self.init(code, "\(refusal)")
  }
}
