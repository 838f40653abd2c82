package import StreamDiffCore

/// Finds the root behind each patch of a batch, although the state has taken the whole batch in one commit.
///
/// It repeats the batch's operations in memory, on the tree and the digest records from before the batch.
package struct PatchedTree {
  package private(set) var tree: MerkleTree
  private var records: ChangedDigests

  /// - Parameters:
  ///   - view: the state directly before the batch.
  ///   - known: the keyspace's tree in `view`, which may have dirty leaves; `nil` for that of the view.
  package init(of name: KeyspaceName, in view: StateView, known: MerkleTree?) throws(StorageError) {
    tree = known ?? MerkleTree()
    records = ChangedDigests()
    guard let keyspace = view.keyspace(named: name) else { return }
    if known == nil {
      tree = try view.tree(of: keyspace)
      try view.checkRoot(of: name)
    }
    records.stored = AuditedDigests(
      DigestCursor(view.stored.reads, keyspace), proof: view.stored.proof(of: keyspace))
  }

  /// Call it once. `tree` then covers the whole batch.
  /// - Returns: the position at each of the batch's `patchEnds`.
  package mutating func apply(_ batch: OperationBatch, conflicts: Set<Ordinal>) throws(StorageError)
    -> [Ordinal: KeyspacePosition]
  {
    let ends = Set(batch.patchEnds ?? [])
    let bytes = batch.operations.bytes.span
    var hasher = SHA256()
    var digests = PutDigests(of: ends.isEmpty ? .none : batch.operations)
    var positions: [Ordinal: KeyspacePosition] = [:]
    // An empty patch may end before the first operation.
    var ordinal = Ordinal(batch.firstOrdinal.rawValue - 1)
    if ends.contains(ordinal) { positions[ordinal] = try position() }
    for operation in batch.operations {
      ordinal = ordinal + 1
      if !conflicts.contains(ordinal) {
        let key = Array(batch.operations.bytes[operation.key])
        _ = tree.touch(key)
        if !ends.isEmpty {
          let digest = operation.kind == .put ? digests.digest(of: operation, in: bytes, using: &hasher) : nil
          records.add(.init(key: key, digest: digest, valueBytes: operation.value.count))
        }
      }
      if ends.contains(ordinal) { positions[ordinal] = try position() }
    }
    return positions
  }

  private mutating func position() throws(StorageError) -> KeyspacePosition {
    _ = try tree.refresh(reading: &records)
    if let error = records.stored?.unread.error { throw error }
    return tree.position
  }
}

/// Stored digest records, with changes on top of them.
private struct ChangedDigests: DigestReader {
  struct Change {
    let key: [UInt8]
    /// `nil` for a deletion.
    let digest: Digest?
    let valueBytes: Int

    func visit(_ body: (Span<UInt8>, Digest, Int) -> Void) {
      if let digest { body(key.span, digest, valueBytes) }
    }
  }

  /// `nil` if the keyspace does not exist yet.
  var stored: AuditedDigests?
  /// The last change of each key, in key order.
  private var changes: [Change] = []

  mutating func add(_ change: Change) {
    let index = index(from: change.key)
    if index < changes.count, changes[index].key == change.key {
      changes[index] = change
    } else {
      changes.insert(change, at: index)
    }
  }

  private func index(from key: [UInt8]) -> Int {
    changes.partitioningIndex { !KeyOrder.precedes($0.key, key) }
  }

  func disagreement(from lower: [UInt8]) -> StorageError {
    stored?.disagreement(from: lower) ?? StorageError(.damaged, "a Merkle leaf has no digest records")
  }

  mutating func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws(StorageError) {
    var rest = changes[index(from: lower)..<(upper.map(index(from:)) ?? changes.count)]
    try stored?.forEachRecord(from: lower, to: upper) { key, digest, valueBytes in
      while !rest.isEmpty {
        let order = rest[rest.startIndex].key.withBytes { changed in
          key.withRawBytes { KeyOrder.compare(changed, $0) }
        }
        guard order <= 0 else { break }
        rest.removeFirst().visit(body)
        if order == 0 { return }
      }
      body(key, digest, valueBytes)
    }
    for change in rest { change.visit(body) }
  }
}
