import Glibc
package import StreamDiffCore
import Synchronization

/// Returns the disk space of deleted pieces while the state is in use. One thread at a time calls it.
///
/// A pack is *retired* once the flushed state has no record that names it, and removed once no older reader is left.
package struct PackCollector {
  package struct Survey: Sendable {
    /// The packs that have live pieces.
    package var packs: [PackUsage] = []
    /// About a pack that is missing or too short.
    package var damage: StorageError?
  }

  private typealias Piece = (key: [UInt8], record: StoredDigest, place: PackPlace)

  /// The bytes of one move. Commits wait while its records are compared and written.
  private static let moveBytes: Int = 4 << 20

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

  /// Why pieces have gone to the database instead of a pack since the last call.
  package func takeWriteFailure() -> StorageError? { engine.writeFailure.withLock { $0.take() } }

  /// Reads all digest records to find the live bytes of each pack, and retires the packs without any.
  package func survey() throws(StorageError) -> Survey {
    let candidates: Set<UInt32> = Set(engine.files.sizes.keys).subtracting(engine.leases.retired)
    engine.arrivals.close()
    for pack in engine.adopted.beginSurvey() { engine.files.measure(pack) }
    engine.appendedBytes.store(0, ordering: .relaxed)
    let (reads, generation): (any EngineReads, UInt64) = store.trees.withLock { _ in
      (engine.base.readView(), engine.leases.generation)
    }
    var live: [UInt32: (bytes: UInt64, end: UInt64)] = [:]
    try Self.forEachPlace(in: reads) { _, _, place in
      let known: (bytes: UInt64, end: UInt64) = live[place.pack] ?? (0, 0)
      live[place.pack] = (known.bytes + UInt64(place.length), max(known.end, place.end))
    }
    try retire(engine.adopted.release(Array(candidates.subtracting(live.keys))), from: generation)
    let sizes: [UInt32: UInt64] = engine.files.sizes
    var survey: Survey = Survey()
    for (pack, found) in live.sorted(by: { $0.key < $1.key }) {
      if let bytes = sizes[pack], bytes >= found.end {
        guard candidates.contains(pack) else { continue }
        survey.packs.append(PackUsage(number: pack, bytes: bytes, liveBytes: found.bytes))
      } else {
        let fault: String = sizes[pack] == nil ? "missing" : "too short"
        survey.damage = engine.files.noteDamage(in: pack, "this file is \(fault): put it back")
      }
    }
    return survey
  }

  /// Moves the live pieces of surveyed packs to new ones, and retires the old ones.
  /// - Throws: `.damaged` for a pack that cannot be read, after the others are retired.
  package func rewrite(_ packs: [PackUsage], isCancelled: () -> Bool = { false }) throws(StorageError) {
    let packs: [UInt32] = engine.adopted.release(packs.map(\.number))
    var pieces: [UInt32: [Piece]] = Dictionary(uniqueKeysWithValues: packs.map { ($0, []) })
    try Self.forEachPlace(in: engine.base.readView()) { key, record, place in
      pieces[place.pack]?.append((Array(key), record, place))
    }
    defer { engine.survivors.close() }
    var emptied: [UInt32] = []
    var failure: StorageError?
    for pack in packs where !isCancelled() {
      do throws(StorageError) {
        try move((pieces.removeValue(forKey: pack) ?? []).sorted { $0.place.precedes($1.place) })
        emptied.append(pack)
      } catch {
        failure = error
        if error.code != .damaged { break }
      }
    }
    try retire(emptied, from: engine.leases.generation)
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
  package func removeRetired(waitingFor timeout: Duration) throws(StorageError) {
    let deadline: ContinuousClock.Instant = .now + timeout
    try removeRetired()
    while hasRetired, .now < deadline {
      usleep(10_000)
      try removeRetired()
    }
  }

  /// The engine has no log of its own. Without the flush, a restart could find records that name these packs.
  private func retire(_ packs: [UInt32], from generation: UInt64) throws(StorageError) {
    guard !packs.isEmpty else { return }
    _ = try store.flush()
    engine.leases.retire(packs, from: generation)
  }

  private func move(_ pieces: [Piece]) throws(StorageError) {
    var start: Int = 0
    var bytes: Int = 0
    for index in pieces.indices {
      bytes += Int(pieces[index].place.length)
      guard bytes >= Self.moveBytes || index == pieces.count - 1 else { continue }
      try moveAtOnce(Array(pieces[start...index]))
      (start, bytes) = (index + 1, 0)
    }
  }

  private func moveAtOnce(_ pieces: [Piece]) throws(StorageError) {
    let loaded: LoadedPieces = try LoadedPieces(pieces.map(\.place), from: engine.files)
    var buffer: PieceBuffer = PieceBuffer()
    let moved: [StoredDigest] = pieces.enumerated().map { index, piece in
      buffer.add(packed: loaded.packed(index), piece.record, checksum: piece.place.checksum)
    }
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
    try engine.base.latest.value(of: key)?.withBytes { StoredDigest($0)?.place }
  }

  private static func forEachPlace(
    in reads: any EngineReads, _ body: (_ key: UnsafeRawBufferPointer, StoredDigest, PackPlace) -> Void
  ) throws(StorageError) {
    let iterator: any EngineIterator = reads.iterator(below: [StoreKey.Area.leaves.rawValue])
    [StoreKey.Area.digests.rawValue].withBytes(iterator.seek)
    while iterator.isValid {
      guard let record = StoredDigest(iterator.value) else {
        throw StorageError(.damaged, path: reads.path, "digest record of \(iterator.value.count) bytes")
      }
      if let place = record.place { body(iterator.key, record, place) }
      iterator.next()
    }
    try iterator.check()
  }
}
