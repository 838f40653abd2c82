import StreamDiffCore

/// The records to which one transaction gives the place of a committed record.
///
/// A collection or a healing may change that place before the commit, and then remove its pack. The commit therefore looks at the
/// sources again if any batch was written meanwhile.
///
/// The history takes over the place of a replaced piece, and a revert gives it back. Neither reads the piece, because
/// its key already holds its SHA-256. Damage there stays unnoticed until the scrub or a reader meets it.
struct SharedPlaces {
  private struct Share {
    /// The store key of the committed digest record.
    let source: [UInt8]
    let keyspace: UInt32
    let key: [UInt8]
    let record: StoredDigest
  }

  private var shares: [Share] = []
  /// The engine's generation before the transaction's first read.
  private let generation: UInt64

  init(of engine: PackedEngine?) { generation = engine?.leases.generation ?? 0 }

  var lastPlace: PackPlace? { shares.last?.record.place }

  mutating func add(_ record: StoredDigest, at key: [UInt8], in keyspace: UInt32, from source: [UInt8]) {
    shares.append(Share(source: source, keyspace: keyspace, key: key, record: record))
  }

  /// Corrects the records in a sealed batch whose sources have moved. Call it under the lock of commits.
  /// - Returns: the shared places that the batch then has.
  func settle(in batch: any EngineBatch, _ overlay: TransactionOverlay, of engine: PackedEngine)
    throws(StorageError) -> [PlacedDigest]
  {
    let mayHaveMoved = engine.leases.generation != generation
    var settled: [PlacedDigest] = []
    for share in shares {
      // The transaction may have changed the entry again.
      guard case .present(let final)? = share.key.withBytes({ overlay.find($0, in: share.keyspace) }),
        final.place == share.record.place
      else { continue }
      let key = StoreKey.prefix(.digests, share.keyspace) + share.key
      let record = mayHaveMoved ? try follow(share, to: key, in: batch, engine.base.latest) : share.record
      if let place = record.place { settled.append(PlacedDigest(key: key, record: record, place: place)) }
    }
    return settled
  }

  private func follow(_ share: Share, to key: [UInt8], in batch: any EngineBatch, _ reads: any EngineReads)
    throws(StorageError) -> StoredDigest
  {
    var record = share.record
    record.place = try reads.digestRecord(at: share.source)?.place
    guard record.place != share.record.place else { return record }
    key.withBytes { key in record.withBytes { batch.put(key, $0) } }
    guard record.place == nil else { return record }
    // A healing has stored the piece in the database.
    guard let entry = try reads.value(of: share.source.withBytes { StoreKey.moving($0, to: .entries) }) else {
      throw StorageError(
        .damaged, path: reads.path, "a digest record has neither a pack location nor an entry")
    }
    let check = StoredEntry.withCheck(of: record.digest) { Array($0) }
    batch.put(key.withBytes { StoreKey.moving($0, to: .entries) }, check + entry.dropFirst(check.count))
    return record
  }
}
