package import StreamDiffCore
import Synchronization

extension StateStore {
  private static let orphansPerBatch: Int = 256

  /// Restores the digest records that are missing in the audit's suspect ranges. No value changes, so this needs no log entry.
  func restoreDigests() throws(StorageError) {
    try digestAudit.restored.withLock { (restored) throws(StorageError) in
      guard digestAudit.hasSuspects, (try? checkUsable()) != nil else { return }
      let view = try view().stored
      for (name, suspects) in digestAudit.takeSuspects().sorted(by: { $0.key < $1.key }) {
        guard let keyspace = view.keyspace(named: name) else { continue }
        for range in suspects.ranges {
          let count = try restoreDigests(in: range, of: keyspace, view)
          if count > 0 { restored[name, default: 0] += count }
        }
      }
    }
  }

  /// How many digest records were restored since the last call.
  package func takeRestoredDigests() -> [KeyspaceName: Int] {
    digestAudit.restored.withLock { exchange(&$0, with: [:]) }
  }

  private func restoreDigests(in range: KeyRange, of keyspace: KeyspaceRecord, _ view: StoredView)
    throws(StorageError) -> Int
  {
    let search = OrphanSearch(in: keyspace, of: view.reads)
    // What the search cannot read stays unsearched, and so the next reader of that range tries again.
    var orphans = search.find(in: range, limit: Self.orphansPerBatch).orphans
    guard !orphans.isEmpty else { return 0 }
    do throws(StorageError) {
      // An entry that was never published would make the head unreadable.
      let versions = try VersionReader(keyspace, in: view)
      let tree = view.presentTree(of: keyspace)
      if try versions?.headIsComplete(rebuilding: orphans.map(\.key), in: tree) == true {
        digestAudit.dismiss(keyspace)
        return 0
      }
    } catch {
      // Other keyspaces need this refresh. Readers of this range fail on the orphan until the head can be read.
      digestAudit.suspect(range, in: keyspace)
      return 0
    }
    digestAudit.willRestoreRecords(in: keyspace)
    var count = 0
    while let last = orphans.last {
      try restore(orphans, in: keyspace)
      count += orphans.count
      let rest = KeyRange(from: last.key + [0], to: range.upper)
      orphans = search.find(in: rest, limit: Self.orphansPerBatch).orphans
    }
    return count
  }

  private func restore(_ orphans: [DigestRecord], in keyspace: KeyspaceRecord) throws(StorageError) {
    let engine = try current().0
    // No commit comes between the comparison and the write.
    try trees.withLock { (trees) throws(StorageError) in
      try checkUsable()
      let batch = engine.makeBatch()
      var restored = TransactionOverlay()
      for orphan in orphans {
        // A commit since the search has either written the record or deleted the entry.
        let key = StoreKey.prefix(.digests, keyspace.id) + orphan.key
        guard try engine.latest.value(of: key) == nil,
          try engine.latest.value(of: StoreKey.prefix(.entries, keyspace.id) + orphan.key) != nil
        else { continue }
        let record = StoredDigest(digest: orphan.digest, valueBytes: orphan.valueBytes)
        batch.put(key, record.withBytes { Array($0) })
        orphan.key.withBytes { restored.set($0, in: keyspace.id, to: record) }
      }
      trees.mark(restored, in: batch)
      do throws(StorageError) { try engine.writeForRepair(batch) } catch { throw stopped(by: error) }
    }
  }
}
