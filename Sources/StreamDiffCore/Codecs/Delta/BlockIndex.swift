/// The sender's view of the blocks that the receiver has signed: finds the latest blocks of one base by their hashes.
///
/// A run begins only where two consecutive hashes match, and continues while the next block's hash does. So a search
/// compares twice the bits of one hash, and hashes can be short however large the base is.
struct BlockIndex: Sendable {
  private struct Generation {
    var firstBlock = 0
    var hashes: [UInt64] = []
    /// By the `pair` of hashes that begins there.
    var positions: [UInt64: UInt32] = [:]

    var endBlock: Int { firstBlock + hashes.count }

    func block(_ pair: UInt64) -> Int? { positions[pair].map { firstBlock + Int($0) } }

    func has(_ hash: UInt64, at block: Int) -> Bool {
      block >= firstBlock && block < endBlock && hashes[block - firstBlock] == hash
    }
  }

  private var newer = Generation()
  private var older = Generation()
  private(set) var hashBytes = 8
  private(set) var size = BlockSize.standard
  /// The block that would continue the current run.
  private var expected: Int?

  private static func pair(_ first: UInt64, _ second: UInt64) -> UInt64 {
    (first << 32 | first >> 32) ^ second
  }

  var isEmpty: Bool { newer.hashes.isEmpty }

  /// The numbers of the blocks that it knows.
  var blocks: Range<Int> { (older.hashes.isEmpty ? newer : older).firstBlock..<newer.endBlock }

  /// Forgets all blocks. Their numbers stay taken.
  mutating func beginBase() {
    older = Generation()
    newer = Generation(firstBlock: newer.endBlock)
    expected = newer.firstBlock
  }

  mutating func add(_ hashes: [UInt64], of part: SignatureRequest.Part) {
    hashBytes = part.hashBytes
    size = part.blockSize
    for hash in hashes {
      if newer.hashes.count == DeltaLimits.searchedBlocks {
        older = newer
        newer = Generation(firstBlock: older.endBlock)
      }
      if let pair = newer.hashes.last.map({ Self.pair($0, hash) }), newer.positions[pair] == nil {
        newer.positions[pair] = UInt32(newer.hashes.count - 1)
      }
      newer.hashes.append(hash)
    }
  }

  /// Expresses a part of a value as runs of blocks and literals.
  mutating func match(_ value: [UInt8], in part: Range<Int>, salt: UInt64) -> [DeltaInstruction] {
    let hasher = BlockHasher(salt: salt, size: size, hash: .xxh3)
    var instructions: [DeltaInstruction] = []
    let blocks = unsafe hasher.blocks(of: value.span.bytes.extracting(part), hashBytes: hashBytes)
    for (index, (range, hash)) in blocks.enumerated() {
      let bytes = (part.lowerBound + range.lowerBound)..<(part.lowerBound + range.upperBound)
      guard let block = find(hash, before: index + 1 < blocks.count ? blocks[index + 1].hash : nil) else {
        expected = nil
        instructions.append(merging: .literal(bytes))
        continue
      }
      instructions.append(merging: .blocks(block..<block + 1, bytes: bytes, isFine: size == .fine))
      expected = block + 1
    }
    return instructions
  }

  private func find(_ hash: UInt64, before next: UInt64?) -> Int? {
    if let expected, newer.has(hash, at: expected) || older.has(hash, at: expected) { return expected }
    guard let next else { return nil }
    return newer.block(Self.pair(hash, next)) ?? older.block(Self.pair(hash, next))
  }
}

extension [DeltaInstruction] {
  /// Appends an instruction, or extends the last one if the new one continues it.
  fileprivate mutating func append(merging next: DeltaInstruction) {
    switch (last, next) {
    case (.literal(let before)?, .literal(let range)):
      self[count - 1] = .literal(before.lowerBound..<range.upperBound)
    case (.blocks(let before, let first, _)?, .blocks(let range, let last, let isFine))
    where before.upperBound == range.lowerBound:
      self[count - 1] = .blocks(
        before.lowerBound..<range.upperBound, bytes: first.lowerBound..<last.upperBound, isFine: isFine)
    default: append(next)
    }
  }
}
