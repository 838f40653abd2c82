package import StreamDiffCore
package import StreamDiffStorage

/// Writes pieces to the log's packs before Raft gets their entries, on the caller's thread.
extension SteppedReplica {
  /// Whether `place` may have something to write for operations of this size.
  package func mayPlace(bytes: Int) -> Bool { logPacks.mayPlace(bytes: bytes) && store.usesPacks }

  /// Makes the pieces of a batch durable, unless `shared` does that later. Blocks.
  /// - Returns: what `submit` takes with the batch; `nil` if the log has to store all of it.
  package func place(_ batch: OperationBatch, shared: SharedSync? = nil) -> PlacedPieces? {
    guard mayPlace(bytes: batch.operations.bytes.count), readOnly == nil, status.failure == nil else {
      return nil
    }
    return logPacks.place(batch, shared: shared)
  }

  /// See `LogPacks.complete`.
  package func complete(_ shared: SharedSync) -> Bool { logPacks.complete(shared) }

  /// Places the entries of a leader that this log is likely to take. Blocks.
  package func placingPieces(of append: Append) -> Append {
    let raft: RaftCore.Status = status.raft
    guard append.term >= raft.term else { return append }
    var result: Append = append
    for (position, entry) in append.entries.enumerated()
    where entry.index > raft.lastIndex && mayPlace(bytes: entry.encoded.count) {
      guard let batch = (try? Command(decoding: entry.encoded))?.placeableBatch, let places = place(batch)
      else { continue }
      result.entries[position].encoded = entry.encoded.with(places)
    }
    return result
  }
}
