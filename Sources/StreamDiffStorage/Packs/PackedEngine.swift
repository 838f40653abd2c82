import StreamDiffCore
import Synchronization

/// An engine whose pieces may lie in packs. The digest record of such a piece has a `PackPlace`, and the piece needs no
/// entry record. Readers see entries as any engine has them. `Packs.md` explains the design.
package final class PackedEngine: StateEngine {
  /// Added to the name of a clone until it has all its packs.
  package static let unfinishedSuffix: String = ".linking"

  let base: any StateEngine
  let files: PackFiles
  let leases: PackLeases = PackLeases()
  let packBytes: UInt64
  let adopted: AdoptedPacks
  /// For new pieces that the log has not placed.
  let arrivals: PackWriter
  /// For pieces that a collection moves. They tend to live long, so they get packs of their own.
  let survivors: PackWriter
  /// Bytes of new pieces since the last survey.
  let appendedBytes: Atomic<UInt64> = Atomic(0)
  /// Why pieces last went to the base instead of a pack.
  let writeFailure: Mutex<StorageError?> = Mutex(nil)
  private let plainKeyspaces: Mutex<Set<UInt32>> = Mutex([])
  private let minimumAppend: Int

  /// - Parameters:
  ///   - fileSystem: has the packs, in the directory of `base`.
  ///   - packBytes: `nil` for a size that suits the disk.
  package init(
    over base: any StateEngine, on fileSystem: any FileSystem, isWritable: Bool = true,
    packBytes: UInt64? = nil
  ) throws(StorageError) {
    self.base = base
    files = try PackFiles(
      in: base.path, on: fileSystem, isWritable: isWritable, descriptors: isWritable ? 16 : 2)
    adopted = AdoptedPacks(files)
    let bytes: UInt64 = packBytes ?? TableSizes(disk: (try? fileSystem.space(at: base.path))?.total ?? 0).file
    self.packBytes = bytes
    minimumAppend = PackPolicy.minimumAppend(packBytes: bytes)
    arrivals = PackWriter(files, packBytes: bytes, reserve: 2 * bytes)
    survivors = PackWriter(files, packBytes: bytes, reserve: 0)
    guard isWritable, try StateStore.readFormat(of: base) != StoreKey.packedFormat else { return }
    // A crash keeps a prefix of the batches, so no state has a place without this format.
    let batch: any EngineBatch = base.makeBatch()
    for key in [StoreKey.format, SystemCopies.key(of: StoreKey.format)] {
      batch.put(key, [UInt8](littleEndian: StoreKey.packedFormat))
    }
    try base.writeFormat(batch)
  }

  package var path: String { base.path }
  package var latest: any EngineReads { reads(.latest) { base.latest } }
  package var cached: any EngineReads { reads(.cached) { base.cached } }
  package func readView() -> any EngineReads { reads(.view) { base.readView() } }
  package func makeBatch() -> any EngineBatch { base.makeBatch() }
  package func flush(_ point: SyncPoint) throws(StorageError) { try base.flush(point) }
  package func startCompaction() throws(StorageError) { try base.startCompaction() }
  package func checkBackground() throws(StorageError) { try base.checkBackground() }

  package func write(_ batch: any EngineBatch, _ point: ChangePoint) throws(StorageError) {
    try base.write(batch, point)
    leases.advance()
  }

  private func reads(_ kind: PackedReads.Kind, _ records: () -> any EngineReads) -> PackedReads {
    let lease: PackLeases.Lease = leases.take()
    return PackedReads(engine: self, records: records(), kind: kind, lease: lease)
  }

  /// Lets scans of plain keyspaces skip the digest records.
  func note(_ keyspaces: some Sequence<KeyspaceRecord>) {
    let plain: Set<UInt32> = Set(keyspaces.filter { $0.kind != .directory }.map(\.id))
    plainKeyspaces.withLock { $0 = plain }
  }

  func isPlain(_ keyspace: UInt32) -> Bool { plainKeyspaces.withLock { $0.contains(keyspace) } }

  /// Appends pieces to a pack, and then calls `commit` with their start. That is `nil` if they are too few to repay a sync, or
  /// if the pack cannot be written: the base then takes them, which needs no disk space before its next flush.
  func store(_ pieces: PieceBuffer, thenCommit commit: (PackWriter.Start?) throws(StorageError) -> Void)
    throws(StorageError)
  {
    guard pieces.plainBytes >= minimumAppend else { return try commit(nil) }
    appendedBytes.add(UInt64(pieces.bytes.count), ordering: .relaxed)
    try arrivals.append(pieces.bytes) { (start) throws(StorageError) in
      if case .failure(let error) = start { writeFailure.withLock { $0 = error } }
      try commit(try? start.get())
    }
  }

  /// Like `store`, but several calls can run at once, and a collection does not wait for the commit.
  func append(_ pieces: PieceBuffer) -> PackWriter.Start? {
    guard pieces.plainBytes >= minimumAppend else { return nil }
    do { return try arrivals.append(pieces.bytes) } catch { writeFailure.withLock { $0 = error } }
    return nil
  }

  /// Like `Database.clone`, with hard links to the packs. Without a flush, the caller holds a view of the flushed state.
  fileprivate func clone(_ database: Database, to directory: String, flushes: Bool) throws(StorageError) {
    if let damage = files.damage { throw damage }
    let lease: PackLeases.Lease = leases.take()
    defer { withExtendedLifetime(lease) {} }
    let unfinished: String = directory + Self.unfinishedSuffix
    try StateStore.remove(unfinished)
    do throws(StorageError) {
      try database.clone(to: unfinished, flushes: flushes)
      // Otherwise the clone would also hold the disk space of later pieces.
      arrivals.close()
      for pack in files.sizes.keys { try link(pack, into: unfinished) }
      try files.syncNames(in: unfinished)
      try files.fileSystem.renameDurably(unfinished, to: directory)
    } catch {
      try? StateStore.remove(unfinished)
      throw error
    }
  }

  private func link(_ pack: UInt32, into directory: String) throws(StorageError) {
    do throws(StorageError) {
      try files.share(pack, with: directory)
    } catch  where error.code == .notFound {
      // A collection may just have removed it.
      guard !leases.retired.contains(pack), files.contains(pack) else { return }
      throw files.noteDamage(in: pack, "this file is missing: put it back")
    }
  }
}

extension Database {
  /// The database, with packs if its state has the format for them.
  /// - Parameter turningOnPacks: gives the state that format.
  func engine(turningOnPacks: Bool = false) throws(StorageError) -> any StateEngine {
    if !turningOnPacks, try StateStore.readFormat(of: self) != StoreKey.packedFormat { return self }
    return try PackedEngine(over: self, on: PosixFileSystem(), isWritable: !configuration.isSnapshot)
  }
}

extension StateEngine {
  var packs: PackedEngine? { self as? PackedEngine }
  /// `nil` for an engine in memory.
  var database: Database? { packs?.base as? Database ?? self as? Database }

  /// Makes a state with the same files in another directory, by hard links. An engine in memory makes nothing.
  func cloneFiles(to directory: String, flushes: Bool = true) throws(StorageError) {
    guard let database else { return }
    guard let packs else { return try database.clone(to: directory, flushes: flushes) }
    try packs.clone(database, to: directory, flushes: flushes)
  }
}
