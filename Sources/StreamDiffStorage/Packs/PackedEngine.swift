import StreamDiffCore
import Synchronization

/// An engine whose pieces may lie in packs. The digest record of such a piece has a `PackPlace`, and the piece needs no
/// entry record. Readers see entries as any engine has them. Packs keep these invariants:
///
/// 1. Places are local. They never reach the wire, a root or an export, so members may store a piece differently.
/// 2. A piece and its pack's name are durable before a record names them, so bad bytes are damage, and never a torn
///    write.
/// 3. Written bytes never change. Each append begins a new sector, and a restart or a failed write ends the pack.
/// 4. A directory keeps a pack while a log segment, a flushed record, a reader or a transaction there can name it.
/// 5. Only a scan of the records decides which pieces are live. Counters would be wrong, because a drop deletes a whole
///    range, and a crash leaves packs that no record names.
/// 6. The collector moves a record only if it still has the old place. Otherwise a deleted piece could return.
/// 7. A fixed view holds no pack that was created after it opened, so a slow reader pins a bounded amount of space.
/// 8. A pack's number is not reused while a record names it, since an operator may put a missing pack back.
/// 9. Sharing a place with the history changes no entry, so members of all formats have the same roots.
/// 10. A commit shares only the place that its source has at that moment. Otherwise it could name a pack that the
///     collector has just emptied; see `SharedPlaces`.
/// 11. The collector retires a pack only after it has also moved the records added since its scan; see `EmptyingPacks`.
/// 12. A shared place counts once, and moves once. Beyond 2²² places in histories, the live bytes are overestimated.
/// 13. A record keeps its place until a wrong checksum proves the loss. A missing pack or an I/O error may be
///     temporary.
/// 14. Only state format 5 has places in a history, because a reader of format 4 would not find those values.
package final class PackedEngine: StateEngine {
  /// Added to the name of a clone until it has all its packs.
  package static let unfinishedSuffix: String = ".linking"
  /// The pack numbers that are skipped if damaged records may name some of them.
  private static let uncertainNumbers: UInt32 = 1 << 16

  let base: any StateEngine
  let files: PackFiles
  let leases: PackLeases = PackLeases()
  let packBytes: UInt64
  let adopted: AdoptedPacks
  let emptying: EmptyingPacks = EmptyingPacks()
  /// For new pieces that the log has not placed.
  let arrivals: PackWriter
  /// For pieces that a collection moves. They tend to live long, so they get packs of their own.
  let survivors: PackWriter
  /// Bytes of new pieces since the last survey.
  let appendedBytes: Atomic<UInt64> = Atomic(0)
  /// The size of the pieces that records name. Commits keep it up to date, and a survey corrects it after a drop.
  let liveSize: Mutex<PackedSize> = Mutex(PackedSize())
  /// Why pieces last went to the base instead of a pack.
  let writeFailure: Mutex<StorageError?> = Mutex(nil)
  let keyspaces: Mutex<PackedKeyspaces> = Mutex(PackedKeyspaces())
  private let minimumAppend: Int
  private let storedFormat: Atomic<UInt32>

  /// - Parameters:
  ///   - fileSystem: has the packs, in the directory of `base`.
  ///   - packBytes: `nil` for a size that suits the disk.
  ///   - keepsFormat: whether a writable state stays in its format until `raiseFormat`.
  package init(
    over base: any StateEngine, on fileSystem: any FileSystem, isWritable: Bool = true,
    packBytes: UInt64? = nil, keepsFormat: Bool = false
  ) throws(StorageError) {
    self.base = base
    // An inspection also reads a state whose record of the format is damaged.
    let stored: UInt32? =
      isWritable ? try StateStore.readFormat(of: base) : try? StateStore.readFormat(of: base)
    storedFormat = Atomic(max(stored ?? 0, isWritable ? StoreKey.currentFormat : StoreKey.packedFormat))
    files = try PackFiles(
      in: base.path, on: fileSystem, isWritable: isWritable, descriptors: isWritable ? 16 : 2)
    adopted = AdoptedPacks(files)
    let bytes: UInt64 = packBytes ?? TableSizes(disk: (try? fileSystem.space(at: base.path))?.total ?? 0).file
    self.packBytes = bytes
    minimumAppend = PackPolicy.minimumAppend(packBytes: bytes)
    arrivals = PackWriter(files, packBytes: bytes, reserve: 2 * bytes)
    survivors = PackWriter(files, packBytes: bytes, reserve: 0)
    guard isWritable else { return }
    if usesPacks { takeCensus() }
    if !keepsFormat { try raiseFormat() }
  }

  var format: UInt32 { storedFormat.load(ordering: .acquiring) }
  /// Whether the format permits places. Otherwise the base takes all pieces.
  var usesPacks: Bool { format >= StoreKey.packedFormat }
  /// Whether the format permits places in histories. Otherwise the base takes a copy of each replaced piece.
  var packsHistory: Bool { format >= StoreKey.packedHistoryFormat }

  /// Gives the state the newest format. It rewrites no entry.
  func raiseFormat() throws(StorageError) {
    guard format < StoreKey.newestFormat else { return }
    // A crash keeps a prefix of the batches, so no state has a place without this format.
    let batch: any EngineBatch = base.makeBatch()
    for key in [StoreKey.format, SystemCopies.key(of: StoreKey.format)] {
      batch.put(key, [UInt8](littleEndian: StoreKey.newestFormat))
    }
    try base.writeFormat(batch)
    storedFormat.store(StoreKey.newestFormat, ordering: .releasing)
  }

  package var path: String { base.path }
  package var latest: any EngineReads { reads(.latest) { base.latest } }
  package var cached: any EngineReads { reads(.cached) { base.cached } }
  package func makeBatch() -> any EngineBatch { base.makeBatch() }
  package func flush(_ point: SyncPoint) throws(StorageError) { try base.flush(point) }
  package func startCompaction() throws(StorageError) { try base.startCompaction() }
  package func checkBackground() throws(StorageError) { try base.checkBackground() }

  package func readView() -> any EngineReads {
    let lease = leases.take()
    let records = base.readView()
    // Only now: a commit could still name a new pack before the view opened.
    return PackedReads(
      engine: self, records: records, kind: .view, lease: lease.bounded(by: files.lastNumber))
  }

  package func write(_ batch: any EngineBatch, _ point: ChangePoint) throws(StorageError) {
    try base.write(batch, point)
    leases.advance()
  }

  /// Finds the packs that records name. If one of them is missing, no new pack may take its number: it may be put back.
  private func takeCensus() {
    guard let census = try? PackCensus(of: base.latest, skipsPlain: true) else {
      return files.reserve(through: files.lastNumber + min(Self.uncertainNumbers, .max - files.lastNumber))
    }
    files.reserve(through: census.lastPack)
    liveSize.withLock { $0 = census.size }
    census.checkSizes(of: files)
  }

  private func reads(_ kind: PackedReads.Kind, _ records: () -> any EngineReads) -> PackedReads {
    let lease: PackLeases.Lease = leases.take()
    return PackedReads(engine: self, records: records(), kind: kind, lease: lease)
  }

  /// Lets scans of plain keyspaces skip the digest records.
  func note(_ records: some Collection<KeyspaceRecord>) {
    let known = PackedKeyspaces(records)
    keyspaces.withLock { $0 = known }
  }

  func isHistory(_ keyspace: UInt32) -> Bool { keyspaces.withLock { $0.histories.contains(keyspace) } }

  /// Whether a value goes to a pack, if its batch has enough of them.
  func takes(key: RawSpan, valueBytes: Int, in keyspace: KeyspaceRecord) -> Bool {
    if HistoryKey.isValue(key), isHistory(keyspace.id) {
      return packsHistory && valueBytes >= PackPolicy.minimumValueBytes
    }
    return usesPacks && PackPolicy.packs(key: key, valueBytes: valueBytes, in: keyspace.kind)
  }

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
}

extension Database {
  /// The database with its packs. A snapshot whose format has none needs no wrapper.
  func engine(keepsFormat: Bool = false) throws(StorageError) -> any StateEngine {
    if configuration.isSnapshot, try !StateStore.hasPackedFormat(self) { return self }
    return try PackedEngine(
      over: self, on: PosixFileSystem(), isWritable: !configuration.isSnapshot, keepsFormat: keepsFormat)
  }
}

extension StateEngine {
  var packs: PackedEngine? { self as? PackedEngine }
  var formatNumber: UInt32 { packs?.format ?? StoreKey.currentFormat }
  /// `nil` for an engine in memory.
  var database: Database? { packs?.base as? Database ?? self as? Database }
}
