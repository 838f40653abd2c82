extension StateMachine {
  mutating func apply<T: StateTransaction>(
    migration command: MigrationCommand, at index: LogIndex, to transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let name = command.keyspace
    let key = ControlKey(kind: .migration, keyspace: name)
    if case .start(var record) = command.action {
      record.epoch = index
      return try start(record, in: name, &transaction)
    }
    guard
      let next = transaction.controls.migration(of: name)?.applying(
        command.action, of: command.epoch, at: index)
    else { return .refused(.controlChanged) }
    if let batch = command.batch {
      let decision =
        try batch.keyspace == name
        ? write(batch, skipping: 0, to: &transaction)
        : writeDeadlines(batch, of: name, skipping: 0, &transaction)
      switch decision {
      case .refused(let refusal): return .refused(refusal)
      case .decided(let conflicts): return .applied(operations: batch.operations.count, conflicts: conflicts)
      }
    }
    if case .settle(let session, let ordinal, let isConflict) = command.action {
      let use = SessionUse(index: index, time: command.time)
      return try settle(ordinal, of: session, isConflict: isConflict, use, &transaction)
    }
    // A keyspace that has left keeps its record, which tells clients where the data is.
    let value = next.isFinished && next.owner == .group ? nil : next.encode()
    if let value, let refusal = transaction.controls.refusal(toStore: value, for: key) {
      return .refused(refusal)
    }
    transaction.setControl(value, for: key)
    return .none
  }

  private func start<T: StateTransaction>(
    _ record: MigrationRecord, in name: KeyspaceName, _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let key = ControlKey(kind: .migration, keyspace: name)
    guard transaction.control(key) == nil else { return .refused(.controlChanged) }
    guard transaction.control(ControlKey(kind: .mirror, keyspace: name)) == nil else {
      return .refused(.control("keyspace \(name) is a mirror: detach it before you migrate it"))
    }
    guard try transaction.history(of: name) == nil else {
      return .refused(
        .control("keyspace \(name) is versioned, so it cannot be migrated: use another keyspace"))
    }
    if let reason = record.plan.refusal(ofDeadlinesIn: name), try transaction.hasDeadlines(name) {
      return .refused(.control(reason))
    }
    if let refusal = transaction.controls.refusal(toStore: record.encode(), for: key) {
      return .refused(refusal)
    }
    switch try transaction.keyspace(named: name)?.kind {
    case nil: _ = try transaction.createKeyspace(name, kind: .plain)
    case .directory: return .refused(.wrongKind(name, is: .directory))
    case .plain: break
    }
    transaction.setControl(record.encode(), for: key)
    return .none
  }

  private func settle<T: StateTransaction>(
    _ ordinal: Ordinal, of session: SessionID, isConflict: Bool, _ use: SessionUse, _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    var table = try transaction.sessionTable()
    table.advance(to: use.time)
    let known = try transaction.session(session)
    switch table.admit(session, first: ordinal, count: 1, fence: .zero, record: known, at: use.index) {
    case .refused(let refusal): return .refused(refusal)
    case .admitted(var record, let skipped):
      if skipped == 0 { record.advance(by: 1, conflicts: isConflict ? [ordinal] : [], at: use.index) }
      record.use(SessionUse(index: use.index, time: table.clock))
      if known == nil { table.records += 1 }
      try transaction.put(record)
      try transaction.setSessionTable(table)
      return .none
    }
  }
}

extension ControlTable {
  /// Why a migration does not let a client write this batch to the group.
  func migrationRefusal(of batch: OperationBatch) -> StateMachine.Refusal? {
    let name = batch.keyspace.deadlinesOwner ?? batch.keyspace
    guard let record = migration(of: name) else { return nil }
    let bytes = batch.operations.bytes
    if batch.isExpiry {
      return batch.operations.allSatisfy { record.expires(bytes[$0.key]) } ? nil : .migrating(name)
    }
    guard record.writeRoute == .group else { return .migrating(name) }
    if batch.setsDeadline, let reason = record.plan.refusal(ofNewDeadlineIn: name) { return .control(reason) }
    let outside = batch.operations.first { !record.plan.contains(bytes[$0.key]) }
    return outside.map { .control(record.exclusion(of: bytes[$0.key])) }
  }

  package func migrationRefusal(toDrop name: KeyspaceName) -> StateMachine.Refusal? {
    guard migration(of: name)?.isFinished == false else { return nil }
    return .control("keyspace \(name) is being migrated: run `streamdiff migrate finish` before you drop it")
  }
}

extension OperationBatch {
  /// Whether this is the leader's deletion of keys that are due.
  fileprivate var isExpiry: Bool {
    session == nil && operations.hasDeadlines && !keyspace.isHidden
      && operations.allSatisfy { $0.kind == .delete && $0.deadline != nil }
  }

  fileprivate var setsDeadline: Bool {
    usesDeadlines && operations.contains { $0.kind == .put && ($0.deadline != nil || keyspace.isHidden) }
  }
}

extension SessionTable {
  /// The answer to a single write that must not be forwarded to a store: a repetition, or one that its session refuses.
  /// - Returns: `nil` if the write is the next of its session.
  package func answer(to ordinal: Ordinal, of session: SessionID, record: SessionRecord?) -> StateMachine
    .Outcome?
  {
    switch admit(session, first: ordinal, count: 1, fence: .zero, record: record, at: .zero) {
    case .refused(let refusal): .refused(refusal)
    case .admitted(_, skipping: 0): nil
    case .admitted(let record, _): .advanced(.init(record: record, operations: 0, conflicts: [], skipped: 1))
    }
  }
}
