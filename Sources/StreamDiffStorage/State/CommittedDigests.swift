import StreamDiffCore

/// Reads committed digest records for one transaction. They cannot change meanwhile, so earlier reads answer later ones.
struct CommittedDigests {
  private let audit: DigestAudit?
  private let versioned: Set<KeyspaceName>
  private let isOnlyMember: Bool
  private var buffer = StoreKeyBuffer(.digests, 0)
  /// Store keys from `lower` on and below `upper` are absent.
  private var gap: (lower: [UInt8], upper: [UInt8]) = ([], [])
  /// The last lookup. A conditional deletion asks twice: for the digest, and for the size.
  private var lastKey: [UInt8] = []
  private var lastRecord: StoredDigest?
  /// The lookup before it. A draft looks into the history between its questions about one key.
  private var formerKey: [UInt8] = []
  private var formerRecord: StoredDigest?

  init(of state: StateStore.Published) {
    audit = state.digestAudit
    versioned = state.versioned
    isOnlyMember = (state.members?.members.count ?? 1) == 1
  }

  /// Finds out with one search how many keys of a range are absent.
  mutating func findGap(
    from first: [UInt8], through last: [UInt8], in keyspace: KeyspaceRecord, _ reads: any EngineReads
  ) {
    let prefix = StoreKey.prefix(.digests, keyspace.id)
    let lower = prefix + first
    let upper = prefix + last + [0]
    let iterator = reads.iterator(below: upper)
    lower.withBytes { iterator.seek($0) }
    if iterator.isValid {
      gap = (lower, Array(iterator.key))
    } else if (try? iterator.check()) != nil {
      gap = (lower, upper)
    }
    guard gap.lower == lower, gap.upper != lower else { return }
    let keys = KeyRange(from: first, to: Array(gap.upper.dropFirst(prefix.count)))
    guard mayHaveOrphans(in: keys, of: keyspace) else { return }
    let outcome = OrphanSearch(in: keyspace, of: reads).find(in: keys, limit: 1)
    if !outcome.orphans.isEmpty || outcome.unread.error != nil { gap = ([], []) }
  }

  mutating func record(
    of key: UnsafeRawBufferPointer, in keyspace: KeyspaceRecord, _ reads: any EngineReads
  ) throws(StorageError) -> StoredDigest? {
    buffer.set(.digests, keyspace.id)
    buffer.with(key) { _ in }
    let stored = buffer.bytes
    if KeyOrder.precedes(stored, gap.upper), !KeyOrder.precedes(stored, gap.lower) { return nil }
    if KeyOrder.compare(stored, lastKey) == 0 { return lastRecord }
    swap(&lastKey, &formerKey)
    swap(&lastRecord, &formerRecord)
    if KeyOrder.compare(stored, lastKey) == 0 { return lastRecord }
    var found = try stored.withBytes { (stored) throws(StorageError) in
      try reads.get(stored) { (value) throws(StorageError) in
        guard let record = StoredDigest(value) else {
          throw StorageError(.damaged, path: reads.path, "digest record of \(value.count) bytes")
        }
        return record
      }
    }
    if found == nil, mayHaveOrphans(in: KeyRange(from: Array(key), to: Array(key) + [0]), of: keyspace) {
      found = try orphan(at: key, in: keyspace, reads)
    }
    lastRecord = found
    lastKey.replaceSubrange(0..., with: stored)
    return found
  }

  /// Whether the range may have an entry without a digest record. It counts as present, so that a condition agrees with
  /// `get`. Directories and versions are written after a comparison, which the audit checks.
  private func mayHaveOrphans(in range: @autoclosure () -> KeyRange, of keyspace: KeyspaceRecord) -> Bool {
    guard keyspace.kind == .plain, !keyspace.name.isHidden, !versioned.contains(keyspace.name), let audit
    else { return false }
    return !audit.unsearched(in: range(), of: keyspace).isEmpty
  }

  private func orphan(at key: UnsafeRawBufferPointer, in keyspace: KeyspaceRecord, _ reads: any EngineReads)
    throws(StorageError) -> StoredDigest?
  {
    let entry: [UInt8]?
    do { entry = try reads.value(of: StoreKey.prefix(.entries, keyspace.id) + key) } catch {
      // A member of a group must decide as the others do, and they can repair it. A single server would refuse all writes
      // permanently, including the one that replaces this value, so that server fails the condition instead.
      guard error.code == .damaged, isOnlyMember else { throw error }
      return StoredDigest(digest: SHA256.digest([]), valueBytes: 0)  // No entry has this digest.
    }
    guard let record = entry?.withBytes({ OrphanSearch.record(of: $0, at: key) }) else { return nil }
    return StoredDigest(digest: record.digest, valueBytes: record.valueBytes)
  }
}
