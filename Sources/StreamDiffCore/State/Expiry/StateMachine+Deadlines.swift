/// Writes to keyspaces with deadlines. None of this reads a clock: the proposer has put every time into the operations.
extension StateMachine {
  /// Applies a batch to a keyspace that has deadlines, or gets its first one.
  mutating func write<T: StateTransaction>(
    _ batch: OperationBatch, skipping skipped: Int, to keyspace: KeyspaceRecord, with known: DeadlineIndex?,
    _ transaction: inout T
  ) throws(T.StoreError) -> Decision {
    guard keyspace.kind == .plain else { return .refused(.wrongKind(keyspace.name, is: keyspace.kind)) }
    var index = known
    let bytes = batch.operations.bytes.span
    var digests = PutDigests(of: batch.operations, skipping: skipped)
    var conflicts: [Ordinal] = []
    for (offset, operation) in batch.operations.enumerated().dropFirst(skipped) {
      let key = bytes.extracting(operation.key)
      let ownKey = [UInt8](copying: key)
      let old: KeyDeadline? = if let index { try transaction.deadline(of: ownKey, in: index) } else { nil }
      let isStaleExpiry = operation.kind == .delete && operation.deadline != nil && operation.deadline != old
      guard !isStaleExpiry, try Self.holds(operation.expectation, of: key, in: keyspace, &transaction) else {
        conflicts.append(batch.firstOrdinal + UInt64(offset))
        continue
      }
      switch operation.kind {
      case .put:
        let digest = digests.digest(of: operation, in: bytes, using: &hasher)
        try transaction.put(key: key, value: bytes.extracting(operation.value), digest: digest, in: keyspace)
        if index == nil, operation.deadline != nil {
          index = try transaction.createDeadlineIndex(of: keyspace.name)
        }
        try index?.set(operation.deadline, replacing: old, of: ownKey, in: &transaction, &hasher)
      case .delete:
        try transaction.delete(key: key, in: keyspace)
        try index?.set(nil, replacing: old, of: ownKey, in: &transaction, &hasher)
        if operation.deadline != nil { transaction.didExpireKey() }
      }
    }
    return .decided(conflicts: conflicts)
  }

  /// Applies a batch that is addressed to `NAME@deadlines`, and leaves the values alone. A put sets a key's deadline, and a
  /// deletion removes it. An operation is a conflict if `NAME` lacks its key, or if its value is no deadline.
  mutating func writeDeadlines<T: StateTransaction>(
    _ batch: OperationBatch, of name: KeyspaceName, skipping skipped: Int, _ transaction: inout T
  ) throws(T.StoreError) -> Decision {
    let keyspace = try transaction.keyspace(named: name)
    if let keyspace, keyspace.kind != .plain { return .refused(.wrongKind(name, is: keyspace.kind)) }
    var index = try transaction.deadlineIndex(of: name)
    let bytes = batch.operations.bytes.span
    var conflicts: [Ordinal] = []
    for (offset, operation) in batch.operations.enumerated().dropFirst(skipped) {
      let key = [UInt8](copying: bytes.extracting(operation.key))
      let new = KeyDeadline(bytes: bytes.extracting(operation.value))
      let old: KeyDeadline? = if let index { try transaction.deadline(of: key, in: index) } else { nil }
      let oldDigest = old.map { EntryDigest.of(key: key, value: $0.bytes, using: &hasher) }
      guard let keyspace, operation.kind == .delete || new != nil, operation.deadline == nil,
        operation.expectation.holds(for: oldDigest), try transaction.contains(key, in: keyspace)
      else {
        conflicts.append(batch.firstOrdinal + UInt64(offset))
        continue
      }
      if index == nil, new != nil { index = try transaction.createDeadlineIndex(of: name) }
      try index?.set(new, replacing: old, of: key, in: &transaction, &hasher)
    }
    return .decided(conflicts: conflicts)
  }
}

extension StateTransaction {
  fileprivate mutating func contains(_ key: [UInt8], in keyspace: KeyspaceRecord) throws(StoreError) -> Bool {
    try digest(of: key.span, in: keyspace) != nil
  }
}

extension OperationBatch {
  /// Whether the batch needs `FeatureLevel.deadlines`.
  package var usesDeadlines: Bool { operations.hasDeadlines || keyspace.isHidden }
}

extension Operation {
  /// Deletes a key if it still has this deadline.
  package init(expiring key: [UInt8], at deadline: KeyDeadline) {
    self.init(key: key, change: .delete)
    self.deadline = deadline
  }

  /// - Parameter deadline: `nil` for a key that does not expire.
  package init(key: [UInt8], expectation: Expectation = .any, value: [UInt8], deadline: KeyDeadline?) {
    self.init(key: key, expectation: expectation, change: .put(value: value))
    self.deadline = deadline
  }

  /// For a batch that is addressed to `KeyspaceName.deadlines`.
  /// - Parameter deadline: `nil` removes the key's deadline.
  package init(settingDeadline deadline: KeyDeadline?, of key: [UInt8]) {
    self.init(key: key, change: deadline.map { .put(value: $0.bytes) } ?? .delete)
  }
}
