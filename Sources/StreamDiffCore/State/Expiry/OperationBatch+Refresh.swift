extension OperationBatch {
  /// A larger refresh counts as new data, since it passes through the log.
  private static let refreshBytes = 64 << 10

  /// Whether this is a single write that can change a key's deadline and nothing else.
  var isRefresh: Bool {
    guard operations.count == 1, fence == .zero, operations.bytes.count <= Self.refreshBytes else {
      return false
    }
    return keyspace.deadlinesOwner == nil ? repeatsValue : operations.contains { $0.kind == .put }
  }

  /// Whether this is one put with a deadline that expects the very value that it writes. Every release with deadlines applies it
  /// alike, so it is the form of a change of the deadline that depends on the value.
  var repeatsValue: Bool {
    guard operations.count == 1, operations.hasDeadlines, !keyspace.isHidden else { return false }
    return operations.contains { operation in
      guard operation.kind == .put, case .digest(let expected) = operation.expectation else { return false }
      var hash = SHA256()
      let (key, value) = (Array(operations.bytes[operation.key]), Array(operations.bytes[operation.value]))
      return EntryDigest.of(key: key, value: value, using: &hash) == expected
    }
  }
}

extension Command {
  /// The deadline that this command set, if it is that single write of the session.
  package func deadline(setBy session: SessionID, _ ordinal: Ordinal) -> KeyDeadline? {
    guard case .operations(let batch) = self, batch.session == session, batch.firstOrdinal == ordinal,
      let put = batch.operations.first(where: { $0.kind == .put })
    else { return nil }
    return batch.keyspace.isHidden
      ? KeyDeadline(bytes: Array(batch.operations.bytes[put.value])) : put.deadline
  }
}
