package import StreamDiffCore

/// A stored value that cannot be read, and the entry that it should be.
package struct DamagedValue: Sendable {
  /// With the user's key, also for a value of an old version.
  package let entry: DigestRecord
  package let error: StorageError
  /// Where the state stores it: in the user's keyspace, or in its history.
  let storedKey: [UInt8]
  let storedKeyspace: KeyspaceRecord
}

/// Reads all values of one keyspace and of its old versions, to find the damaged ones. Each part has a view of its own.
package struct DamageSearch: Sendable {
  private enum Position: Sendable {
    case entries(from: [UInt8])
    case keys(ArraySlice<[UInt8]>)
    /// The newest layer comes first, because forgetting a version moves records to an older one.
    case layer(atMost: VersionNumber?, from: [UInt8])
    case end
  }

  /// The values of one part.
  package static let partValues: Int = 128

  private let name: KeyspaceName
  private var position: Position = .entries(from: [])
  private var readsOldVersions: Bool = true
  /// The only keys whose old values are read; `nil` for all.
  private var knownKeys: Set<[UInt8]>?
  /// Whether the search reads all stored entries, which takes as long as a pull.
  package private(set) var readsAllEntries: Bool = true

  package init(in keyspace: KeyspaceName) { name = keyspace }

  /// Reads only the stored entries in which the state has met damage, or all of them if it has no complete list.
  /// - Returns: `nil` if there are none.
  package init?(forKnownDamageIn keyspace: KeyspaceName, of store: StateStore, readsOldVersions: Bool = false)
  {
    name = keyspace
    self.readsOldVersions = readsOldVersions
    if store.damagedFiles.mayHaveUnlisted(in: keyspace) { return }
    let keys = store.damagedFiles.keys(in: keyspace)
    guard !keys.isEmpty else { return nil }
    position = .keys(keys[...])
    knownKeys = Set(keys)
    readsAllEntries = false
  }

  private var afterEntries: Position { readsOldVersions ? .layer(atMost: nil, from: []) : .end }

  package var isComplete: Bool { if case .end = position { true } else { false } }

  /// Reads the next part. Blocks.
  /// - Throws: `.damaged` if the records that list the values cannot be read.
  package mutating func read(_ view: StateView) throws(StorageError) -> [DamagedValue] {
    guard let keyspace = view.stored.keyspace(named: name) else {
      position = .end
      return []
    }
    switch position {
    case .entries(let lower): return try readEntries(of: keyspace, from: lower, in: view.stored)
    case .keys(let keys):
      let ranges = keys.prefix(Self.partValues).map { (lower: $0, upper: Optional($0 + [0])) }
      position = keys.count > ranges.count ? .keys(keys.dropFirst(ranges.count)) : afterEntries
      let records = try view.stored.digests(in: keyspace, ranges: ranges)
      return try Self.damaged(among: records, of: keyspace, in: view.stored)
    case .layer(let newest, let lower):
      return try readLayer(of: keyspace, atMost: newest, from: lower, in: view.stored)
    case .end: return []
    }
  }

  private mutating func readEntries(of keyspace: KeyspaceRecord, from lower: [UInt8], in view: StoredView)
    throws(StorageError) -> [DamagedValue]
  {
    let records = try view.digests(in: keyspace, ranges: [(lower, nil)], limit: Self.partValues)
    position = records.last.map { .entries(from: $0.key + [0]) } ?? afterEntries
    return try Self.damaged(among: records, of: keyspace, in: view)
  }

  private static func damaged(among records: [DigestRecord], of keyspace: KeyspaceRecord, in view: StoredView)
    throws(StorageError) -> [DamagedValue]
  {
    var intact = 0
    try? view.visitValues(of: records.map(\.key), in: keyspace) { if $1 != nil { intact += 1 } }
    guard intact < records.count else { return [] }
    var found: [DamagedValue] = []
    for record in records {
      do throws(StorageError) { _ = try view.get(record.key, in: keyspace) } catch
        where error.code == .damaged
      {
        found.append(
          DamagedValue(entry: record, error: error, storedKey: record.key, storedKeyspace: keyspace))
      }
    }
    return found
  }

  private mutating func readLayer(
    of keyspace: KeyspaceRecord, atMost newest: VersionNumber?, from start: [UInt8], in view: StoredView
  ) throws(StorageError) -> [DamagedValue] {
    position = .end
    guard let versioned = try VersionReader(keyspace, in: view) else { return [] }
    let numbers = versioned.state.allLayers.filter { $0 <= newest ?? $0 }
    guard let number = numbers.last else { return [] }
    let layer = versioned.layers([number])
    let page = try layer.page(from: number == newest ? start : [], below: nil, limit: Self.partValues)
    if let next = page.next {
      position = .layer(atMost: number, from: next)
    } else if let older = numbers.dropLast().last {
      position = .layer(atMost: older, from: [])
    }
    var found: [DamagedValue] = []
    for (key, record) in page.records where knownKeys?.contains(key) != false {
      guard case .separate(let digest, let valueBytes, let savedIn) = record else { continue }
      do throws(StorageError) { _ = try layer.value(of: record) } catch  where error.code == .damaged {
        found.append(
          DamagedValue(
            entry: DigestRecord(key: key, digest: digest, valueBytes: valueBytes),
            error: error.affecting(key, in: keyspace), storedKey: HistoryKey.value(digest, savedIn: savedIn),
            storedKeyspace: versioned.history))
      }
    }
    return found
  }
}
