import StreamDiffCore

/// Writes the readable entries of a damaged state into new files, as the base of a repair.
///
/// RocksDB can neither read past a bad block nor compact it away, so a state that shares the file by a hard link is damaged
/// too. Salvage leaves out what it cannot read or verify, and the repair fetches that like any other difference. The new
/// state is consistent after each step.
///
/// Packs are linked, and a verified piece keeps its place. `PackCollector.salvageDamaged` then replaces the damaged packs.
///
/// Salvage needs space for a second copy of the database and of the damaged packs.
package final class StateSalvage: @unchecked Sendable {  // one thread at a time uses it
  private static let stepBytes = 4 << 20

  private let reads: any EngineReads
  private let engine: any StateEngine
  /// For each unfinished keyspace, the first key that is still to be read.
  private var remaining: [(keyspace: UInt32, key: [UInt8])]
  private let keyspaces: [UInt32: KeyspaceRecord]
  /// The packs of the damaged state that the new one has under the same numbers.
  private var linked: Set<UInt32> = []

  /// - Parameter copy: must be empty.
  package init(from damaged: StateStore, into copy: StateCopy) throws(StorageError) {
    let view = try damaged.view().stored
    reads = view.reads
    engine = copy.engine
    remaining = view.keyspaces.map { ($0.id, []) }
    keyspaces = Dictionary(uniqueKeysWithValues: view.keyspaces.map { ($0.id, $0) })
    engine.packs?.note(view.keyspaces)
    let batch = engine.makeBatch()
    let unread = MerkleTree.unread.leaf(covering: [UInt8]().span).encode()
    for keyspace in view.keyspaces { batch.put(StoreKey.prefix(.leaves, keyspace.id), unread) }
    try engine.writeForRepair(batch)
    // Flushed tables are not compressed.
    try engine.startCompaction()
    try linkPacks()
  }

  /// The pieces of a pack that cannot be linked are copied.
  private func linkPacks() throws(StorageError) {
    guard let former = (reads as? PackedReads)?.engine.files, let files = engine.packs?.files else { return }
    files.reserve(through: former.lastNumber)
    for pack in former.sizes.keys.sorted() where (try? former.share(pack, with: files.directory)) != nil {
      if files.measure(pack) != nil { linked.insert(pack) }
    }
    try files.syncNames(in: files.directory)
  }

  /// The digest record of a verified piece, if a linked pack holds it.
  private func linkedRecord(at key: [UInt8], digest: Digest) -> StoredDigest? {
    guard let record = try? reads.digestRecord(at: key), record.digest == digest, let place = record.place
    else { return nil }
    return linked.contains(place.pack) ? record : nil
  }

  /// Salvages a few megabytes.
  /// - Returns: the number of entries written; `nil` when the salvage is complete and on disk.
  /// - Throws: errors of the new state only.
  package func step() throws(StorageError) -> Int? {
    guard let (keyspace, start) = remaining.popLast() else {
      for (pack, damage) in (reads as? PackedReads)?.engine.files.damage ?? [:] where linked.contains(pack) {
        engine.packs?.files.setDamage(damage, of: pack)
      }
      _ = try StateStore.open(on: engine).flush()
      return nil
    }
    let entries = iterator(.entries, keyspace, from: start)
    let batch = engine.makeBatch()
    var digestKey = StoreKeyBuffer(.digests, keyspace)
    var hash = SHA256()
    var next = start
    var count = 0
    var linkedBytes = 0
    var pieces: PieceBuffer = PieceBuffer()
    var placed: [(key: [UInt8], record: StoredDigest)] = []
    while batch.byteCount + pieces.plainBytes + linkedBytes < Self.stepBytes, entries.isValid,
      let key = entries.key.withinArea(.entries, keyspace)
    {
      if let record = Self.verify(entries.value, key: key, using: &hash) {
        if let owner = keyspaces[keyspace],
          engine.packs?.takes(key: key.bytes, valueBytes: record.valueBytes, in: owner) == true
        {
          let value: UnsafeRawBufferPointer = .init(rebasing: entries.value[StoredEntry.checkBytes...])
          let stored = digestKey.with(key) { Array($0) }
          let kept = linkedRecord(at: stored, digest: record.digest)
          if kept != nil { linkedBytes += value.count }
          placed.append((stored, kept ?? pieces.add(value, record)))
        } else {
          batch.put(entries.key, entries.value)
          digestKey.with(key) { key in record.withBytes { batch.put(key, $0) } }
        }
        count += 1
      }
      next = Array(key) + [0]
      entries.next()
    }
    if entries.hasFailed {
      if let key = readableKey(from: next, in: keyspace) { remaining.append((keyspace, key)) }
    } else if batch.byteCount + pieces.plainBytes + linkedBytes >= Self.stepBytes {
      remaining.append((keyspace, next))
    }
    try write(batch, with: pieces, placed)
    return count
  }

  private func write(
    _ batch: any EngineBatch, with pieces: PieceBuffer, _ placed: [(key: [UInt8], record: StoredDigest)]
  ) throws(StorageError) {
    guard let packs = engine.packs else { return try engine.writeForRepair(batch) }
    try packs.store(pieces) { (start) throws(StorageError) in
      for (key, record) in placed { key.withBytes { pieces.put(record, at: $0, in: batch, from: start) } }
      try engine.writeForRepair(batch)
    }
  }

  /// Finds a key behind an unreadable range of entries. Digest records have the same keys and lie in other blocks. The
  /// stride doubles, so a failing disk gets few reads, and at most twice the damaged range is skipped.
  /// - Returns: `nil` if there is none, or the digest records are unreadable as well.
  private func readableKey(from start: [UInt8], in keyspace: UInt32) -> [UInt8]? {
    let digests = iterator(.digests, keyspace, from: start + [0])
    var passed = 0
    while digests.isValid, let key = digests.key.withinArea(.digests, keyspace) {
      passed += 1
      if passed.nonzeroBitCount == 1, iterator(.entries, keyspace, from: Array(key)).isValid {
        return Array(key)
      }
      digests.next()
    }
    return nil
  }

  private func iterator(_ area: StoreKey.Area, _ keyspace: UInt32, from key: [UInt8]) -> any EngineIterator {
    let iterator = reads.iterator(in: area, keyspace)
    (StoreKey.prefix(area, keyspace) + key).withBytes { iterator.seek($0) }
    return iterator
  }

  /// - Returns: the entry's digest record; `nil` if the value does not match the check stored before it.
  private static func verify(
    _ stored: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer, using hash: inout SHA256
  ) -> StoredDigest? {
    guard stored.count >= StoredEntry.checkBytes else { return nil }
    let value = UnsafeRawBufferPointer(rebasing: stored[StoredEntry.checkBytes...])
    let digest = EntryDigest.of(key: key.bytes, value: value.bytes, using: &hash)
    let matches = StoredEntry.withCheck(of: digest) { stored.starts(with: $0) }
    return matches ? StoredDigest(digest: digest, valueBytes: value.count) : nil
  }
}

extension EngineIterator {
  fileprivate var hasFailed: Bool { !isValid && (try? check()) == nil }
}
