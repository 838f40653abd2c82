import StreamDiffCore
import StreamDiffStorage
import StreamDiffSync

/// Reads everything that an export needs, to find what it has to leave out. A file cannot take back the blocks of a keyspace.
struct ExportCheck {
  private static let stepBytes: Int = 4 << 20

  let view: StateView
  let includesVersions: Bool
  let pool: ReadPool
  /// Called after each step, so that neither side takes the check for a stall.
  let progress: () async throws -> Void

  private(set) var gaps: BackupGaps = BackupGaps()
  /// One error for each keyspace and version that is left out.
  private(set) var errors: [StorageError] = []

  mutating func check(_ keyspace: SnapshotManifest.Keyspace) async throws {
    do {
      for stored in [keyspace, keyspace.deadlineKeyspace].compactMap(\.self) {
        try await readEntries(of: stored.name)
      }
      if includesVersions { try await checkVersions(of: keyspace.name) }
    } catch let error as StorageError where error.code == .damaged {
      errors.append(error)
      gaps.add(.keyspace, of: keyspace.name)
    }
  }

  mutating func leaveOut(_ keyspace: KeyspaceName) { gaps.add(.keyspace, of: keyspace) }

  private func readEntries(of name: KeyspaceName) async throws {
    guard let record = view.stored.keyspace(named: name) else { return }
    var next: [UInt8]? = []
    while let lower = next {
      next = try await pool.run { [view] in
        var bytes = 0
        return try view.visitEntries(in: record, from: lower) { key, value in
          bytes += key.count + value.count
          return bytes < Self.stepBytes
        }
      }
      try await progress()
    }
  }

  /// Each version is stored as its difference from the next one that the export has, so the newest comes first.
  private mutating func checkVersions(of name: KeyspaceName) async throws {
    guard let history = try await pool.run({ [view] in try view.taggedHistory(of: name) }) else { return }
    var (newer, lost): (VersionNumber, [VersionNumber]) = (history.head.number, [])
    for version in history.older.reversed() {
      let scan = VersionScan(version, before: newer, of: name, in: view, filter: nil)
      do {
        while try await pool.run({ try scan.next() }) != nil { try await progress() }
        newer = version.number
      } catch let error as StorageError where error.code == .damaged {
        errors.append(error)
        lost.insert(version.number, at: 0)
      }
    }
    if !lost.isEmpty { gaps.add(.versions(lost), of: name) }
  }
}

extension TaggedHistory {
  func without(_ losses: [BackupGaps.Loss]) -> TaggedHistory? {
    guard case .versions(let lost)? = losses.first else { return self }
    return TaggedHistory(of: versions.filter { !lost.contains($0.number) }, keep: keep)
  }
}
