import StreamDiffCore
import Synchronization

extension StateStore {
  private struct Healed {
    /// The key of its digest record.
    let key: [UInt8]
    let record: StoredDigest
    /// `nil` if the record has a place.
    let value: [UInt8]?
  }

  /// Stores intact bytes in place of damaged values. No digest changes, so this needs no log entry. It is durable after a flush.
  /// Bytes with another digest are ignored, and so is an entry that has changed meanwhile.
  /// - Returns: how many values were stored.
  package func heal(_ values: [(damaged: DamagedValue, bytes: [UInt8])]) throws(StorageError) -> Int {
    let engine = try current().0
    var hash = SHA256()
    var pieces = PieceBuffer()
    var healed: [Healed] = []
    for (damaged, bytes) in values {
      let (key, keyspace) = (damaged.storedKey, damaged.storedKeyspace)
      let record = StoredDigest(
        digest: EntryDigest.of(key: key, value: bytes, using: &hash), valueBytes: bytes.count)
      let stored = StoreKey.prefix(.digests, keyspace.id) + key
      if engine.packs?.takes(key: key.span.bytes, valueBytes: bytes.count, in: keyspace) == true {
        healed.append(Healed(key: stored, record: bytes.withBytes { pieces.add($0, record) }, value: nil))
      } else {
        healed.append(Healed(key: stored, record: record, value: bytes))
      }
    }
    guard let packs = engine.packs else { return try write(healed, pieces, at: nil, to: engine) }
    var count = 0
    try packs.store(pieces) { (start) throws(StorageError) in
      count = try write(healed, pieces, at: start, to: engine)
    }
    return count
  }

  private func write(
    _ values: [Healed], _ pieces: PieceBuffer, at start: PackWriter.Start?, to engine: any StateEngine
  ) throws(StorageError) -> Int {
    // No commit comes between the comparison and the write. Otherwise healing could bring back a deleted entry.
    try trees.withLock { (_) throws(StorageError) in
      try checkUsable()
      let batch = engine.makeBatch()
      var count = 0
      for healed in values
      where try engine.latest.digestRecord(at: healed.key)?.digest == healed.record.digest {
        let entryKey = healed.key.withBytes { StoreKey.moving($0, to: .entries) }
        if let value = healed.value {
          batch.put(entryKey, StoredEntry.withCheck(of: healed.record.digest) { Array($0) } + value)
        } else {
          batch.delete(entryKey)
        }
        healed.key.withBytes { pieces.put(healed.record, at: $0, in: batch, from: start) }
        count += 1
      }
      do throws(StorageError) { try engine.writeForRepair(batch) } catch { throw stopped(by: error) }
      return count
    }
  }
}
