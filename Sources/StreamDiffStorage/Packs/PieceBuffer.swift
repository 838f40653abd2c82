import StreamDiffCore

/// The pieces of one batch, in the order of their arrival. Their places count from the start of the buffer until `put`.
struct PieceBuffer {
  private(set) var bytes: [UInt8] = []
  /// The size of the entries before compression.
  private(set) var plainBytes: Int = 0

  private let capacity: Int

  /// - Parameter capacity: the bytes to expect if there is a piece at all.
  init(capacity: Int = 2 << 20) { self.capacity = capacity }

  /// - Returns: the record with its preliminary place.
  mutating func add(_ value: UnsafeRawBufferPointer, _ record: StoredDigest) -> StoredDigest {
    record.with(add(value))
  }

  mutating func add(_ value: UnsafeRawBufferPointer) -> PackPlace {
    if bytes.isEmpty { bytes.reserveCapacity(capacity) }
    let start: Int = bytes.count
    let count: Int = StoredEntry.checkBytes + value.count
    bytes.append(contentsOf: repeatElement(0, count: StoredEntry.checkBytes))
    bytes.append(contentsOf: value)
    plainBytes += count
    if !Self.looksRandom(value) {
      let compressed: [UInt8] = withBytes(from: start) { Snappy.compress($0.bytes) }
      if compressed.count <= count - count / 16 { bytes.replaceSubrange(start..., with: compressed) }
    }
    return place(from: start, checksum: withBytes(from: start) { CRC32C($0.bytes) })
  }

  /// Adds the bytes that another pack holds.
  mutating func add(packed: UnsafeRawBufferPointer, checksum: CRC32C) -> PackPlace {
    let start: Int = bytes.count
    bytes.append(contentsOf: packed)
    return place(from: start, checksum: checksum)
  }

  /// Writes a digest record, with its final place if it has a preliminary one.
  /// - Parameter start: where the buffer was appended. If it is `nil`, the batch gets the entry itself.
  func put(
    _ record: StoredDigest, at key: UnsafeRawBufferPointer, in batch: any EngineBatch,
    from start: PackWriter.Start?
  ) {
    var settled: StoredDigest = record
    if var place = record.place, place.isPreliminary, let start {
      place.pack = start.pack
      place.offset += start.offset
      settled.place = place
    } else if let place = record.place, place.isPreliminary {
      var entry: [UInt8] = entry(at: place, bytes: record.entryBytes)
      entry.withMutableBytes { entry in StoredEntry.withCheck(of: record.digest, entry.copyMemory) }
      batch.put(StoreKey.moving(key, to: .entries), entry)
      settled.place = nil
    }
    settled.withBytes { batch.put(key, $0) }
  }

  /// Whether a sample has as many different bytes as compressed or encrypted data. 256 random bytes have about 162, and text has
  /// fewer than 100.
  static func looksRandom(_ value: UnsafeRawBufferPointer) -> Bool {
    let (runs, runBytes): (Int, Int) = (16, 16)
    guard value.count >= runs * runBytes else { return false }
    return withUnsafeTemporaryAllocation(of: UInt8.self, capacity: 256) { seen in
      seen.initialize(repeating: 0)
      for run in 0..<runs {
        let start: Int = run * (value.count - runBytes) / (runs - 1)
        for offset in start..<start + runBytes { seen[Int(value[offset])] = 1 }
      }
      return seen.reduce(0) { $0 &+ Int($1) } >= 150
    }
  }

  private func entry(at place: PackPlace, bytes count: Int) -> [UInt8] {
    let packed: [UInt8] = Array(bytes[Int(place.offset)..<Int(place.end)])
    guard packed.count < count else { return packed }
    guard let plain = try? Snappy.decompress(packed.span.bytes, plainLength: count) else {
      preconditionFailure("Snappy cannot read its own output")
    }
    return plain
  }

  private func place(from start: Int, checksum: CRC32C) -> PackPlace {
    PackPlace(pack: 0, offset: UInt32(start), length: UInt32(bytes.count - start), checksum: checksum)
  }

  private func withBytes<Value>(from start: Int, _ body: (UnsafeRawBufferPointer) -> Value) -> Value {
    bytes.withBytes { body(UnsafeRawBufferPointer(rebasing: $0[start...])) }
  }
}
