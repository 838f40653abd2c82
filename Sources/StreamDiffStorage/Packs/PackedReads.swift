import StreamDiffCore
import Synchronization

/// Reads that take adjacent pieces from a pack at once.
protocol PieceReads {
  /// Like `EngineReads.read(batch:)`, but also tells for each entry whether a pack held it. Such an entry has matched its CRC32C.
  /// - Parameter prefix: that of the keyspace's entries, which precedes each key.
  func read(
    tellingPacked keys: [[UInt8]], under prefix: [UInt8], using places: FilePlaces?,
    _ body: ([UnsafeRawBufferPointer?], [Bool]) throws -> Void
  ) throws
}

/// Presents the pieces in packs as entry records. A place takes precedence over an entry record with the same key.
///
/// For a client's pull, the server checks only the CRC32C of a packed piece, because the client checks its SHA-256. The
/// scrub and `check` read packs out of order, which is slow on a spinning disk.
struct PackedReads: EngineReads, PieceReads {
  enum Kind { case latest, cached, view }

  let engine: PackedEngine
  let records: any EngineReads
  let kind: Kind
  let lease: PackLeases.Lease

  var path: String { records.path }

  func read(
    _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(StorageError) -> Void
  ) throws(StorageError) -> Bool {
    guard mayBePacked(key) else { return try records.read(key, body) }
    let found: StoredDigest?? = try StoreKey.moving(key, to: .digests).withBytes {
      (key) throws(StorageError) in
      try records.get(key) { StoredDigest($0) }
    }
    guard case let record?? = found, let place = record.place else { return try records.read(key, body) }
    let pieces: LoadedPieces = try load([place])
    defer { withExtendedLifetime(pieces) {} }
    try body(pieces.entry(0, of: record))
    return true
  }

  func read(batch keys: [[UInt8]], _ body: ([UnsafeRawBufferPointer?]) throws -> Void) throws {
    try read(tellingPacked: keys, under: [], using: nil) { entries, _ in try body(entries) }
  }

  /// - Parameter prefix: empty if the keys are complete.
  func read(
    tellingPacked keys: [[UInt8]], under prefix: [UInt8], using places: FilePlaces?,
    _ body: ([UnsafeRawBufferPointer?], [Bool]) throws -> Void
  ) throws {
    func stored(_ key: [UInt8]) -> [UInt8] { prefix.isEmpty ? key : prefix + key }
    var complete: [UInt8] = prefix
    let candidates: [Int] = keys.indices.filter { index in
      complete.replaceSubrange(prefix.count..., with: keys[index])
      return complete.withBytes { mayBePacked($0) }
    }
    guard !candidates.isEmpty else {
      return try records.read(batch: keys.map(stored)) {
        try body($0, Array(repeating: false, count: keys.count))
      }
    }
    let found: [StoredDigest?] = try digestRecords(
      of: candidates.map { keys[$0] }, under: prefix, using: places)
    var packed: [(index: Int, place: PackPlace, record: StoredDigest)] = []
    packed.reserveCapacity(candidates.count)
    for case (let index, let record?) in zip(candidates, found) {
      if let place = record.place { packed.append((index, place, record)) }
    }
    let pieces: LoadedPieces = try load(packed.map(\.place))
    defer { withExtendedLifetime(pieces) {} }
    var entries: [UnsafeRawBufferPointer?] = Array(repeating: nil, count: keys.count)
    for (position, piece) in packed.enumerated() {
      entries[piece.index] = try pieces.entry(position, of: piece.record)
    }
    let isPacked: [Bool] = entries.map { $0 != nil }
    let others: [Int] = keys.indices.filter { !isPacked[$0] }
    try records.read(batch: others.map { stored(keys[$0]) }) { values in
      for (index, value) in zip(others, values) { entries[index] = value }
      try body(entries, isPacked)
    }
  }

  private func digestRecords(of keys: [[UInt8]], under prefix: [UInt8], using places: FilePlaces?) throws
    -> [StoredDigest?]
  {
    var found: [StoredDigest?] = Array(repeating: nil, count: keys.count)
    // Only in a view do places stay valid.
    if kind == .view, let places {
      let digests: [UInt8] = prefix.withBytes { StoreKey.moving($0, to: .digests) }
      found = places.records(of: keys, under: digests, in: records)
    }
    let missing: [Int] = keys.indices.filter { found[$0] == nil }
    guard !missing.isEmpty else { return found }
    let searched: [[UInt8]] = missing.map { index in
      var key: [UInt8] = prefix + keys[index]
      key[0] = StoreKey.Area.digests.rawValue
      return key
    }
    try records.read(batch: searched) {
      for case (let index, let value?) in zip(missing, $0) { found[index] = StoredDigest(value) }
    }
    return found
  }

  /// An iterator with a bound among the digest records, or beyond them, is not for entries: it skips those in packs.
  func iterator(below upper: [UInt8]?) -> any EngineIterator {
    if let upper, upper.first != StoreKey.Area.entries.rawValue, upper != [StoreKey.Area.digests.rawValue] {
      return records.iterator(below: upper)
    }
    // Entries and digest records have to be read at the same moment.
    return PackedIterator(self, records: kind == .latest ? engine.base.readView() : records, below: upper)
  }

