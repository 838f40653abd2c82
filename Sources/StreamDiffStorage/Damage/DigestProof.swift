import StreamDiffCore

/// Shows that a range has lost no digest record, without reading its values.
///
/// A clean Merkle leaf is the hash of all records in its range, and a published root is that of all records of its version.
/// So a damaged block of values blocks no transfer that does not need those values, unless its leaf is dirty.
struct DigestProof {
  let view: StoredView
  let keyspace: KeyspaceRecord
  /// Dirty wherever a leaf has changed, or was rebuilt after a failed search.
  let tree: MerkleTree

  /// A read error leaves the range unproven. The caller then reports the error that made it ask.
  func holds(for range: KeyRange) -> Bool {
    let leaves = tree.leaves(overlapping: range)
    do throws(StorageError) {
      if leaves.contains(where: \.leaf.isDirty) {
        let versions = try VersionReader(keyspace, in: view)
        return try versions?.headIsComplete(rebuilding: leaves.map(\.range.lower), in: tree) ?? false
      }
      for (leaf, range) in leaves where try !recordsMatch(leaf, in: range) { return false }
      return true
    } catch {
      return false
    }
  }

  private func recordsMatch(_ leaf: MerkleTree.LeafRecord, in range: KeyRange) throws(StorageError) -> Bool {
    var audit = MerkleLeafAudit()
    let cursor = DigestCursor(view.reads, keyspace, below: range.upper)
    try cursor.forEachRecord(from: range.lower, to: range.upper) { key, digest, valueBytes in
      audit.add(key: key, digest: digest, valueBytes: valueBytes)
    }
    return audit.difference(from: leaf) == nil
  }
}

extension MerkleTree {
  /// The leaves that cover some key of a range, in key order, each with its own range.
  func leaves(overlapping range: KeyRange) -> [(leaf: LeafRecord, range: KeyRange)] {
    var found: [(leaf: LeafRecord, range: KeyRange)] = []
    var next: [UInt8]? = range.lower
    while let key = next, range.contains(key) {
      let (run, end) = leaves(from: key, maximumBytes: 0)
      next = run.dropFirst().first?.lower ?? end
      found.append((run[0], KeyRange(from: run[0].lower, to: next)))
    }
    return found
  }
}
