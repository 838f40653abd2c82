/// What a receiver remembers during one round, so that later groups can refer to it.
package struct DeltaMemory: Sendable {
  /// The blocks of values and files. Fine blocks are numbered apart, because their requests mix with the others.
  package var blocks = BlockTable()
  var fineBlocks = BlockTable()
  var literals = LiteralHistory()
  let held: HeldPieces

  package init(held: HeldPieces = HeldPieces()) { self.held = held }

  /// Signs runs of `blocks` again, as fine blocks. It ends early at a block that is forgotten or a value that has changed,
  /// and the sender then sends literals.
  /// - Parameter budget: the bytes that it may still read.
  package mutating func refine(
    _ runs: [Range<Int>], in base: any DeltaBase, hash: BlockHash = .xxh3, salt: UInt64, hashBytes: Int,
    budget: inout Int
  ) -> [UInt64] {
    var values: [[StoredExtent]] = []
    for run in runs where budget > 0 {
      guard let extents = try? blocks.extents(of: run) else { break }
      for extent in extents where budget > 0 {
        if values.last?[0].key != extent.key {
          values.append([])
          budget -= extent.valueBytes
        }
        values[values.count - 1].append(extent)
        budget -= max(256, extent.range.count)
      }
    }
    let hasher = BlockHasher(salt: salt, size: .fine, hash: hash)
    var hashes: [UInt64] = []
    for batch in DeltaLimits.reads(of: values, bytes: { $0[0].valueBytes }) {
      let read: Void? = try? base.readValues(of: batch.map { $0[0].key }) { index, value in
        for extent in batch[batch.startIndex + index] where extent.valueBytes == value.byteCount {
          hashes += fineBlocks.sign(
            value, of: extent.key, in: extent.range, with: hasher, hashBytes: hashBytes)
        }
      }
      if read == nil { break }
    }
    return hashes
  }
}

extension DeltaLimits {
  /// Divides values into the calls that read them, because a base may hold all values of one call in memory.
  static func reads<Value>(of values: [Value], bytes size: (Value) -> Int) -> [ArraySlice<Value>] {
    var reads: [ArraySlice<Value>] = []
    var rest = values[...]
    while !rest.isEmpty {
      var bytes = 0
      let read = rest.prefix { value in
        defer { bytes += size(value) }
        return bytes < Limits.valueBytes
      }
      reads.append(read)
      rest = rest.dropFirst(read.count)
    }
    return reads
  }
}