  func load(_ places: [PackPlace]) throws(StorageError) -> LoadedPieces {
    guard kind != .cached || places.isEmpty else {
      throw StorageError(.notCached, path: path, "it is in a pack")
    }
    defer { withExtendedLifetime(lease) {} }
    return try LoadedPieces(places, from: engine.files)
  }

  private func mayBePacked(_ key: UnsafeRawBufferPointer) -> Bool {
    guard key.first == StoreKey.Area.entries.rawValue, let keyspace = StoreKey.keyspace(in: key) else {
      return false
    }
    if HistoryKey.isValue(UnsafeRawBufferPointer(rebasing: key[StoreKey.prefixBytes...]).bytes) {
      return true
    }
    // The key of an undo record ends like that of its piece.
    return PackPolicy.isPiece(key.bytes) && !engine.isHistory(keyspace)
  }
}

/// Walks the entry records and the digest records side by side, and yields an entry for each place.
private final class PackedIterator: EngineIterator {
  private let reads: PackedReads
  private let records: any EngineReads
  private let upper: [UInt8]?
  private let stored: any EngineIterator
  private lazy var digests: any EngineIterator = records.iterator(below: digestsEnd)
  private var isMerging: Bool = false
  /// The digest record of the current entry if that is in a pack, and whether it hides the current entry record.
  private var packed: (record: StoredDigest, place: PackPlace, hides: Bool)?
  private var packedKey: StableBytes = StableBytes()
  private var loaded: (pieces: LoadedPieces, entry: UnsafeRawBufferPointer)?
  /// Why the digest records, or the current value, cannot be read.
  private var failure: StorageError?

  init(_ reads: PackedReads, records: any EngineReads, below upper: [UInt8]?) {
    self.reads = reads
    self.records = records
    self.upper = upper
    stored = records.iterator(below: upper)
  }

  var isValid: Bool { packed != nil || failure == nil && stored.isValid }

  var key: UnsafeRawBufferPointer { packed == nil ? stored.key : packedKey.bytes }

  /// Reads a piece only when it is needed. If that fails, the value is empty, and `check` throws until the next move.
  var value: UnsafeRawBufferPointer {
    guard let packed else { return stored.value }
    if loaded == nil, failure == nil {
      do throws(StorageError) {
        let pieces: LoadedPieces = try reads.load([packed.place])
        loaded = (pieces, try pieces.entry(0, of: packed.record))
      } catch {
        failure = error
      }
    }
    return loaded?.entry ?? UnsafeRawBufferPointer(start: nil, count: 0)
  }

  func check() throws(StorageError) {
    if let failure { throw failure }
    try stored.check()
  }

  func seek(_ key: UnsafeRawBufferPointer) {
    stored.seek(key)
    let area: UInt8 = key.first ?? 0
    isMerging = area <= StoreKey.Area.entries.rawValue && !staysOutOfPacks(from: key)
    if isMerging {
      let isEntry: Bool = area == StoreKey.Area.entries.rawValue
      (isEntry ? StoreKey.moving(key, to: .digests) : [StoreKey.Area.digests.rawValue]).withBytes(
        digests.seek)
    }
    settle()
  }

  func next() {
    if packed != nil { digests.next() }
    if packed?.hides ?? true { stored.next() }
    settle()
  }

  private var digestsEnd: [UInt8] {
    guard let upper, upper.first == StoreKey.Area.entries.rawValue else {
      return [StoreKey.Area.leaves.rawValue]
    }
    return upper.withBytes { StoreKey.moving($0, to: .digests) }
  }

  private func staysOutOfPacks(from key: UnsafeRawBufferPointer) -> Bool {
    guard let upper, key.first == StoreKey.Area.entries.rawValue else { return false }
    return reads.engine.keyspaces.withLock { $0 }.haveNoPlace(from: key, below: upper)
  }

  private func settle() {
    packed = nil
    loaded = nil
    failure = nil
    guard isMerging else { return }
    do throws(StorageError) { try findPlace() } catch { failure = error }
  }

  /// Passes the digest records without a place, up to the current entry record.
  private func findPlace() throws(StorageError) {
    if !stored.isValid { try stored.check() }
    while digests.isValid {
      let order: Int = orderOfStored()
      if order < 0 { return }
      if let record = StoredDigest(digests.value), let place = record.place {
        packedKey.set(StoreKey.moving(digests.key, to: .entries))
        packed = (record, place, order == 0)
        return
      }
      digests.next()
      if order == 0 { return }
    }
    try digests.check()
  }

  /// Compares the key of the stored record with that of the digest record's entry.
  private func orderOfStored() -> Int {
    guard stored.isValid else { return 1 }
    let key: UnsafeRawBufferPointer = stored.key
    let area: UInt8 = key.first ?? 0
    guard area == StoreKey.Area.entries.rawValue else {
      return area < StoreKey.Area.entries.rawValue ? -1 : 1
    }
    return KeyOrder.compare(
      UnsafeRawBufferPointer(rebasing: key[1...]), UnsafeRawBufferPointer(rebasing: digests.key[1...]))
  }
}
