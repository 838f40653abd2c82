private import DequeModule

/// The receiver's record of the blocks that it has signed. Blocks are numbered from 0 in each round, in the order of
/// their hashes. The table holds keys and offsets, no content, and forgets the oldest values when it is full.
package struct BlockTable: Sendable {
  private struct Value {
    let key: [UInt8]
    let length: Int
    let firstBlock: Int
    /// The start of the first block, then the end of each.
    let offsets: [UInt32]

    var endBlock: Int { firstBlock + offsets.count - 1 }
    var memory: Int { 128 + key.count + 4 * offsets.count }
  }

  private var values: Deque<Value> = []
  private var nextBlock = 0
  private var memory = 0

  package init() {}

  /// Numbers the blocks in the first `limit` bytes of a value, and returns their hashes.
  package mutating func sign(
    _ value: RawSpan, of key: [UInt8], limit: Int, size: BlockSize = .standard, hash: BlockHash = .xxh3,
    salt: UInt64, hashBytes: Int
  ) -> [UInt64] {
    let hasher = BlockHasher(salt: salt, size: size, hash: hash)
    return sign(value, of: key, in: 0..<min(limit, value.byteCount), with: hasher, hashBytes: hashBytes)
  }

  mutating func sign(
    _ value: RawSpan, of key: [UInt8], in range: Range<Int>, with hasher: BlockHasher, hashBytes: Int
  ) -> [UInt64] {
    let blocks = hasher.blocks(of: value.extracting(range), hashBytes: hashBytes)
    let signed = Value(
      key: key, length: value.byteCount, firstBlock: nextBlock,
      offsets: [UInt32(range.lowerBound)] + blocks.map { UInt32(range.lowerBound + $0.range.upperBound) })
    values.append(signed)
    nextBlock = signed.endBlock
    memory += signed.memory
    while memory > DeltaLimits.blockTableBytes { memory -= values.removeFirst().memory }
    return blocks.map(\.hash)
  }

  /// Finds the bytes of a run of blocks, which may span several values.
  func extents(of blocks: Range<Int>) throws(SyncProtocolError) -> [StoredExtent] {
    guard blocks.lowerBound >= 0, blocks.upperBound <= nextBlock, !blocks.isEmpty else {
      throw .violation("delta: blocks \(blocks) are not among the \(nextBlock) that were signed")
    }
    guard let oldest = values.first, oldest.firstBlock <= blocks.lowerBound else {
      throw .mismatch("block \(blocks.lowerBound) is no longer known")
    }
    let first = values.partitioningIndex { $0.endBlock > blocks.lowerBound }
    return values[first...].prefix { $0.firstBlock < blocks.upperBound }.map { value in
      let own = blocks.clamped(to: value.firstBlock..<value.endBlock)
      let start = Int(value.offsets[own.lowerBound - value.firstBlock])
      let end = Int(value.offsets[own.upperBound - value.firstBlock])
      return StoredExtent(key: value.key, valueBytes: value.length, range: start..<end)
    }
  }
}

/// A range of bytes in a value that the receiver has.
struct StoredExtent {
  let key: [UInt8]
  let valueBytes: Int
  let range: Range<Int>
}

extension SyncProtocolError {
  /// A well-formed delta does not rebuild the sender's operations. Clients retry after `.dataLoss`.
  static func mismatch(_ detail: String) -> SyncProtocolError {
    SyncProtocolError(.dataLoss, "a delta does not fit the receiver's content: \(detail)")
  }
}
