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

  /// Returns the records that the first `limit` orphans in `range` should have.
  ///
  /// It skips what it cannot read. An unreadable value must not take the root away, because its repair needs the root.
  func find(in range: KeyRange, limit: Int) -> [DigestRecord] {
    var orphans: [DigestRecord] = []
    let digests = DigestCursor(reads, keyspace, below: range.upper)
    // A new iterator for each section would read the same block again and again.
    let reusable = reads.iterator(in: .entries, keyspace.id) as? DatabaseIterator
    var next: [UInt8]? = range.lower
    while let lower = next, orphans.count < limit {
      guard let section = try? section(of: digests, from: lower, to: range.upper) else { break }
      orphans += find(in: section, limit: limit - orphans.count, reusing: reusable)
      next = section.end.map { $0 + [0] }
    }
    return orphans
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

  private func find(in section: Section, limit: Int, reusing iterator: DatabaseIterator?) -> [DigestRecord] {
    let prefix = StoreKey.prefix(.entries, keyspace.id)
    let bound = section.range.upper.map { prefix + $0 } ?? StoreKey.end(of: prefix)
    iterator?.setBound(bound)
    let entries: any EngineIterator = iterator ?? reads.iterator(below: bound)
    (prefix + section.range.lower).withBytes { entries.seek($0) }
    var known = section.known[...]
    var orphans: [DigestRecord] = []
    while entries.isValid, orphans.count < limit, let key = entries.key.withinArea(.entries, keyspace.id) {
      known = known.drop { $0.withBytes { KeyOrder.precedes($0, key) } }
      if known.first?.elementsEqual(key) != true, let orphan = Self.record(of: entries.value, at: key) {
        orphans.append(orphan)
      }
      entries.next()
    }
    return orphans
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
