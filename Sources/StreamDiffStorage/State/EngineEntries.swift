package import StreamDiffCore
import Synchronization

/// The entries of a state as they are stored, including drafts and histories.
package struct EngineEntries: EntrySource, Sendable {
  let reads: any EngineReads

  package func value(of key: [UInt8], in keyspace: KeyspaceRecord) throws(StorageError) -> [UInt8]? {
    try EntryReader(reads, keyspace).get(key)
  }

  package func entries(
    in keyspace: KeyspaceRecord, from lower: [UInt8], below upper: [UInt8], limit: Int
  ) throws(StorageError) -> [(key: [UInt8], value: [UInt8])] {
    guard KeyOrder.precedes(lower, upper) else { return [] }
    // The digest records give the keys, so that an entry that is missing is reported and not skipped.
    var keys: [[UInt8]] = []
    let cursor = DigestCursor(reads, keyspace, below: upper)
    try cursor.forEach(from: lower, to: upper) { key, _ in
      if keys.count < limit { keys.append(Array(key)) }
      return keys.count < limit
    }
    guard let last = keys.last else { return [] }
    let iterator = reads.iterator(below: StoreKey.prefix(.entries, keyspace.id) + last + [0])
    var scanner = EntryScanner(iterator, keyspace: keyspace, path: reads.path)
    var entries: [(key: [UInt8], value: [UInt8])] = []
    for key in keys {
      guard try scanner.move(to: key) else {
        throw key.withBytes { StorageError.mismatch($0, in: keyspace, path: reads.path) }
      }
      entries.append((key, Array(try scanner.value())))
    }
    return entries
  }

  package func damage(_ detail: String) -> StorageError { StorageError(mismatchAt: reads.path, detail) }

  /// The size of a stored value, without reading it; `nil` if the key is absent.
  package func valueBytes(of key: [UInt8], in keyspace: KeyspaceRecord) throws(StorageError) -> Int? {
    let stored = StoreKey.prefix(.digests, keyspace.id) + key
    return try stored.withBytes { (stored) throws(StorageError) in
      try reads.get(stored) { StoredDigest($0)?.valueBytes ?? Limits.valueBytes }
    }
  }
}

extension StateStore {
  /// The latest entries. Two reads may see different commits.
  package func latestEntries() throws(StorageError) -> EngineEntries {
    EngineEntries(reads: try current().0.latest)
  }

  /// The keyspaces that have versions.
  package var versionedNames: [KeyspaceName] {
    ((try? current().1.versioned) ?? []).sorted()
  }

  /// The state of a versioned keyspace, with the entries at the same index; `nil` for other keyspaces. Blocks.
  package func storedVersions(of name: KeyspaceName) throws(StorageError) -> StoredVersions? {
    let (reads, history) = try trees.withLock { (_) throws(StorageError) in
      let (engine, state) = try current()
      return (engine.readView(), state.keyspaces[name.history])
    }
    guard let history else { return nil }
    let entries = EngineEntries(reads: reads)
    return StoredVersions(entries: entries, history: history, state: try entries.versionState(in: history))
  }
}

/// The history of a versioned keyspace at one log index.
package struct StoredVersions: Sendable {
  package let entries: EngineEntries
  package let history: KeyspaceRecord
  package let state: VersionState

  /// The retained versions, oldest first.
  package func records() throws(StorageError) -> [VersionRecord] { try entries.versions(in: history) }
}
