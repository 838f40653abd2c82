import StreamDiffCore
import StreamDiffStorage

/// Writes one keyspace of a backup into a new state. Calls block.
struct KeyspaceRestore: Sendable {
  /// Large enough to repay the sync of a pack that each batch takes.
  private static let batchBytes = 4 << 20

  private let store: StateStore
  private let base: EntryID
  private let record: KeyspaceRecord
  private let index: DeadlineIndex?

  /// Creates the keyspace, and the two for its deadlines if it has any.
  /// - Parameter isVersioned: whether it gets versions, which record an unfinished push themselves.
  init(_ keyspace: SnapshotManifest.Keyspace, isVersioned: Bool, in store: StateStore, at base: EntryID)
    throws
  {
    self.store = store
    self.base = base
    let transaction = try store.transaction()
    record = try transaction.createKeyspace(keyspace.name, kind: keyspace.kind)
    if keyspace.hasUnfinishedPush, !isVersioned {
      let mark = PushMark(on: keyspace.name, session: .random(), at: base.index)
      try transaction.setWriter(mark.record, of: PushMark.recordName(of: keyspace.name))
    }
    if keyspace.deadlines != nil {
      index = DeadlineIndex(
        of: keyspace.name,
        deadlines: try transaction.createKeyspace(keyspace.name.deadlines, kind: .plain),
        expiries: try transaction.createKeyspace(keyspace.name.expiries, kind: .plain))
    } else {
      index = nil
    }
    try store.commit(transaction, appliedIndex: base.index, term: base.term)
  }

  func write(entries batch: @escaping RestoreSource.Batch) throws {
    try write(batch) { key, value, digest, transaction in
      try transaction.put(key: key, value: value, digest: digest, in: record)
    }
  }

  /// Writes the pieces of a batch to a pack. Several calls may run at once, also during a `commit`.
  func pack(_ batch: RestoreSource.Batch) throws -> PackedEntries {
    var entries: PackedEntries = PackedEntries(of: record)
    try batch { key, value, digest in entries.add(key: key, value: value, digest: digest) }
    try entries.write(to: store)
    return entries
  }

  func commit(_ entries: PackedEntries) throws { try entries.commit(to: store, at: base) }

  /// Writes entries of `NAME@deadlines`, and derives those of `NAME@expiries`.
  /// - Returns: how many of the deadlines are at most `time`.
  func write(deadlines batch: @escaping RestoreSource.Batch, countingUntil time: KeyDeadline) throws -> Int {
    var hasher = SHA256()
    var due = 0
    try write(batch) { key, value, digest, transaction in
      guard let index, let deadline = KeyDeadline(bytes: value) else {
        throw ClientFailure(.verification, "the backup has an invalid deadline in keyspace \(record.name)")
      }
      try transaction.put(key: key, value: value, digest: digest, in: index.deadlines)
      let (expiry, owner) = DeadlineIndex.expiry(of: key.withUnsafeBufferPointer { Array($0) }, at: deadline)
      try transaction.put(
        key: expiry.span, value: owner.span,
        digest: EntryDigest.of(key: expiry, value: owner, using: &hasher),
        in: index.expiries)
      if deadline <= time { due += 1 }
    }
    return due
  }

  private func write(
    _ batch: @escaping RestoreSource.Batch,
    with put: (_ key: Span<UInt8>, _ value: Span<UInt8>, Digest, StateStoreTransaction) throws -> Void
  ) throws {
    var transaction = try store.transaction()
    try batch { key, value, digest in
      try put(key, value, digest, transaction)
      guard transaction.byteCount >= Self.batchBytes else { return }
      try store.commit(transaction, appliedIndex: base.index, term: base.term)
      transaction = try store.transaction()
    }
    try store.commit(transaction, appliedIndex: base.index, term: base.term)
  }
}
