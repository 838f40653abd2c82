import StreamDiffCore
import StreamDiffStorage

extension EntryPoints {
  /// The WAL of another program's RocksDB.
  static let rocksDBRecord = EntryPoint(
    "rocksdb-record", shape: .bytes, seeds: { ForeignWALSamples.records }
  ) { input, seen in
    for offset in [0, (32 << 10) - 3, (32 << 10) - 9] {
      let parsed = ForeignWALRecord(parsing: input, at: 0, offset: offset, fileNumber: 7)
      guard case .record(let payload, let end) = parsed else {
        seen.note("\(offset) \(parsed)")
        continue
      }
      seen.note(count: payload.count)
      let torn = ForeignWALRecord(parsing: Array(input[..<(end - 1)]), at: 0, offset: offset, fileNumber: 7)
      try require(torn == .incomplete, "a record that is still being written is \(torn)")
    }
  }

  static let rocksDBBatch = EntryPoint(
    "rocksdb-batch", shape: .bytes, seeds: { [ForeignWALSamples.batch] }
  ) { input, seen in
    guard let batch = ForeignBatch(decoding: input, family: 0) else { return seen.note("unknown") }
    seen.note("\(batch.keys.count) keys, \(batch.deletedRanges.count) ranges")
    try require(
      batch.keys.count + batch.deletedRanges.count <= batch.sequences.count,
      "more operations than sequence numbers")
  }

  /// The checks of a whole WAL file and of a MANIFEST.
  static let rocksDBFile = EntryPoint(
    "rocksdb-file", shape: .bytes, seeds: { ForeignWALSamples.records + [ForeignWALSamples.manifest] }
  ) { input, seen in
    seen.note("\(ForeignManifest(parsing: input).nextFileNumber > 0)")
    func verdict(_ block: [UInt8]) -> ForeignWALCheck.Verdict {
      var check = ForeignWALCheck(fileNumber: 7)
      check.add(block: block)
      return check.verdict
    }
    let start = Array(input.prefix(ForeignWALCheck.blockBytes / 2))
    seen.note("\(verdict(start) == .complete)")
    // Type 0 is invalid, and the record at the end belongs to this file whether it is recycled or not.
    let followed = verdict([UInt8](repeating: 0, count: 7) + start + ForeignWALSamples.records[1])
    try require(followed == .damaged(offset: 0), "a valid record after an invalid one is \(followed)")
  }
}

private enum ForeignWALSamples {
  /// A put, a delete, a range delete, and a put in column family 1.
  static let batch: [UInt8] = [
    9, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 1, 1, 97, 1, 98, 0, 1, 97, 15, 1, 97, 1, 122, 5, 1, 1, 97, 0,
  ]

  static let records: [[UInt8]] = [
    fragment(1, batch), fragment(5, batch), [0, 0, 0] + fragment(1, []),
    fragment(2, [1, 2]) + fragment(3, batch) + fragment(4, [3]),
  ]

  /// A comparator, the next file number and the last sequence number.
  static let manifest = fragment(1, [1, 1, 97, 3, 9, 4, 0x80, 1])

  private static func fragment(_ type: UInt8, _ payload: [UInt8]) -> [UInt8] {
    let head: [UInt8] = type > 4 ? [type, 7, 0, 0, 0] : [type]
    var bytes = [UInt8](littleEndian: CRC32C(head + payload).masked)
    bytes.append(littleEndian: UInt16(payload.count))
    return bytes + head + payload
  }
}
