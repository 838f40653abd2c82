/// The signatures of some old pieces, with which a sender that lacks those pieces writes the frames of a patch.
///
/// A signature has five bytes: 30 bits of a block's XXH3, above 10 bits for its length minus one. The lengths give each
/// block's offset, so matched blocks become the runs of a dense frame without edits. The decoder's digests reveal a collision.
package struct BlockSignatures: Sendable {
  private static let signatureBytes: Int = 5
  /// A shorter run costs more than its compressed bytes.
  private static let leastRunBytes: Int = 32
  /// The distances from a predicted block at which one signature suffices.
  private static let neighbors: [Int] = [0, -1, 1, -2, 2]

  private let hasher: BlockHasher
  private var signatures: [UInt64] = []
  /// The offset of each block if all pieces are joined, and then their total size.
  private var offsets: [UInt32] = [0]
  private let pieceLengths: [Int]
  private var pieceEnds: [Int] = []
  /// The first block at which each pair of signatures begins.
  private var pairs: [UInt64: UInt32] = [:]

  /// Appends the signatures of one piece.
  package static func sign(_ piece: RawSpan, salt: UInt64, into writer: inout PackedWriter) {
    for block in blocks(of: piece, BlockHasher(salt: salt, size: .standard, hash: .xxh3)) {
      writer.append(block.signature, bytes: signatureBytes)
    }
  }

  /// Reads the signatures of pieces that have less than 4 GiB together.
  package init(ofPiecesWith lengths: [Int], salt: UInt64, from reader: inout PackedReader)
    throws(SyncProtocolError)
  {
    hasher = BlockHasher(salt: salt, size: .standard, hash: .xxh3)
    pieceLengths = lengths
    var offset = 0
    for length in lengths {
      let end = offset + length
      while offset < end {
        let signature = try reader.integer(bytes: Self.signatureBytes)
        offset += Int(signature & 1023) + 1
        signatures.append(signature)
        offsets.append(UInt32(offset))
      }
      guard offset == end else { throw .violation("a block exceeds its piece") }
      pieceEnds.append(end)
    }
    pairs.reserveCapacity(signatures.count)
    for block in signatures.indices.dropLast().reversed() {
      pairs[Self.pair(signatures[block], signatures[block + 1])] = UInt32(block)
    }
  }

  /// Compresses the data of one frame.
  /// - Parameters:
  ///   - pieces: the ascending ranges of `data` that are pieces of files.
  ///   - prefixBytes: the most that the frame may read.
  /// - Returns: also the numbers of the old pieces that form its prefix, in order.
  package func compress(_ data: [UInt8], pieces: [Range<Int>], prefixBytes: Int, level: Int32)
    throws(CodecError) -> (frame: DenseCodec.Frame, prefix: [Int])
  {
    // Runs that are scattered over the base would make the decoder read far more than it writes.
    var room = min(prefixBytes, 2 * data.count + 4 * FastCDC.maximum)
    var isUsed = pieceLengths.map { _ in false }
    var chosen: [DenseRun] = []
    let found = runs(in: data, pieces: pieces).longest(DenseRun.limit(forPlainBytes: data.count))
    for run in found.sorted(by: { $0.count > $1.count }) where run.count >= Self.leastRunBytes {
      let added = (piece(at: run.source)...piece(at: run.source + run.count - 1)).filter { !isUsed[$0] }
      let cost = added.reduce(0) { $0 + max(pieceLengths[$1], FastCDC.minimum) }
      guard cost <= room else { continue }
      room -= cost
      for number in added { isUsed[number] = true }
      chosen.append(run)
    }
    var frame = try DenseCodec.compress(data, copying: chosen.sorted { $0.start < $1.start }, level: level)
    _ = frame.dropUnusedParts(ofPrefix: pieceLengths)
    return (frame, isUsed.indices.filter { isUsed[$0] })
  }

  private func piece(at offset: Int) -> Int { pieceEnds.partitioningIndex { $0 > offset } }

  /// One signature is too short for a search of all blocks. It therefore counts alone only near the place that the last
  /// run predicts, and elsewhere together with the next one.
  private func runs(in data: [UInt8], pieces: [Range<Int>]) -> [DenseRun] {
    var runs: [DenseRun] = []
    var expected = 0
    for piece in pieces {
      let blocks = unsafe Self.blocks(of: data.span.bytes.extracting(piece), hasher)
      for (index, (range, signature)) in blocks.enumerated() {
        let start = piece.lowerBound + range.lowerBound
        let shift = runs.last?.shift ?? 0
        while expected < signatures.count, Int(offsets[expected]) < start + shift { expected += 1 }
        var match = Self.neighbors.first { has(signature, at: expected + $0) }.map { expected + $0 }
        if match == nil, index + 1 < blocks.count {
          match = pairs[Self.pair(signature, blocks[index + 1].signature)].map { Int($0) }
        }
        guard let match, has(signature, at: match) else { continue }
        expected = match + 1
        let run = DenseRun(start: start, source: Int(offsets[match]), count: range.count)
        if runs.last?.end == start, shift == run.shift {
          runs[runs.count - 1].count += run.count
        } else {
          runs.append(run)
        }
      }
    }
    return runs
  }

  private func has(_ signature: UInt64, at block: Int) -> Bool {
    signatures.indices.contains(block) && signatures[block] == signature
  }

  private static func pair(_ first: UInt64, _ second: UInt64) -> UInt64 { first << 24 ^ second }

  private static func blocks(of piece: RawSpan, _ hasher: BlockHasher) -> [(
    range: Range<Int>, signature: UInt64
  )] {
    hasher.blocks(of: piece, hashBytes: signatureBytes).map { ($0, $1 & ~1023 | UInt64($0.count - 1)) }
  }
}
