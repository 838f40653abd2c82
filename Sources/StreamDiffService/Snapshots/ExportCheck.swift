import StreamDiffCore
import StreamDiffStorage
import StreamDiffFiles

/// Reads everything that an export needs, to find what it has to leave out. A file cannot take back the blocks of a keyspace.
struct ExportCheck {
  private static let stepBytes: Int = 4 << 20

  var content: ExportContent
  let includesVersions: Bool
  let pool: ReadPool
  /// Called after each step, so that neither side takes the check for a stall.
  let progress: () async throws -> Void

  /// One error for each keyspace and version that is left out.
  private(set) var errors: [StorageError] = []

  mutating func check(_ keyspace: SnapshotManifest.Keyspace) async throws {
    let name = keyspace.name
    do {
      let history = try await pool.run { [view = content.view, includesVersions] in
        includesVersions ? try view.taggedHistory(of: name) : nil
      }
      if let history { return try await check(history, of: name) }
      for stored in [keyspace, keyspace.deadlineKeyspace].compactMap(\.self) {
        try await readEntries(of: stored.name, in: content.view)
      }
    } catch let error as StorageError where error.code == .damaged {
      errors.append(error)
      content.leaveOut(name)
    }
  }

  private mutating func check(_ history: TaggedHistory, of name: KeyspaceName) async throws {
    for candidate in [history] + history.fallbacks() {
      guard let view = try await wholeView(of: candidate.head.number, in: name) else { continue }
      let saved = candidate.without(try await damagedVersions(in: candidate, of: name))
      return content.limit(name, to: saved, of: history, shownBy: view)
    }
    content.leaveOut(name)
  }

  /// - Returns: a view that shows the version; `nil` if that is damaged.
  private mutating func wholeView(of version: VersionNumber, in name: KeyspaceName) async throws -> StateView?
  {
    do {
      let view = try await pool.run { [view = content.view] in try view.verified(at: version, of: name) }
      try await readEntries(of: name, in: view)
      return view
    } catch let error as StorageError where error.code == .damaged {
      errors.append(error)
      return nil
    }
  }

  private func readEntries(of name: KeyspaceName, in view: StateView) async throws {
    guard let record = view.stored.keyspace(named: name) else { return }
    var next: [UInt8]? = []
    while let lower = next {
      next = try await pool.run {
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
  private mutating func damagedVersions(in history: TaggedHistory, of name: KeyspaceName) async throws
    -> [VersionNumber]
  {
    var (newer, lost): (VersionNumber, [VersionNumber]) = (history.head.number, [])
    for version in history.older.reversed() {
      let scan = VersionScan(version, before: newer, of: name, in: content.view, filter: nil)
      do {
        while try await pool.run({ try scan.next() }) != nil { try await progress() }
        newer = version.number
      } catch let error as StorageError where error.code == .damaged {
        errors.append(error)
        lost.append(version.number)
      }
    }
    return lost
  }
}
