import StreamDiffCore
import StreamDiffFiles

/// The live entries of a content, sorted by their place in the storage and cut into batches of one request each. The keys
/// wait in a temporary file. Reading the batches fetches each needed block once, whatever the order of the keys.
struct StorageOrder: Sendable {
  struct Batch: Sendable {
    fileprivate var layer = 0
    fileprivate(set) var run = BlockRun()
    /// Where its entries are in the file.
    fileprivate var entries = 0..<0
  }

  /// Bounds a batch of tiny values.
  private static let entryBytesPerBatch = 1 << 20

  let batches: [Batch]
  private let readers: [LayerReader]
  private let spill: SpillFile

  /// Blocks.
  /// - Parameter keys: `nil` for all entries.
  init(_ index: MergedIndex, keys: Set<[UInt8]>? = nil) throws {
    var spool = SortedSpool()
    var sequence: UInt64 = 0
    try index.scan(from: [], to: nil) { key, place in
      if let keys, !keys.contains(Array(key)) { return true }
      // Big-endian numbers sort as bytes. The sequence number keeps entries apart that share a place.
      sequence += 1
      var order = [UInt8(place.layer)]
      order.append(littleEndian: UInt64(place.value.block).byteSwapped)
      order.append(littleEndian: UInt32(place.value.offset).byteSwapped)
      order.append(littleEndian: sequence.byteSwapped)
      var entry = FieldWriter()
      place.value.write(to: &entry)
      entry.counted(key)
      try spool.add(order, entry.bytes)
      return true
    }

    let spill = try SpillFile()
    var (batches, batch, entries) = ([Batch](), Batch(), [UInt8]())
    func close() throws {
      guard !entries.isEmpty else { return }
      let start = batches.last?.entries.upperBound ?? 0
      try entries.withUnsafeBytes { try spill.file.write($0, at: UInt64(start), path: spill.path) }
      batch.entries = start..<start + entries.count
      batches.append(exchange(&batch, with: Batch()))
      entries.removeAll(keepingCapacity: true)
    }
    try spool.forEach { order, entry in
      var reader = FieldReader(entry[...], of: "a temporary file")
      let (layer, value) = (Int(order[0]), try StoredValue(from: &reader))
      let packs = index.readers[layer].table.values
      if layer != batch.layer || entries.count >= Self.entryBytesPerBatch { try close() }
      if value.bytes > 0, !batch.run.add(value.block, of: packs) {
        try close()
        _ = batch.run.add(value.block, of: packs)
      }
      batch.layer = layer
      entries += entry
    }
    try close()
    (self.batches, readers, self.spill) = (batches, index.readers, spill)
  }

  func read(_ batch: Batch) async throws -> [RepositoryContent.Entry] {
    try entries(of: batch, in: await readers[batch.layer].blocks(batch.run))
  }

  /// Blocks.
  /// - Parameter blocks: the decoded blocks of `batch.run`, by number.
  func entries(of batch: Batch, in blocks: [Int: [UInt8]]) throws -> [RepositoryContent.Entry] {
    var reader = FieldReader(try spill.bytes(in: batch.entries)[...], of: "a temporary file")
    var entries: [RepositoryContent.Entry] = []
    var values: [StoredValue] = []
    var hash = SHA256()
    while !reader.isAtEnd {
      let value = try StoredValue(from: &reader)
      let key = Array(try reader.counted("length of a key", atMost: Limits.keyBytes))
      let digest = key.withUnsafeBytes { value.entryDigest(key: $0, using: &hash) }
      entries.append((key, value.extracted(from: blocks[value.block] ?? []), digest))
      values.append(value)
    }
    for (index, digest) in SHA256.digests(of: entries.map(\.value)).enumerated() {
      try values[index].check(digest, key: entries[index].key)
    }
    return entries
  }
}

/// The form in temporary files.
extension StoredValue {
  func write(to writer: inout FieldWriter) {
    writer.digest(digest)
    writer.number(bytes)
    writer.number(block)
    writer.number(offset)
  }

  init(from reader: inout FieldReader) throws(RepositoryError) {
    self.init(
      digest: try reader.digest(), bytes: try reader.number("size"), block: try reader.number("block"),
      offset: try reader.number("offset"))
  }
}
