import StreamDiffCore

/// Reads the values of many keys of one keyspace, and checks them against their digests in batches.
struct EntryBatchReader {
  typealias Visit = (_ index: Int, _ value: UnsafeRawBufferPointer?) throws -> Void

  /// Keys of one scattered read: about `SHA256.batchBytes` of pieces.
  private static let scatteredKeys = 128
  /// A scan checks a value of this size where it lies. Too few of them fit a batch to repay a copy.
  private static let largeValueBytes = SHA256.batchBytes / 8

  private let reads: any EngineReads
  private let keyspace: KeyspaceRecord
  private let keys: [[UInt8]]
  private var digests = EntryDigestBatch()
  /// The first key whose value has not been visited.
  private var next = 0

  /// Lends the value of each key in turn, or `nil` for an absent key.
  /// - Parameter hashesPacked: if not, the CRC32C of a piece in a pack is its only check.
  static func read(
    _ keys: [[UInt8]], in keyspace: KeyspaceRecord, from reads: any EngineReads, hashesPacked: Bool,
    using places: FilePlaces?, _ visit: Visit
  )
    throws
  {
    var reader = Self(reads: reads, keyspace: keyspace, keys: keys)
    do {
      if keyspace.kind == .directory, let packed = reads.pieceReads {
        return try reader.lookUp(in: packed, hashesPacked: hashesPacked, using: places, visit)
      }
      let ascends = keys.indices.dropFirst().allSatisfy { KeyOrder.precedes(keys[$0 - 1], keys[$0]) }
      try ascends ? reader.scan(visit) : reader.lookUp(visit)
    } catch let error as StorageError
      where error.code == .damaged && error.file == nil && keyspace.kind == .directory
    {
      // A batch does not tell which of its keys has failed. The error of a single read names the file.
      for key in keys[reader.next...].prefix(scatteredKeys) { _ = try EntryReader(reads, keyspace).get(key) }
      throw error
    }
  }

  /// Reads with point lookups. An iterator would also read the values that it steps over, and search every table for each key.
  private mutating func lookUp(_ visit: Visit) throws {
    let prefix = StoreKey.prefix(.entries, keyspace.id)
    while next < keys.count {
      let stored = keys[next...].prefix(Self.scatteredKeys).map { prefix + $0 }
      try reads.read(batch: stored) { try check($0, visit) }
    }
  }

  /// Reads adjacent pieces together, which an iterator cannot.
  private mutating func lookUp(
    in reads: any PieceReads, hashesPacked: Bool, using places: FilePlaces?, _ visit: Visit
  ) throws {
    let prefix: [UInt8] = StoreKey.prefix(.entries, keyspace.id)
    while next < keys.count {
      let batch: [[UInt8]] = Array(keys[next...].prefix(Self.scatteredKeys))
      try reads.read(tellingPacked: batch, under: prefix, using: places) {
        try check($0, except: hashesPacked ? nil : $1, visit)
      }
    }
  }

  /// Reads with an iterator, whose value is invalid after a step, and therefore collects copies.
  private mutating func scan(_ visit: Visit) throws {
    var scanner = EntryScanner(reads, keyspace)
    var copies = CopiedValues()
    if keys.count > 1 { copies.reserve(SHA256.batchBytes + Self.largeValueBytes) }
    for key in keys {
      let entry = try scanner.move(to: key) ? scanner.uncheckedEntry() : nil
      if let entry, entry.count >= Self.largeValueBytes {
        try copies.take { try check($0, visit) }
        try visit(next, scanner.value())
        next += 1
      } else {
        copies.append(entry)
        if copies.byteCount >= SHA256.batchBytes { try copies.take { try check($0, visit) } }
      }
    }
    try copies.take { try check($0, visit) }
  }

  /// Checks and visits the stored entries of the next keys.
  /// - Parameter trusted: for each entry, whether it needs no check.
  private mutating func check(
    _ entries: [UnsafeRawBufferPointer?], except trusted: [Bool]? = nil, _ visit: Visit
  ) throws {
    func value(in entry: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
      UnsafeRawBufferPointer(rebasing: entry.dropFirst(StoredEntry.checkBytes))
    }
    for (position, (key, entry)) in zip(keys[next...], entries).enumerated() where trusted?[position] != true
    {
      if let entry { digests.add(key: key.span.bytes, value: value(in: entry)) }
    }
    var computed = digests.finish()[...]
    for (position, entry) in entries.enumerated() {
      if let entry, trusted?[position] != true,
        !StoredEntry.begins(entry, withCheckOf: computed.removeFirst())
      {
        throw keys[next].withBytes { StorageError.mismatch($0, in: keyspace, path: reads.path) }
      }
      try visit(next, entry.map(value))
      next += 1
    }
  }
}

extension EngineReads {
  /// `nil` in a state without packs.
  fileprivate var pieceReads: (any PieceReads)? {
    guard let layered = self as? LayeredReads else { return self as? PackedReads }
    return (layered.layers.stored.reads as? PackedReads).map {
      LayeredPieceReads(layered: layered, packed: $0)
    }
  }
}

/// Copies of values that are lent one at a time, for a reader that needs them together.
struct CopiedValues {
  private var bytes: [UInt8] = []
  private var ranges: [Range<Int>?] = []

  var byteCount: Int { bytes.count }

  mutating func reserve(_ byteCount: Int) { bytes.reserveCapacity(byteCount) }

  mutating func append(_ value: UnsafeRawBufferPointer?) {
    ranges.append(value.map { bytes.count..<bytes.count + $0.count })
    if let value { bytes.append(contentsOf: value) }
  }

  /// Lends the values, then removes them.
  mutating func take(_ body: ([UnsafeRawBufferPointer?]) throws -> Void) rethrows {
    try bytes.withUnsafeBytes { bytes in
      try body(ranges.map { $0.map { UnsafeRawBufferPointer(rebasing: bytes[$0]) } })
    }
    bytes.removeAll(keepingCapacity: true)
    ranges.removeAll(keepingCapacity: true)
  }
}
