import StreamDiffCore

/// Reads the tagged versions that a backup holds.
extension Catalog {
  /// - Returns: `nil` if the backup holds no versions of the keyspace.
  package func historyTable(of keyspace: RepositoryManifest.Keyspace) async throws -> HistoryTable? {
    guard let stored = keyspace.history else { return nil }
    let table = try HistoryTable(decoding: try await patchPart(stored.table))
    guard SHA256.digest(table.history.encode()) == stored.digest, table.parts == stored.parts,
      table.history.head.position == keyspace.position
    else { throw stored.table.damage("is not the table that the manifest describes") }
    return table
  }

  func changes(in part: ObjectReference) async throws -> [VersionChange] {
    guard let changes = HistoryTable.changes(inPart: try await patchPart(part)) else {
      throw part.damage("does not hold the changes of a version")
    }
    return changes
  }

  /// Reads the index of a segment.
  func digests(of segment: HistoryTable.Segment) async throws -> [DigestChange] {
    try await CodecThreads.map(segment.index) { part -> [DigestChange] in
      try await changes(in: part).map { change in
        guard let digest = DigestChange(decoding: change) else { throw part.damage("is not an index") }
        return digest
      }
    }.flatMap(\.self)
  }
}
