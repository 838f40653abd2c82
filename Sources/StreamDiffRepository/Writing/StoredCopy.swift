import StreamDiffCore
import StreamDiffFiles

/// Content that an earlier backup holds, either as a keyspace or as one of its tagged versions.
///
/// A backup tries these before it gives a damaged version up. It uploads what it needs of the copy again, so that a
/// later prune or `--full` is safe. For a keyspace without versions, it searches only the last backup.
struct StoredCopy {
  /// Backups share most objects, so a search gives up after this many damaged copies.
  private static let damagedCopyLimit: Int = 3
  private static let pageRecords: Int = 4096

  private let catalog: Catalog
  private let keyspace: RepositoryManifest.Keyspace
  /// Turn the keyspace into the content. The first change of a key counts.
  private let segments: [HistoryTable.Segment]

  /// Makes a sink equal to the first intact copy of `content` in these backups.
  /// - Returns: whether there is such a copy.
  static func write(
    _ content: SnapshotManifest.Keyspace, from backups: [RepositoryHead.Version], in catalog: Catalog,
    to sink: any SyncSink
  ) async throws -> Bool {
    var searched: RepositoryManifest.Keyspace?
    var damagedCopies = 0
    for backup in backups where damagedCopies < damagedCopyLimit {
      guard let keyspace = try await catalog.manifestStates(of: [backup])[0].manifest?[content.name] else {
        continue
      }
      if keyspace.layers == searched?.layers, keyspace.history == searched?.history { continue }
      searched = keyspace
      do {
        guard let copy = try await StoredCopy(of: content.root, in: keyspace, catalog) else { continue }
        try await copy.write(to: sink)
        if try await sink.seal().tree.root == content.root { return true }
      } catch {
        guard RepositoryError.symptom(ofUnreadableObjectIn: error) != nil else { throw error }
      }
      damagedCopies += 1
    }
    return false
  }

  private init?(of root: Digest, in keyspace: RepositoryManifest.Keyspace, _ catalog: Catalog) async throws {
    self.catalog = catalog
    self.keyspace = keyspace
    guard keyspace.position.root != root else {
      segments = []
      return
    }
    guard let table = try await catalog.historyTable(of: keyspace),
      let offset = table.history.older.lastIndex(where: { $0.root == root })
    else { return nil }
    segments = Array(table.segments[offset...].joined())
  }

  /// Fetches only the segments and blocks that the sink needs, each of them once. The differing keys stay in memory.
  private func write(to sink: any SyncSink) async throws {
    let base = try await catalog.content(of: keyspace)
    var indexes: [[DigestChange]] = []
    for segment in segments { indexes.append(try await catalog.digests(of: segment)) }
    let present = try await sink.content()
    var (missing, extra) = try await FileThreads.run { [indexes] () throws in
      try ChangedContent(base).applying(indexes.flatMap(\.self)).difference(from: present)
    }
    while !extra.isEmpty {
      let keys = extra.suffix(Self.pageRecords)
      try await sink.apply(keys.map { Operation(key: $0, change: .delete) })
      extra.removeLast(keys.count)
    }
    for (segment, index) in zip(segments, indexes) where index.contains(where: { missing.contains($0.key) }) {
      for part in segment.values {
        var puts: [Operation] = []
        for change in try await catalog.changes(in: part) {
          guard let value = change.value, missing.remove(change.key) != nil else { continue }
          puts.append(Operation(key: change.key, change: .put(value: value)))
        }
        try await sink.apply(puts)
      }
    }
    try await base.forEachEntry(among: missing) { entries in
      try await sink.apply(entries.map { Operation(key: $0.key, change: .put(value: Array($0.value))) })
    }
  }
}

extension SyncSink {
  /// The sinks of a repository ignore ordinals, and report a failure by throwing it.
  fileprivate func apply(_ operations: [Operation]) async throws {
    guard !operations.isEmpty else { return }
    try await apply(OperationRun(firstOrdinal: Ordinal(1), operations: EncodedOperations(operations))) { _ in
    }
  }
}
