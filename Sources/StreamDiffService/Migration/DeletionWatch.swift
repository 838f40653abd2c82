import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStores

/// Judges the deletions that a copier is about to copy from an owning store, and keeps a way back from them.
final class DeletionWatch {
  private static let tidyPeriod = Duration.seconds(1)

  private let keyspace: MigratingKeyspace
  private let journal: MigrationJournal
  private let ledger: SharedLedger
  private var deletionGuard = MassDeletionGuard()
  private var snapshots: DeletionSnapshots
  private var nextTidy = Duration.zero

  /// Blocks.
  init(_ keyspace: MigratingKeyspace, _ record: MigrationRecord, ledger: SharedLedger) throws {
    self.keyspace = keyspace
    self.ledger = ledger
    journal = MigrationJournal(of: keyspace, record)
    snapshots = try journal.snapshots()
  }

  /// Reports changes of the store that are copied without a check.
  func saw(expired: Int, created: Int) {
    deletionGuard.expire(expired)
    deletionGuard.grow(by: created)
  }

  /// Returns once the keys that the store lacks may be deleted from the group.
  /// - Parameter storeTime: keys with a deadline up to this have expired, perhaps under no leader, and do not count.
  /// - Throws: `Suspension.massDeletion`.
  func check(
    _ group: ReplicaContent, against index: StoreIndex, over link: StoreLink, storeTime: KeyDeadline?
  ) async throws {
    var pages = try DifferencePages(group, index)
    var hash = SHA256()
    var forwarded: Set<WriteLedger.Write>?
    var count = (direct: 0, own: 0)
    while let page = try pages.next() {
      for pair in page where pair.store == nil && link.store.scope.contains(pair.key) {
        if pair.isExpiry(at: storeTime) { continue }
        if forwarded == nil { forwarded = try journal.deletions() }
        let isOwn = forwarded?.contains(WriteLedger.Write(key: pair.key, value: nil, using: &hash)) == true
        if isOwn { count.own += 1 } else { count.direct += 1 }
      }
    }
    guard count.direct > 0 else { return }
    // A store that has lost or evicted the keys is reported as such.
    try await link.prover.checkDeletions()
    let now = keyspace.replica.now
    if snapshots.isDue(entries: group.tree.count, now: now) {
      let snapshot = try await keyspace.replica.propose(SnapshotMark.automatic.command).index
      snapshots.took(snapshot, entries: group.tree.count, now: now)
      try await journal.record(snapshots)
    }
    // The group's own deletions count as remaining keys, which makes up for those that `forwarding` did not record.
    guard deletionGuard.allows(deleting: count.direct, leaving: index.count + count.own, now: now) else {
      let indexes = snapshots.held.map { "snapshot \($0.index.rawValue)" }.joined(separator: ", ")
      keyspace.log(.warning, "the keys from before the direct deletions are in \(indexes)")
      throw MigrationRecord.Suspension.massDeletion
    }
  }

  /// Removes the forwarded deletions that the copy has from the journal. Call it after a round.
  func tidy() async throws {
    guard keyspace.replica.now >= nextTidy else { return }
    nextTidy = keyspace.replica.now + Self.tidyPeriod
    let recorded = try journal.deletions()
    let copied = ledger.withLock { ledger in recorded.filter { !ledger.contains($0) } }
    try await journal.record(Array(copied), arePending: false)
  }
}

extension MigratingKeyspace {
  /// Runs `forward`, after recording a deletion that the next leader must not take for a direct one.
  ///
  /// Deletions of up to a quarter of the keys cannot trip the guard. So a large keyspace whose copy keeps up records none.
  func forwarding<Value>(
    _ operation: Operation, _ progress: MigrationProgress, _ forward: () async throws -> Value
  ) async throws -> Value {
    guard operation.change == .delete, let record else { return try await forward() }
    return try await progress.ledger.noting([operation]) {
      let entries = progress.current.comparison?.groupEntries ?? 0
      if progress.ledger.withLock({ $0.deletions > entries / 4 || $0.isFull }) {
        var hash = SHA256()
        try await MigrationJournal(of: self, record).record(
          [WriteLedger.Write(operation, using: &hash)], arePending: true)
      }
      return try await forward()
    }
  }

  /// Names the snapshots from before direct deletions, for the status of a suspended migration.
  func notesOnDeletions(_ record: MigrationRecord, _ keeper: SnapshotKeeper) async throws -> [String] {
    let journal = MigrationJournal(of: self, record)
    let held = try await environment.pool.run { try journal.snapshots().held }
    if let newest = held.last { try await keeper.settle(newest.index) }
    let present = held.filter { keeper.catalog[$0.index] != nil }
    guard !present.isEmpty else {
      guard let newest = held.last else { return [] }
      return [
        "Snapshot \(newest.index.rawValue) from before the direct deletions failed or was released on this member: "
          + "look for it with `streamdiff snapshot list` on the others."
      ]
    }
    let list = present.map { "snapshot \($0.index.rawValue) with \($0.entries) keys" }.joined(separator: ", ")
    let takeOver =
      "first make the group the owner: repeat `streamdiff migrate start` with --accept-loss and cut over. "
      + "(`streamdiff migrate rollback --accept-loss` is quicker, but drops every write since the suspension, also those "
      + "through the group.) Then "
    return [
      "From before direct deletions, the group keeps \(list). To restore the keys, "
        + (record.owner == .store ? takeOver : "")
        + "run `streamdiff snapshot rollback INDEX --no-delete --keyspace \(name)`, which also reverts keys that changed "
        + "after the snapshot. `streamdiff migrate finish` returns these snapshots to rotation."
    ]
  }
}
