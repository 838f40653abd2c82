import StreamDiffCore
import Synchronization

/// Keeps an entry that has lost its digest record from dropping out of the root.
///
/// Refreshes and comparisons read digest records alone. A commit writes an entry and its record together, but another
/// program can remove one of them while the database is closed. The first read of a range after a start therefore also
/// searches it for orphans. If it finds one, it fails, and the next refresh begins by restoring the records.
final class DigestAudit: Sendable {
  private struct Progress {
    /// Beyond this many ranges, a search is remembered only if it adjoins one of them.
    private static let maximumRanges: Int = 1 << 16

    /// The ranges that need no further search.
    var searched: KeyRangeSet = KeyRangeSet()
    /// Older views still lack a restored record, so that a search in one view says nothing about another.
    var hasRestoredRecords: Bool = false

    mutating func didSearch(_ range: KeyRange) {
      guard !hasRestoredRecords else { return }
      searched.insert(range, limit: Self.maximumRanges)
    }
  }

  /// By keyspace id. A keyspace that this process created needs no search, and is absent.
  private let progress: Mutex<[UInt32: Progress]>
  private let suspects: Mutex<[KeyspaceName: KeyRangeSet]> = Mutex([:])
  /// How many records were restored and not yet logged. It is locked during a restore, so that no refresh overtakes one.
  let restored: Mutex<[KeyspaceName: Int]> = Mutex([:])

  init(of keyspaces: [KeyspaceRecord]) {
    progress = Mutex(keyspaces.reduce(into: [:]) { $0[$1.id] = Progress() })
  }

  func covers(_ keyspace: KeyspaceRecord) -> Bool { progress.withLock { $0[keyspace.id] != nil } }

  var hasSuspects: Bool { suspects.withLock { !$0.isEmpty } }

  /// Has the next refresh restore the digest records that are missing in a range.
  func suspect(_ range: KeyRange, in keyspace: KeyspaceRecord) {
    suspects.withLock { $0[keyspace.name, default: KeyRangeSet()].insert(range) }
  }

  func takeSuspects() -> [KeyspaceName: KeyRangeSet] { suspects.withLock { exchange(&$0, with: [:]) } }

  func willRestoreRecords(in keyspace: KeyspaceRecord) {
    progress.withLock { $0[keyspace.id] = Progress(hasRestoredRecords: true) }
  }

  /// Ends the audit of a keyspace whose orphans do not belong to its content. The scrub still reports them.
  func dismiss(_ keyspace: KeyspaceRecord) { progress.withLock { $0[keyspace.id] = nil } }

  /// Throws if the range has an orphan.
  func check(_ range: KeyRange, in keyspace: KeyspaceRecord, of view: any EngineReads) throws(StorageError) {
    for gap in progress.withLock({ $0[keyspace.id]?.searched.gaps(in: range) }) ?? [] {
      try search(gap, in: keyspace, of: view)
    }
  }

  private func search(_ range: KeyRange, in keyspace: KeyspaceRecord, of view: any EngineReads)
    throws(StorageError)
  {
    guard let orphan = OrphanSearch(in: keyspace, of: view).find(in: range, limit: 1).first else {
      progress.withLock { $0[keyspace.id]?.didSearch(range) }
      return
    }
    // The reader stops here, so it would meet further orphans one failure at a time.
    suspect(KeyRange(from: orphan.key, to: nil), in: keyspace)
    throw Finding(
      .damage, path: view.path, keyspace: keyspace.name.description, key: orphan.key,
      "its digest record is missing; try again, and a writable server restores it from the value"
    ).error
  }
}

/// Reads digest records for a refresh, and has the audit check that they are complete.
struct AuditedDigests: DigestReader {
  let cursor: DigestCursor
  let keyspace: KeyspaceRecord
  let view: StoredView

  func disagreement(from lower: [UInt8]) -> StorageError { cursor.disagreement(from: lower) }

  func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws(StorageError) {
    try cursor.forEachRecord(from: lower, to: upper, body)
    try view.checkDigests(in: KeyRange(from: lower, to: upper), of: keyspace)
  }
}
