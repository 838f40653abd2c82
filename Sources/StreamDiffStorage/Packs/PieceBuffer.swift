import StreamDiffCore

/// The pieces of one batch, in the order of their arrival. Their places count from the start of the buffer until `put`.
struct PieceBuffer {
  private(set) var bytes: [UInt8] = []
  /// The size of the entries before compression.
  private(set) var plainBytes: Int = 0

  /// - Returns: the record with its preliminary place.
  mutating func add(_ value: UnsafeRawBufferPointer, _ record: StoredDigest) -> StoredDigest {
    if bytes.isEmpty { bytes.reserveCapacity(2 << 20) }
    let start: Int = bytes.count
    StoredEntry.withCheck(of: record.digest) { bytes.append(contentsOf: $0) }
    bytes.append(contentsOf: value)
    plainBytes += record.entryBytes
    let compressed: [UInt8] = withBytes(from: start) { Snappy.compress($0.bytes) }
    if compressed.count <= record.entryBytes - record.entryBytes / 16 {
      bytes.replaceSubrange(start..., with: compressed)
    }
    return placed(record, from: start, checksum: withBytes(from: start) { CRC32C($0.bytes) })
  }

  /// Adds the bytes that another pack holds.
  mutating func add(packed: UnsafeRawBufferPointer, _ record: StoredDigest, checksum: CRC32C) -> StoredDigest
  {
    let start: Int = bytes.count
    bytes.append(contentsOf: packed)
    return placed(record, from: start, checksum: checksum)
  }

  /// Writes a digest record, with its final place if it has a preliminary one.
  /// - Parameter start: where the buffer was appended. If it is `nil`, the batch gets the entry itself.
  func put(
    _ record: StoredDigest, at key: UnsafeRawBufferPointer, in batch: any EngineBatch,
    from start: PackWriter.Start?
  ) {
    var settled: StoredDigest = record
    if var place = record.place, let start {
      place.pack = start.pack
      place.offset += start.offset
      settled.place = place
    } else if let place = record.place {
      batch.put(StoreKey.moving(key, to: .entries), entry(at: place, bytes: record.entryBytes))
      settled.place = nil
    }
    settled.withBytes { batch.put(key, $0) }
  }

  private func entry(at place: PackPlace, bytes count: Int) -> [UInt8] {
    let packed: [UInt8] = Array(bytes[Int(place.offset)..<Int(place.end)])
    guard packed.count < count else { return packed }
    guard let plain = try? Snappy.decompress(packed.span.bytes, plainLength: count) else {
      preconditionFailure("Snappy cannot read its own output")
    }
    return plain
  }

  private func placed(_ record: StoredDigest, from start: Int, checksum: CRC32C) -> StoredDigest {
    var record: StoredDigest = record
    record.place = PackPlace(
      pack: 0, offset: UInt32(start), length: UInt32(bytes.count - start), checksum: checksum)
    return record
  }

  private func withBytes<Value>(from start: Int, _ body: (UnsafeRawBufferPointer) -> Value) -> Value {
    bytes.withBytes { body(UnsafeRawBufferPointer(rebasing: $0[start...])) }
  }
}
