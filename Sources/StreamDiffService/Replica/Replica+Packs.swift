import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles

/// Writes pieces to the log's packs before Raft gets their entries, so that the log's thread syncs only places.
extension Replica {
  /// A disk is faster with several syncs in flight.
  private static let packWriters: ReadPool = ReadPool(threads: 4, queued: 0)

  /// Starts a task that makes a batch of this size, and places it. It begins on the thread that writes the pack.
  func startPlacing(bytes: Int, shared: SharedSync?, _ makeBatch: @escaping @Sendable () -> OperationBatch)
    -> Task<(OperationBatch, PlacedPieces?), Never>
  {
    Task(executorPreference: parts.mayPlace(bytes: bytes) ? Self.packWriters : nil) {
      let batch: OperationBatch = makeBatch()
      return (batch, await self.place(batch, shared: shared))
    }
  }

  /// - Returns: what `submit` takes with the batch; `nil` if the log has to store all of it.
  func place(_ batch: OperationBatch, shared: SharedSync? = nil) async -> PlacedPieces? {
    guard parts.mayPlace(bytes: batch.operations.bytes.count) else { return nil }
    return try? await Self.packWriters.run { [parts] in parts.place(batch, shared: shared) }
  }

  /// Whether many commands of a draft may enter the log at once. A leader paces them for its members instead. And they all pass
  /// the check of the disk floor before the first is applied, so the disk needs room for the values that they replace.
  var mayShareSyncs: Bool {
    guard bulk == nil, let disk = parts.diskUsage else { return false }
    return disk.available - min(disk.available, disk.floor) >= 128 << 20
  }

  /// See `LogPacks.complete`.
  func complete(_ shared: SharedSync) async -> Bool {
    (try? await Self.packWriters.run { [parts] in parts.complete(shared) }) ?? false
  }

  /// - Returns: the work that gives a leader's entries their places; `nil` if all of them are too small.
  func placing(_ append: Append) -> (@Sendable () async -> Append)? {
    guard append.entries.contains(where: { parts.mayPlace(bytes: $0.encoded.count) }) else { return nil }
    return { [parts] in (try? await Self.packWriters.run { parts.placingPieces(of: append) }) ?? append }
  }
}
