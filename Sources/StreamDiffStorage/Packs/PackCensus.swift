import StreamDiffCore

/// The size of some pieces in their packs, and before compression.
struct PackedSize: Sendable {
  var stored: Int = 0
  var plain: Int = 0

  /// Counts a record's piece if a pack holds it.
  mutating func add(_ record: StoredDigest, times: Int = 1) {
    guard let place = record.place else { return }
    add(PackedSize(stored: Int(place.length), plain: record.valueBytes), times: times)
  }

  mutating func add(_ other: PackedSize, times: Int = 1) {
    stored += times * other.stored
    plain += times * other.plain
  }
}

/// The packs that the digest records of a state name.
struct PackCensus {
  /// For each pack, the bytes of its live pieces and the end of the last one.
  private(set) var live: [UInt32: (bytes: UInt64, end: UInt64)] = [:]
  private(set) var size: PackedSize = PackedSize()

  var lastPack: UInt32 { live.keys.max() ?? 0 }

  /// - Parameter plain: keyspaces that have no pieces.
  init(of reads: any EngineReads, skipping plain: Set<UInt32> = []) throws(StorageError) {
    try reads.forEachPlace(skipping: plain) { _, record, place in
      let known = live[place.pack] ?? (0, 0)
      live[place.pack] = (known.bytes + UInt64(place.length), max(known.end, place.end))
      size.add(record)
    }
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
    skipping plain: Set<UInt32> = [],
    _ body: (_ key: UnsafeRawBufferPointer, StoredDigest, PackPlace) -> Void
  ) throws(StorageError) {
    let iterator = iterator(below: [StoreKey.Area.leaves.rawValue])
    [StoreKey.Area.digests.rawValue].withBytes(iterator.seek)
    while iterator.isValid {
      if !plain.isEmpty, let keyspace = StoreKey.keyspace(in: iterator.key), plain.contains(keyspace) {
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
