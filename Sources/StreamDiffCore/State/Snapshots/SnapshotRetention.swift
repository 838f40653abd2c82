/// Decides which automatic snapshots a replica releases.
///
/// The leader's settings decide when snapshots are taken, but each member's own decide how long they stay. One that
/// still has a pack which the live state has lost is kept, so that an operator can copy the pack back.
package struct SnapshotRetention: Sendable {
  package struct Candidate: Sendable {
    package let index: LogIndex
    /// The sizes of its files that neither the live state nor a manual snapshot uses, by inode.
    package var pinned: [UInt64: UInt64]
    package var deletedBytes: UInt64 = 0
    package var isLeased = false
    /// A migration keeps it as the way back from deletions. Only the budget and a shortage of disk space release it.
    package var isHeld = false

    package init(index: LogIndex, pinned: [UInt64: UInt64]) {
      self.index = index
      self.pinned = pinned
    }
  }

  package enum Reason: String, Sendable {
    case count = "there are more than snapshot-keep"
    case budget = "snapshots pin more than snapshot-budget"
    case diskSpace = "free disk space is close to the floor"
    case deletedData = "it pins mostly deleted data"
  }

  /// Deleted data below this size is not worth a snapshot.
  package static let negligibleBytes: UInt64 = 8 << 20

  private let keep: Int
  /// An operator who sets `snapshot-keep` may rely on those snapshots to undo a deletion.
  private let keepsDeletedData: Bool
  private let budget: UInt64
  private let headroom: UInt64
  private let margin: UInt64

  /// - Parameter headroom: free bytes above the disk floor.
  package init(_ settings: SnapshotSettings, diskBytes: UInt64, headroom: UInt64) {
    keep = settings.keptCount
    keepsDeletedData = settings.keep != nil
    budget = settings.budget ?? (diskBytes == 0 ? .max : diskBytes / 10)
    margin = min(256 << 20, diskBytes / 4)
    self.headroom = headroom
  }

  /// Whether the disk has enough space to keep a new automatic snapshot.
  package var allowsAnother: Bool { headroom >= margin + margin / 4 }

  /// The next snapshot to release. A lease protects one from everything but a shortage of disk space.
  /// - Parameter candidates: the oldest first.
  package func next(of candidates: [Candidate]) -> (index: LogIndex, reason: Reason)? {
    let rotating = candidates.filter { !$0.isHeld }
    let idle = (rotating + candidates.filter(\.isHeld)).filter { !$0.isLeased }
    if headroom < margin, let oldest = idle.first ?? candidates.first(where: { !$0.pinned.isEmpty }) {
      return (oldest.index, .diskSpace)
    }
    if let surplus = rotating.dropLast(keep).first(where: { !$0.isLeased }) {
      return (surplus.index, .count)
    }
    for candidate in idle where !keepsDeletedData && !candidate.isHeld {
      let pinned = candidate.pinned.values.reduce(0, +)
      if pinned > 0, candidate.deletedBytes >= max(Self.negligibleBytes, pinned / 2) {
        return (candidate.index, .deletedData)
      }
    }
    var files: [UInt64: UInt64] = [:]
    for candidate in candidates { files.merge(candidate.pinned) { size, _ in size } }
    guard files.values.reduce(0, +) > budget else { return nil }
    return idle.first { !$0.pinned.isEmpty }.map { ($0.index, .budget) }
  }

  /// Estimates the deleted data in a snapshot: what its keyspaces have lost since, and garbage that its files already held.
  /// - Parameters:
  ///   - live: the present size of each keyspace.
  ///   - expiring: the keyspaces that have had deadlines, which take space that a manifest does not list.
  package static func deletedBytes(
    in manifest: SnapshotManifest, fileBytes: UInt64, live: [KeyspaceName: Int], expiring: Set<KeyspaceName>
  ) -> UInt64 {
    let lost = manifest.keyspaces.reduce(0) { $0 + max(0, $1.bytes - live[$1.name, default: 0]) }
    // The allowance covers digest records, indexes and filters. A deadline adds two entries that repeat the key.
    let deadlines = manifest.keyspaces.reduce(0) { $0 + (expiring.contains($1.name) ? $1.entries : 0) }
    let expected = UInt64(manifest.bytes + manifest.bytes / 4 + 100 * manifest.entries + 300 * deadlines)
    return UInt64(lost) + fileBytes - min(fileBytes, expected)
  }
}
