import StreamDiffCore

/// The size of some pieces in their packs, and before compression. Each record counts, also if it shares its place.
struct PackedSize: Sendable {
  var content: (stored: Int, plain: Int) = (0, 0)
  var history: (stored: Int, plain: Int) = (0, 0)
  /// The part of `history.stored` that repeats the place of another record.
  var shared: Int = 0

  /// Counts a record's piece if a pack holds it.
  mutating func add(_ record: StoredDigest, isHistory: Bool, times: Int = 1) {
    guard let place = record.place else { return }
    let size = (Int(place.length), record.valueBytes)
    add(isHistory ? PackedSize(history: size) : PackedSize(content: size), times: times)
  }

  mutating func add(_ other: PackedSize, times: Int = 1) {
    content = (content.stored + times * other.content.stored, content.plain + times * other.content.plain)
    history = (history.stored + times * other.history.stored, history.plain + times * other.history.plain)
    shared += times * other.shared
  }
}

/// The packs that the digest records of a state name.
struct PackCensus {
  /// The places of old pieces that a census remembers, in at most about 40 MiB. A further place counts once for each of its
  /// records, so its pack only seems fuller than it is.
  private static let maximumOldPlaces: Int = 1 << 22

  /// For each pack, the bytes of its live pieces and the end of the last one.
  private(set) var live: [UInt32: (bytes: UInt64, end: UInt64)] = [:]
  private(set) var size: PackedSize = PackedSize()

  var lastPack: UInt32 { live.keys.max() ?? 0 }

  /// Two current pieces never share a place, so the histories come first, and only their places are remembered.
  /// - Parameter skipsPlain: whether to leave out the keyspaces that have no pieces.
  init(of reads: any EngineReads, skipsPlain: Bool = false) throws(StorageError) {
    let keyspaces = PackedKeyspaces(in: reads)
    var oldOffsets: [UInt32: Set<UInt32>] = [:]
    var oldPlaces = 0
    try reads.forEachPlace(in: keyspaces.histories.contains) { _, record, place in
      let isShared = oldOffsets[place.pack]?.contains(place.offset) == true
      count(record, at: place, isHistory: true, isShared: isShared)
      guard !isShared, oldPlaces < Self.maximumOldPlaces else { return }
      oldOffsets[place.pack, default: []].insert(place.offset)
      oldPlaces += 1
    }
    let skipped = skipsPlain ? keyspaces.histories.union(keyspaces.plain) : keyspaces.histories
    let isCurrent: (UInt32) -> Bool = { !skipped.contains($0) }
    try reads.forEachPlace(in: isCurrent) { _, record, place in
      count(
        record, at: place, isHistory: false, isShared: oldOffsets[place.pack]?.contains(place.offset) == true)
    }
  }

  private mutating func count(_ record: StoredDigest, at place: PackPlace, isHistory: Bool, isShared: Bool) {
    size.add(record, isHistory: isHistory)
    guard !isShared else { return size.shared += Int(place.length) }
    let known = live[place.pack] ?? (0, 0)
    live[place.pack] = (known.bytes + UInt64(place.length), max(known.end, place.end))
  }

  /// Notes the packs that are missing or too short as damaged.
  /// - Returns: the error of one of them.
  @discardableResult
  func checkSizes(of files: PackFiles) -> StorageError? {
    let sizes = files.sizes
    var damage: StorageError?
    for (pack, found) in live.sorted(by: { $0.key < $1.key }) where sizes[pack] ?? 0 < found.end {
      // It may have been put back.
      let bytes = files.measure(pack)
      guard bytes ?? 0 < found.end else { continue }
      damage = files.noteDamage(
        in: pack, "this file is \(bytes == nil ? "missing" : "too short"): put it back")
    }
    return damage
  }
}

extension EngineReads {
  /// Visits the digest records that have a place.
  func forEachPlace(
    in includes: (_ keyspace: UInt32) -> Bool = { _ in true },
    _ body: (_ key: UnsafeRawBufferPointer, StoredDigest, PackPlace) -> Void
  ) throws(StorageError) {
    let iterator = iterator(below: [StoreKey.Area.leaves.rawValue])
    [StoreKey.Area.digests.rawValue].withBytes(iterator.seek)
    while iterator.isValid {
      if let keyspace = StoreKey.keyspace(in: iterator.key), !includes(keyspace) {
        StoreKey.end(of: StoreKey.prefix(.digests, keyspace)).withBytes(iterator.seek)
        continue
      }
      guard let record = StoredDigest(iterator.value) else {
        throw StorageError(.damaged, path: path, "digest record of \(iterator.value.count) bytes")
      }
      if let place = record.place { body(iterator.key, record, place) }
      iterator.next()
    }
    try iterator.check()
  }

  /// The digest record at a store key; `nil` if there is no valid one.
  func digestRecord(at key: [UInt8]) throws(StorageError) -> StoredDigest? {
    try value(of: key)?.withBytes { StoredDigest($0) }
  }
}
