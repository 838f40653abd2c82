/// Asks the receiver for the block hashes of content that it has. The format is in streamdiff.proto.
package struct SignatureRequest: Hashable, Sendable {
  package enum Source: Hashable, Sendable {
    /// The value of a key. `Part.count` limits its bytes.
    case value(key: [UInt8])
    /// The selected pieces of a file, in file order. The selectors are sorted.
    case file(path: [UInt8], selectors: [UInt32])
    /// Further pieces of the file that was named last.
    case sameFile
    /// Ascending runs of blocks that were signed before, to be signed again as fine blocks.
    case blocks([Range<Int>])
    /// Continues the selectors of the file that was named last.
    case moreSelectors([UInt32])
  }

  package struct Part: Hashable, Sendable {
    package var source: Source
    /// Pieces to pass over.
    package var skip = 0
    /// Pieces to sign after those.
    package var count: Int
    package var hashBytes: Int
    package var isCoarse = false
    package var hash: BlockHash = .xxh3

    package var blockSize: BlockSize {
      if case .blocks = source { .fine } else { isCoarse ? .coarse : .standard }
    }
  }

  /// Added to the hash size of a part with coarse blocks.
  private static let coarseFlag = 16
  /// Added to the hash size of a part with `BlockHash.xxh3`.
  private static let xxh3Flag: Int = 32

  package var salt: UInt64
  package var parts: [Part] = []

  package var encoded: [UInt8] {
    var writer = PackedWriter(bytes: [UInt8](littleEndian: salt))
    var previous: [UInt8] = []
    writer.append(parts.count)
    for part in parts {
      switch part.source {
      case .value(let key):
        writer.append(0)
        writer.append(key: key, after: &previous)
      case .file(let path, let selectors):
        writer.append(1)
        writer.append(key: path, after: &previous)
        writer.append(selectors: selectors)
      case .moreSelectors(let selectors):
        writer.append(4)
        writer.append(selectors: selectors)
      case .sameFile: writer.append(2)
      case .blocks(let runs):
        writer.append(3)
        writer.append(runs.count)
        for (run, before) in zip(runs, [0..<0] + runs) {
          writer.append(run.lowerBound - before.upperBound)
          writer.append(run.count)
        }
      }
      var hashSize = part.hashBytes
      if part.isCoarse { hashSize += Self.coarseFlag }
      if part.hash == .xxh3 { hashSize += Self.xxh3Flag }
      for number in [part.skip, part.count, hashSize] { writer.append(number) }
    }
    return writer.compressed
  }
}

extension SignatureRequest {
  package init(decoding message: [UInt8]) throws(SyncProtocolError) {
    var reader = try PackedReader(compressed: message)
    var previous: [UInt8] = []
    salt = try reader.integer(bytes: 8)
    for _ in 0..<(try reader.number("number of parts", atMost: DeltaLimits.operations)) {
      var part = Part(
        source: try Self.source(&reader, after: &previous), skip: try reader.number("number of pieces"),
        count: try reader.number("size of a part"), hashBytes: try reader.number("hash size"))
      part.hash = part.hashBytes > Self.xxh3Flag ? .xxh3 : .sha256
      if part.hash == .xxh3 { part.hashBytes -= Self.xxh3Flag }
      part.isCoarse = part.hashBytes > Self.coarseFlag
      if part.isCoarse { part.hashBytes -= Self.coarseFlag }
      guard 1...8 ~= part.hashBytes else {
        throw .violation("delta: the hash size is \(part.hashBytes); choose 1 to 8")
      }
      parts.append(part)
    }
    guard reader.isAtEnd else { throw .violation("delta: a signature request has trailing bytes") }
  }

  private static func source(
    _ reader: inout PackedReader, after previous: inout [UInt8]
  ) throws(SyncProtocolError) -> Source {
    switch try reader.number("kind of a part", atMost: 4) {
    case 0: return .value(key: try reader.key(after: &previous))
    case 1:
      let path = try reader.key(after: &previous)
      return .file(path: path, selectors: try reader.selectors())
    case 2: return .sameFile
    case 4: return .moreSelectors(try reader.selectors())
    default:
      var runs: [Range<Int>] = []
      for _ in 0..<(try reader.number("number of runs", atMost: DeltaLimits.refinedRuns)) {
        let first = (runs.last?.upperBound ?? 0) + (try reader.number("block number", atMost: 1 << 40))
        runs.append(first..<first + (try reader.number("number of blocks", atMost: 1 << 40)))
      }
      return .blocks(runs)
    }
  }

  /// Encodes the response.
  /// - Parameter hashes: the block hashes of each part.
  package func response(_ hashes: [[UInt64]]) -> [UInt8] {
    var writer = PackedWriter()
    for (part, hashes) in zip(parts, hashes) {
      writer.append(hashes.count)
      for hash in hashes { writer.append(hash, bytes: part.hashBytes) }
    }
    return writer.compressed
  }

  /// Decodes the response into the block hashes of each part.
  package func hashes(in response: [UInt8]) throws(SyncProtocolError) -> [[UInt64]] {
    var reader = try PackedReader(compressed: response)
    var hashes = [[UInt64]](repeating: [], count: parts.count)
    for (index, part) in parts.enumerated() {
      for _ in 0..<(try reader.number("number of blocks")) {
        hashes[index].append(try reader.integer(bytes: part.hashBytes))
      }
    }
    guard reader.isAtEnd else { throw .violation("delta: signatures have trailing bytes") }
    return hashes
  }
}

extension PackedWriter {
  fileprivate mutating func append(selectors: [UInt32]) {
    append(selectors.count)
    for selector in selectors { bytes.append(littleEndian: selector) }
  }
}

extension PackedReader {
  fileprivate mutating func selectors() throws(SyncProtocolError) -> [UInt32] {
    var selectors: [UInt32] = []
    for _ in 0..<(try number("number of selectors", atMost: DeltaLimits.selectedPieces)) {
      selectors.append(UInt32(try integer(bytes: 4)))
    }
    return selectors
  }
}
