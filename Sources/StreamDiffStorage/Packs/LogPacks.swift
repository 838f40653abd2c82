package import StreamDiffCore
import Synchronization

/// The packs in the directory of the log. They take the pieces of a batch before it becomes an entry, so that the log stores
/// only places. The state links the same files, and so each piece is written once. Any thread may use this.
///
/// A pack that cannot be written fails no push: the log then stores the whole entry. A state that cannot link a pack
/// writes one of its own, or else leaves the pieces to RocksDB, so a replay succeeds even on a full disk.
///
/// With only one copy of a piece, the log cannot restore it for the state. If a replay needs a damaged piece, the only
/// voter refuses to start, and any other member is repaired.
package final class LogPacks: Sendable {
  let files: PackFiles
  private let writer: PackWriter
  private let owner: PlacedPieces.Owner = PlacedPieces.Owner()
  private let minimumAppend: Int
  private let writeFailure: Mutex<StorageError?> = Mutex(nil)

  init(in directory: String, on fileSystem: any FileSystem, segmentBytes: Int) throws(StorageError) {
    files = try PackFiles(in: directory, on: fileSystem, isWritable: true, descriptors: 2)
    let disk: UInt64 = (try? fileSystem.space(at: directory))?.total ?? 0
    let packBytes: UInt64 = min(TableSizes(disk: disk).file, UInt64(segmentBytes))
    minimumAppend = PackPolicy.minimumAppend(packBytes: packBytes)
    writer = PackWriter(files, packBytes: packBytes, reserve: UInt64(segmentBytes) + 2 * packBytes)
  }

  /// Whether operations of this size can have enough pieces for `place`.
  package func mayPlace(bytes: Int) -> Bool { bytes >= minimumAppend }

  /// Writes the pieces of a batch to a pack, and syncs it unless `shared` does that later. Blocks.
  /// - Returns: `nil` if they are too few to repay the sync, or the pack cannot be written. The log then stores the whole entry.
  package func place(_ batch: OperationBatch, shared: SharedSync? = nil) -> PlacedPieces? {
    guard batch.kind == .directory else { return nil }
    let pieces: [PieceTable.Piece] = PackPolicy.packed(in: batch.operations)
    guard mayPlace(bytes: pieces.reduce(0) { $0 + $1.put.value.count }) else { return nil }
    let gathered: GatheredPieces = GatheredPieces(pieces, of: batch.operations.bytes)
    guard let start = gathered.withParts({ append($0, shared) }) else { return nil }
    let placed: [PlacedPieces.Piece] = zip(pieces, gathered.places).map { piece, place in
      .init(
        value: piece.put.value, offset: start.offset + place.offset, length: place.length,
        checksum: place.checksum)
    }
    return PlacedPieces(placed, in: start.pack, of: owner, operationBytes: batch.operations.bytes.count)
  }

  /// Syncs the pieces that were placed with `shared`. Blocks.
  /// - Returns: `false` if they may be lost. The log then has to store their entries whole.
  package func complete(_ shared: SharedSync) -> Bool {
    do { try shared.sync() } catch {
      writeFailure.withLock { $0 = error }
      end()
      return false
    }
    return true
  }

  /// Why pieces have gone to the log instead of a pack since the last call.
  package func takeWriteFailure() -> StorageError? { writeFailure.withLock { $0.take() } }

  /// Whether the places are this log's, and their pack still exists.
  func holds(_ places: PlacedPieces) -> Bool { places.owner === owner && files.contains(places.pack) }

  package func load(_ entry: PlacedEntry) throws(StorageError) -> EncodedCommand {
    try entry.load(from: files, owner: owner)
  }

  /// Has the next pieces begin a new pack.
  func end() { writer.close() }

  /// Removes the packs that no segment names, except the one that is being written. Call it on the log's thread: an entry
  /// that arrives there later finds its pack gone, and is logged whole.
  func remove(through last: UInt32, except named: Set<UInt32>) {
    let unnamed: [UInt32] = files.sizes.keys.filter { $0 <= last && !named.contains($0) }.sorted()
    let current: UInt32? = writer.currentPack
    // The next call tries again.
    for pack in unnamed where pack != current { try? files.remove(pack) }
  }

  private func append(_ parts: [UnsafeRawBufferPointer], _ shared: SharedSync?) -> PackWriter.Start? {
    do { return try writer.append(gathering: parts, shared: shared) } catch {
      writeFailure.withLock { $0 = error }
    }
    return nil
  }
}

extension StorageError {
  /// Whether a pack is damaged. The log and the state may share it.
  package var isPackDamage: Bool { code == .damaged && path?.hasSuffix(PackFiles.suffix) == true }
}
