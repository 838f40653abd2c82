package import StreamDiffCore

/// Entries for a restore whose pieces are compressed, written and synced before their transaction begins. Several threads can
/// therefore prepare them at once.
///
/// Nothing keeps their pack from a collection, so they are only for a state that no replica runs on.
package struct PackedEntries: Sendable {
  private let keyspace: KeyspaceRecord
  /// Large enough for a repository's batch.
  private var pieces: PieceBuffer = PieceBuffer(capacity: 6 << 20)
  private var placed: [(key: [UInt8], record: StoredDigest)] = []
  private var others: [(key: [UInt8], value: [UInt8], digest: Digest)] = []
  /// `nil` if no pack has taken the pieces. The engine then stores them.
  private var start: PackWriter.Start?

  package init(of keyspace: KeyspaceRecord) { self.keyspace = keyspace }

  package mutating func add(key: Span<UInt8>, value: Span<UInt8>, digest: Digest) {
    let owned: [UInt8] = key.withRawBytes { Array($0) }
    guard PackPolicy.packs(key: key.bytes, valueBytes: value.count, in: keyspace.kind) else {
      return others.append((owned, value.withRawBytes { Array($0) }, digest))
    }
    let record: StoredDigest = StoredDigest(digest: digest, valueBytes: value.count)
    placed.append((owned, value.withRawBytes { pieces.add($0, record) }))
  }

  /// Makes the pieces durable. Blocks.
  package mutating func write(to store: StateStore) throws(StorageError) {
    start = try store.current().0.packs?.append(pieces)
  }

  /// Writes the records, in a transaction of their own.
  package func commit(to store: StateStore, at base: EntryID) throws(StorageError) {
    let transaction: StateStoreTransaction = try store.transaction()
    for entry in others {
      let (key, value): ([UInt8], [UInt8]) = (entry.key, entry.value)
      try transaction.put(key: key.span, value: value.span, digest: entry.digest, in: keyspace)
    }
    transaction.put(placed, of: pieces, in: keyspace)
    try store.commit(transaction, appliedIndex: base.index, term: base.term, piecesAt: start)
  }
}
