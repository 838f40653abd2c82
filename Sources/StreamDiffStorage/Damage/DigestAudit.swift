import StreamDiffCore
import Synchronization

/// Keeps an entry that has lost its digest record from dropping out of the root.
///
/// Refreshes and comparisons read digest records alone. A commit writes an entry and its record together, but another
/// program can remove one of them while the database is closed. The first read of a range after a start therefore also
/// searches it for orphans. If it finds one, it fails, and the next refresh begins by restoring the records.
///
/// A range that the search cannot read stays unsearched, unless `DigestProof` shows that it lacks no record.
///
/// A transfer or backup that depends on such a range fails with the read error. A conditional write of an unreadable
/// key without a digest record waits until the read succeeds, or on a single server fails its condition if the value is
/// damaged. Other reads, writes and repairs go on.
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

  /// A snapshot restores nothing. It searches only its dirty leaves, because the manifest's roots cover the others.
  let isOfSnapshot: Bool

  init(of keyspaces: [KeyspaceRecord], isOfSnapshot: Bool) {
    self.isOfSnapshot = isOfSnapshot
    progress = Mutex(keyspaces.reduce(into: [:]) { $0[$1.id] = Progress() })
  }

  /// The parts of a range that may have orphans.
  func unsearched(in range: @autoclosure () -> KeyRange, of keyspace: KeyspaceRecord) -> [KeyRange] {
    progress.withLock { $0[keyspace.id]?.searched.gaps(in: range()) } ?? []
  }

  var hasSuspects: Bool { suspects.withLock { !$0.isEmpty } }

  /// Has the next refresh restore the digest records that are missing in a range.
  func suspect(_ range: KeyRange, in keyspace: KeyspaceRecord) {
    guard !isOfSnapshot else { return }
    suspects.withLock { $0[keyspace.name, default: KeyRangeSet()].insert(range) }
  }

  func takeSuspects() -> [KeyspaceName: KeyRangeSet] { suspects.withLock { exchange(&$0, with: [:]) } }

  func willRestoreRecords(in keyspace: KeyspaceRecord) {
    progress.withLock { $0[keyspace.id] = Progress(hasRestoredRecords: true) }
  }

  /// Ends the audit of a keyspace whose orphans do not belong to its content. The scrub still reports them.
  func dismiss(_ keyspace: KeyspaceRecord) { progress.withLock { $0[keyspace.id] = nil } }

  /// Throws if the range has an orphan, and adds the parts that remain unsearched to `unread`.
  func check(_ range: KeyRange, with proof: DigestProof, unread: inout UnreadRanges) throws(StorageError) {
    let keyspace = proof.keyspace
    for gap in unsearched(in: range, of: keyspace) {
      let outcome = OrphanSearch(in: keyspace, of: proof.view.reads).find(in: gap, limit: 1)
      if let orphan = outcome.orphans.first {
        // The reader stops here, so it would meet further orphans one failure at a time.
        suspect(KeyRange(from: orphan.key, to: nil), in: keyspace)
        throw missingRecord(of: orphan.key, in: keyspace, path: proof.view.reads.path)
      }
      var searched = outcome.unread.keys.gaps(in: gap)
      if let error = outcome.unread.error {
        for hidden in outcome.unread.keys.ranges {
          if proof.holds(for: hidden) { searched.append(hidden) } else { unread.insert(hidden, after: error) }
        }
      }
      progress.withLock { progress in
        for range in searched { progress[keyspace.id]?.didSearch(range) }
      }
    }
  }

  private func missingRecord(of key: [UInt8], in keyspace: KeyspaceRecord, path: String) -> StorageError {
    let remedy =
      isOfSnapshot ? "take a new snapshot" : "try again, and a writable server restores it from the value"
    return Finding(
      .damage, path: path, keyspace: keyspace.name.description, key: key,
      "its digest record is missing; \(remedy)"
    ).error
  }
}

/// Reads digest records for a refresh, and has the audit check that they are complete.
///
/// A value that cannot be read does not fail the refresh, because its repair needs the root.
struct AuditedDigests: DigestReader {
  private let cursor: DigestCursor
  private let proof: DigestProof
  private(set) var unread: UnreadRanges = UnreadRanges()

  init(_ cursor: DigestCursor, proof: DigestProof) { (self.cursor, self.proof) = (cursor, proof) }

  func disagreement(from lower: [UInt8]) -> StorageError { cursor.disagreement(from: lower) }

  mutating func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws(StorageError) {
    try cursor.forEachRecord(from: lower, to: upper, body)
    let audit = proof.view.audit(of: proof.keyspace)
    try audit?.check(KeyRange(from: lower, to: upper), with: proof, unread: &unread)
  }
}
