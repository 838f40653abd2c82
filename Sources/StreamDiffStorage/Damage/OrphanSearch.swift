import StreamDiffCore

/// Finds orphans: intact entries that have no digest record.
struct OrphanSearch {
  private let reads: any EngineReads
  private let keyspace: KeyspaceRecord

  /// - Parameter view: records that do not change during the search.
  init(in keyspace: KeyspaceRecord, of view: any EngineReads) {
    // Only its digest record refers to a piece in a pack, so such a piece cannot be an orphan.
    reads = (view as? PackedReads)?.records ?? view
    self.keyspace = keyspace
  }

  struct Outcome {
    /// The records that the orphans should have, in key order.
    var orphans: [DigestRecord] = []
    var unread: UnreadRanges = UnreadRanges()
  }

  /// Finds the first `limit` orphans in `range`. After a read error it continues with the next section.
  func find(in range: KeyRange, limit: Int) -> Outcome {
    var outcome = Outcome()
    let digests = DigestCursor(reads, keyspace, below: range.upper)
    // A new iterator for each section would read the same block again and again.
    var reusable: DatabaseIterator?
    var next: [UInt8]? = range.lower
    while let lower = next, outcome.orphans.count < limit {
      let keys: Section
      do { keys = try section(of: digests, from: lower, to: range.upper) } catch {
        outcome.unread.insert(KeyRange(from: lower, to: range.upper), after: error)
        break
      }
      reusable = reusable ?? reads.iterator(in: .entries, keyspace.id) as? DatabaseIterator
      do { try find(in: keys, limit: limit, reusing: reusable, into: &outcome.orphans) } catch {
        outcome.unread.insert(keys.range, after: error)
        reusable = nil
      }
      next = keys.end.map { $0 + [0] }
    }
    return outcome
  }

  /// Keys that one iterator can pass without reading a blob file.
  private struct Section {
    static let maximumKeys: Int = 1024

    var range: KeyRange
    /// The keys that have a digest record, in order.
    var known: [[UInt8]] = []
    /// The known key that follows the section; `nil` for the last section.
    var end: [UInt8]?
  }

  private func section(of digests: DigestCursor, from lower: [UInt8], to upper: [UInt8]?)
    throws(StorageError) -> Section
  {
    var section = Section(range: KeyRange(from: lower, to: upper))
    try digests.forEach(from: lower, to: upper) { key, record in
      // RocksDB reads the value of every key that an iterator stops at.
      let isBlob = record.place == nil && record.entryBytes >= Database.minimumBlobBytes
      if isBlob || section.known.count == Section.maximumKeys {
        section.end = Array(key)
        section.range.upper = section.end
        return false
      }
      section.known.append(Array(key))
      return true
    }
    return section
  }

  private func find(
    in section: Section, limit: Int, reusing iterator: DatabaseIterator?, into orphans: inout [DigestRecord]
  ) throws(StorageError) {
    let prefix = StoreKey.prefix(.entries, keyspace.id)
    let bound = section.range.upper.map { prefix + $0 } ?? StoreKey.end(of: prefix)
    iterator?.setBound(bound)
    let entries: any EngineIterator = iterator ?? reads.iterator(below: bound)
    (prefix + section.range.lower).withBytes { entries.seek($0) }
    var known = section.known[...]
    while entries.isValid, orphans.count < limit, let key = entries.key.withinArea(.entries, keyspace.id) {
      known = known.drop { $0.withBytes { KeyOrder.precedes($0, key) } }
      if known.first?.elementsEqual(key) != true, let orphan = Self.record(of: entries.value, at: key) {
        orphans.append(orphan)
      }
      entries.next()
    }
    if !entries.isValid { try entries.check() }
  }

  /// Computes the digest record of a stored entry; `nil` if its value is damaged.
  static func record(of entry: UnsafeRawBufferPointer, at key: UnsafeRawBufferPointer)
    -> DigestRecord?
  {
    var hash = SHA256()
    guard let value = StoredEntry.value(in: entry, of: key, using: &hash) else { return nil }
    let digest = EntryDigest.of(key: key.bytes, value: value.bytes, using: &hash)
    return DigestRecord(key: Array(key), digest: digest, valueBytes: value.count)
  }
}

/// Key ranges that a search could not read. They may hide orphans.
struct UnreadRanges: Sendable {
  private(set) var keys: KeyRangeSet = KeyRangeSet()
  /// The first read error; `nil` if there are no ranges.
  private(set) var error: StorageError?

  mutating func insert(_ range: KeyRange, after error: StorageError) {
    keys.insert(range)
    self.error = self.error ?? error
  }
}
