package import StreamDiffCore
import Synchronization

/// The receiver's side of deltas in one round: signs its content, and rebuilds operations from it. Calls block.
///
/// It keeps only offsets, and reads the old bytes again. Credit counts the bytes of groups and not those of their
/// values, so the receiver rebuilds one group at a time and waits for its sink.
package final class DeltaReceiver: Sendable {
  private let base: any DeltaBase
  private let signer: Mutex<Signer>

  /// - Parameter space: for the held pieces.
  /// - Returns: `nil` for content whose values cannot be read.
  package init?(_ content: any SyncContent, space: SpoolSpace = .temporary) {
    guard var base = content as? any DeltaBase else { return nil }
    if let observer = content as? any DeltaObserver { base = ObservedBase(base: base, observer: observer) }
    self.base = base
    signer = Mutex(Signer(base, held: HeldPieces(store: PatchOrigins.store(in: space))))
  }

  package func signatures(for message: [UInt8]) throws -> [UInt8] {
    let request = try SignatureRequest(decoding: message)
    return request.response(signer.withLock { $0.sign(request) })
  }

  package func rebuild(_ group: DeltaGroup) throws -> (operations: EncodedOperations, reusedBytes: Int) {
    try signer.withLock { try DeltaDecoder.rebuild(group, from: base, memory: &$0.memory) }
  }
}

/// Content that learns which of its values are read to sign them or to rebuild deltas.
package protocol DeltaObserver: Sendable {
  func noteDeltaReads(of keys: [[UInt8]])
}

private struct ObservedBase: DeltaBase {
  let base: any DeltaBase
  let observer: any DeltaObserver

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try base.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    observer.noteDeltaReads(of: keys)
    try base.readValues(of: keys, visit)
  }

  func expectations(of keys: [[UInt8]]) throws -> [Expectation] { try base.expectations(of: keys) }
}

/// Reads and hashes the values that signature requests name.
private struct Signer: Sendable {
  /// Pieces in one read: at most 1 MiB.
  private static let piecesPerRead = 32
  /// Pieces with the same selector that are all found. Among millions, thousands share one with another.
  private static let equalSelectors = 4

  private let base: any DeltaBase
  var memory: DeltaMemory
  private var file: PieceCursor?
  private var selectors: [UInt32] = []
  /// For each selector, whether its piece was found: a file may list a piece many times.
  private var isFound: [Bool] = []
  /// Bytes that the current request may still have signed.
  private var budget = 0
  /// Items of piece lists that it may still walk.
  private var steps = 0

  init(_ base: any DeltaBase, held: HeldPieces) {
    self.base = base
    memory = DeltaMemory(held: held)
  }

  mutating func sign(_ request: SignatureRequest) -> [[UInt64]] {
    budget = DeltaLimits.signedBytes
    steps = PieceList.maximumPieces
    return request.parts.map { sign($0, salt: request.salt) }
  }

  private mutating func sign(_ part: SignatureRequest.Part, salt: UInt64) -> [UInt64] {
    switch part.source {
    case .value(let key): return sign([key], limit: part.count, part, salt: salt)
    case .file(let path, let selectors):
      file = PieceCursor(path, read: base.readValues)
      self.selectors = selectors
      isFound = Array(repeating: false, count: selectors.count)
    case .moreSelectors(let more) where selectors.count + more.count <= DeltaLimits.filePieces:
      selectors += more
      isFound += repeatElement(false, count: more.count)
    case .sameFile, .moreSelectors: break
    case .blocks(let runs):
      return memory.refine(
        runs, in: base, hash: part.hash, salt: salt, hashBytes: part.hashBytes, budget: &budget)
    }
    var skipped = 0
    while skipped < part.skip, nextPiece() != nil { skipped += 1 }
    var hashes: [UInt64] = []
    for start in stride(from: 0, to: part.count, by: Self.piecesPerRead) {
      let keys = (0..<min(Self.piecesPerRead, part.count - start)).compactMap { _ in nextPiece() }
      guard !keys.isEmpty else { break }
      hashes += sign(keys, limit: FastCDC.maximum, part, salt: salt)
    }
    return hashes
  }

  /// The key of the next selected piece of the file.
  private mutating func nextPiece() -> [UInt8]? {
    let base = base
    while steps > 0, let path = file?.path, let piece = file?.next(read: base.readValues) {
      steps -= 1
      let selector = ContentID.selector(of: piece.digest)
      let first = selectors.partitioningIndex { $0 >= selector }
      let equal = first..<min(selectors.count, first + Self.equalSelectors)
      guard let index = equal.first(where: { selectors[$0] == selector && !isFound[$0] }) else { continue }
      isFound[index] = true
      return DirectoryKey.piece(path, piece.digest)
    }
    return nil
  }

  private mutating func sign(_ keys: [[UInt8]], limit: Int, _ part: SignatureRequest.Part, salt: UInt64)
    -> [UInt64]
  {
    guard budget > 0 else { return [] }
    let base = base
    var hashes: [UInt64] = []
    // A value that has changed or is damaged gets no signatures, and the sender sends literals in its place.
    try? base.readValues(of: keys) { index, value in
      hashes += memory.blocks.sign(
        value, of: keys[index], limit: limit, size: part.blockSize, hash: part.hash, salt: salt,
        hashBytes: part.hashBytes)
      budget -= max(256, value.byteCount)
    }
    return hashes
  }
}
