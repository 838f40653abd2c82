package import StreamDiffCore

/// One version of a backup, for a reader of single keys or files. Calls block.
package struct BackupEntries: Sendable {
  private enum Source {
    /// Its root has been checked.
    case whole(BackupVersion)
    /// Only the blocks that a call reads are checked.
    case export(newest: ExportEntries, changes: ChangeLayer)
  }

  package let record: VersionRecord
  package let name: KeyspaceName
  package let kind: KeyspaceKind
  private let source: Source

  init(_ version: BackupVersion) {
    (record, name, kind, source) = (version.record, version.name, version.kind, .whole(version))
  }

  /// - Parameter changes: turn the newest version into this one.
  init(
    _ record: VersionRecord, of name: KeyspaceName, kind: KeyspaceKind, _ changes: ChangeLayer,
    over newest: ExportEntries
  ) {
    (self.record, self.name, self.kind) = (record, name, kind)
    source = .export(newest: newest, changes: changes)
  }

  /// - Returns: `nil` if the version lacks the key.
  package func value(of key: [UInt8]) throws -> [UInt8]? {
    switch source {
    case .whole(let version): return try version.value(of: key)
    case .export(let newest, let changes):
      guard let change = try changes.change(of: key) else { return try newest.value(of: key) }
      return try changes.value(of: change)
    }
  }

  /// As `SyncContent.readRecords`.
  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    switch source {
    case .whole(let version): try version.readRecords(from: lower, to: upper, limit: limit, into: &records)
    case .export(let newest, let changes):
      try changes.readRecords(from: lower, to: upper, limit: limit, into: &records, leastPage: 1) {
        lower, upper, limit, page in
        try newest.scan(from: lower, to: upper) { record in
          page.append(record)
          return page.count < limit
        }
      }
    }
  }
}
