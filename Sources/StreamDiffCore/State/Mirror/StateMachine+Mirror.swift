extension ControlTable {
  /// Refuses a change to a mirror's target, unless it comes from the mirror's session.
  package func mirrorRefusal(toChange keyspace: KeyspaceName, by session: SessionID? = nil) -> StateMachine
    .Refusal?
  {
    guard let record = mirror(of: keyspace), record.session != session else { return nil }
    return .control(
      "keyspace \(keyspace) is a read-only mirror of group \(record.source): change it there, or run `mirror --detach`"
    )
  }
}

extension StateTransaction {
  /// Refuses a change to a mirror's target, unless it comes from the mirror's session.
  package func mirrorRefusal(toChange keyspace: KeyspaceName, by session: SessionID? = nil) -> StateMachine
    .Refusal?
  {
    controls.mirrorRefusal(toChange: keyspace, by: session)
  }

  /// Stores the position that an applied batch carries.
  mutating func advanceMirror(by batch: OperationBatch) {
    guard let position = batch.mirrorPosition else { return }
    advanceMirror(of: batch.keyspace.deadlinesOwner ?? batch.keyspace, to: position, by: batch.session)
  }

  /// Stores a position if it comes from the mirror's session.
  mutating func advanceMirror(of keyspace: KeyspaceName, to position: MirrorPosition, by session: SessionID?)
  {
    guard var record = controls.mirror(of: keyspace), record.session == session else { return }
    record.position = position
    setControl(record.encode(), for: ControlKey(kind: .mirror, keyspace: keyspace))
  }
}

extension StateMachine {
  /// Attaches, takes over or detaches a mirror. The previous writer's operations in flight are refused from here on.
  func changeMirror<T: StateTransaction>(_ update: ControlUpdate, _ transaction: inout T) throws(T.StoreError)
    -> Outcome
  {
    guard let keyspace = update.key.keyspace else { return .refused(.control("a mirror needs a keyspace")) }
    if update.value != nil, transaction.control(ControlKey(kind: .migration, keyspace: keyspace)) != nil {
      return .refused(
        .control("keyspace \(keyspace) has a migration: end it before mirroring into the keyspace"))
    }
    let previous = transaction.controls.mirror(of: keyspace)?.session
    let outcome = update.apply(to: &transaction.controls)
    guard previous != transaction.controls.mirror(of: keyspace)?.session else { return outcome }
    if let previous, var record = try transaction.session(previous) {
      record.fence = SessionRecord.revoked
      try transaction.put(record)
    }
    try endTurn(ofWriterOf: keyspace, &transaction)
    return outcome
  }
}
