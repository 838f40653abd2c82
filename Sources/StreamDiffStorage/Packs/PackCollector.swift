import Glibc
package import StreamDiffCore
import Synchronization

/// Returns the disk space of deleted pieces while the state is in use. One thread at a time calls it.
///
/// A pack is *retired* once the flushed state has no record that names it, and removed once no older reader is left.
///
/// The collector first removes the packs without live pieces, which needs no disk space. It skips those that a slow
/// reader holds, because rewriting them would only take more space. Unlike compactions, collections never pause, so
/// garbage cannot pile up under constant updates.
package struct PackCollector {
  package struct Survey: Sendable {
    /// The packs that have live pieces.
    package var packs: [PackUsage] = []
    /// About a pack that is missing or too short.
    package var damage: StorageError?
  }

  private typealias Piece = PlacedDigest

  /// The bytes of one move. Commits wait while its records are compared and written.
  private static let moveBytes: Int = 4 << 20

  /// How often the records of one pack are moved before the pack is left to the next collection. A further round is needed only
  /// if a commit has shared a place in the pack during the last one.
  private static let moveRounds: Int = 4

  private let store: StateStore
  private let engine: PackedEngine

  /// - Returns: `nil` if the state is closed, or does not use packs.
  package init?(of store: StateStore) {
    guard let engine = try? store.current().0.packs else { return nil }
    self.store = store
    self.engine = engine
  }

  package var packBytes: UInt64 { engine.packBytes }
  package var totalBytes: UInt64 { engine.files.sizes.values.reduce(0, +) }
  /// Bytes of new pieces since the last survey.
  package var appendedBytes: UInt64 { engine.appendedBytes.load(ordering: .relaxed) }
  /// Whether packs wait for their last readers.
  package var hasRetired: Bool { !engine.leases.retired.isEmpty }

  package var retired: Set<UInt32> { engine.leases.retired }

  /// Why pieces have gone to the database instead of a pack since the last call.
  package func takeWriteFailure() -> StorageError? { engine.writeFailure.withLock { $0.take() } }

  /// Reads all digest records to find the live bytes of each pack, and retires the packs without any.
  package func survey() throws(StorageError) -> Survey {
    let candidates: Set<UInt32> = Set(engine.files.sizes.keys).subtracting(engine.leases.retired)
    engine.arrivals.close()
    for pack in engine.adopted.beginSurvey() { engine.files.measure(pack) }
    engine.appendedBytes.store(0, ordering: .relaxed)
    let (reads, generation, counted) = store.trees.withLock { _ in
      (engine.base.readView(), engine.leases.generation, engine.liveSize.withLock { $0 })
    }
    let census = try PackCensus(of: reads)
    engine.liveSize.withLock { size in
      size.add(counted, times: -1)
      size.add(census.size)
    }
    let dead = engine.adopted.release(Array(candidates.subtracting(census.live.keys)))
    try retire(dead, from: generation, wasRewritten: false)
    var survey: Survey = Survey()
    survey.damage = census.checkSizes(of: engine.files)
    let sizes: [UInt32: UInt64] = engine.files.sizes
    for (pack, found) in census.live.sorted(by: { $0.key < $1.key }) where candidates.contains(pack) {
      guard let bytes = sizes[pack], bytes >= found.end else { continue }
      survey.packs.append(PackUsage(number: pack, bytes: bytes, liveBytes: found.bytes))
    }
    return survey
  }

  /// The packs whose rewriting can free space. A damaged pack cannot be emptied, and a slow reader would keep its packs beside
  /// the new ones.
  package func rewritable(_ packs: [PackUsage]) -> [PackUsage] {
    let (lastHeld, damage) = (engine.leases.lastPackOfSlowReaders, engine.files.damage)
    return packs.filter { $0.number > lastHeld && damage[$0.number] == nil }
  }

  /// Replaces the damaged packs of a copy, in which no record names a damaged piece any more.
  package func salvageDamaged(isCancelled: () -> Bool = { false }) throws(StorageError) {
    let damaged = engine.files.damage.keys.sorted()
    guard !damaged.isEmpty else { return }
    try rewrite(numbers: damaged, isCancelled: isCancelled)
    try removeRetired()
  }

  /// Moves the live pieces of surveyed packs to new ones, and retires the old ones.
  /// - Throws: `.damaged` for a pack that cannot be read, after the others are retired.
  package func rewrite(_ packs: [PackUsage], isCancelled: () -> Bool = { false }) throws(StorageError) {
    try rewrite(numbers: packs.map(\.number), isCancelled: isCancelled)
  }

  private func rewrite(numbers: [UInt32], isCancelled: () -> Bool) throws(StorageError) {
    let packs: [UInt32] = engine.adopted.release(numbers)
    var pieces: [UInt32: [Piece]] = Dictionary(uniqueKeysWithValues: packs.map { ($0, []) })
    engine.emptying.begin(packs)
    defer { engine.emptying.end() }
    try engine.base.readView().forEachPlace { key, record, place in
      pieces[place.pack]?.append(Piece(key: Array(key), record: record, place: place))
    }
    defer { engine.survivors.close() }
    var emptied: [UInt32] = []
    var failure: StorageError?
    for pack in packs {
      do throws(StorageError) {
        let scanned = pieces.removeValue(forKey: pack) ?? []
        if try empty(pack, scanned: scanned, isCancelled: isCancelled) { emptied.append(pack) }
      } catch {
        failure = error
        if error.code != .damaged { break }
      }
    }
    try retire(emptied, from: engine.leases.generation, wasRewritten: true)
    if let failure { throw failure }
  }

  /// Removes the retired packs that no reader can need.
  package func removeRetired() throws(StorageError) {
    for pack in engine.leases.removable {
      try engine.files.remove(pack)
      engine.leases.forget(pack)
    }
  }

  /// Does the same, but waits some time for the readers.
  /// - Parameter earlier: retired packs that it does not wait for.
  package func removeRetired(waitingFor timeout: Duration, except earlier: Set<UInt32>) throws(StorageError) {
    let deadline: ContinuousClock.Instant = .now + timeout
    try removeRetired()
    while !retired.isSubset(of: earlier), .now < deadline {
      usleep(10_000)
      try removeRetired()
    }
  }

  /// The engine has no log of its own. Without the flush, a restart could find records that name these packs.
  private func retire(_ packs: [UInt32], from generation: UInt64, wasRewritten: Bool) throws(StorageError) {
    guard !packs.isEmpty else { return }
    _ = try store.flush()
    engine.leases.retire(packs, from: generation, wasRewritten: wasRewritten)
  }

  /// - Returns: whether no record names the pack any more. None can from then on, because a place is only shared with a record
  ///   that has it.
  private func empty(_ pack: UInt32, scanned: [Piece], isCancelled: () -> Bool) throws(StorageError) -> Bool {
    var pieces = scanned + lateRecords(in: pack)
    for _ in 0..<Self.moveRounds where !pieces.isEmpty {
      guard !isCancelled() else { return false }
      try move(pieces.sorted { $0.place.precedes($1.place) })
      pieces = lateRecords(in: pack)
    }
    return pieces.isEmpty
  }

  private func lateRecords(in pack: UInt32) -> [Piece] {
    store.trees.withLock { _ in engine.emptying.take(pack) }
  }

  /// Records that share a place move together, and share the new one.
  private func move(_ pieces: [Piece]) throws(StorageError) {
    var start: Int = 0
    var bytes: Int = 0
    for index in pieces.indices
    where index == pieces.count - 1 || pieces[index].place != pieces[index + 1].place {
      bytes += Int(pieces[index].place.length)
      guard bytes >= Self.moveBytes || index == pieces.count - 1 else { continue }
      try moveAtOnce(Array(pieces[start...index]))
      (start, bytes) = (index + 1, 0)
    }
  }

  private func moveAtOnce(_ pieces: [Piece]) throws(StorageError) {
    let distinct = Set(pieces.map(\.place)).sorted { $0.precedes($1) }
    let loaded: LoadedPieces = try LoadedPieces(distinct, from: engine.files)
    var buffer: PieceBuffer = PieceBuffer()
    var copies: [PackPlace: PackPlace] = [:]
    for (index, place) in distinct.enumerated() {
      copies[place] = buffer.add(packed: loaded.packed(index), checksum: place.checksum)
    }
    let moved: [StoredDigest] = pieces.compactMap { copies[$0.place].map($0.record.with) }
    try engine.survivors.append(buffer.bytes) { (result) throws(StorageError) in
      let start: PackWriter.Start = try result.get()
      // No commit comes between the comparison and the write. Otherwise a move could bring back a deleted piece.
      try store.trees.withLock { (_) throws(StorageError) in
        try store.checkUsable()
        let batch: any EngineBatch = engine.makeBatch()
        for (piece, record) in zip(pieces, moved) where try place(of: piece.key) == piece.place {
          piece.key.withBytes { buffer.put(record, at: $0, in: batch, from: start) }
        }
        do throws(StorageError) { try engine.write(batch, .packMove) } catch {
          throw store.stopped(by: error)
        }
      }
    }
  }

  private func place(of key: [UInt8]) throws(StorageError) -> PackPlace? {
    try engine.base.latest.digestRecord(at: key)?.place
  }
}
